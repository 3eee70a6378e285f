"""The child process that delays packets where the kernel lacks netem.

It reads packets from TUN devices, holds each in a queue until it is due, and sends it on. It inherits its devices and
sockets (see `tun`), so they disappear with it. When its standard input closes, it sends what it holds and exits. It
writes its counters to standard output as JSON lines, which also serve as a heartbeat.

The module uses no third-party library, so that the process starts quickly.
"""

import contextlib
import heapq
import itertools
import json
import os
import random
import select
import socket
import struct
import sys
import time
from collections import Counter
from collections.abc import Callable
from typing import Final, NamedTuple

from raftchaos.faults.netstack.devices import DEVICE_QUEUE_PACKETS, LOOPBACK

_MAX_QUEUE_PACKETS: Final = 100_000
_MAX_QUEUE_BYTES: Final = 64 * 1024 * 1024
_HEARTBEAT_SECONDS: Final = 0.1
_MAX_READ_BYTES: Final = 65_600  # The largest IP packet, with the headers before it.
_PACKETS_PER_TURN: Final = 64
"""The most packets that are read before those that are due are sent."""
_PACKET_INFO: Final = struct.Struct("!2xH")  # struct tun_pi: flags and EtherType
_ETHERNET_HEADER_BYTES: Final = 14
_ETHERTYPE_IPV4: Final = 0x0800
_IPV4_DESTINATION: Final = slice(16, 20)
_IPV6_DESTINATION: Final = slice(24, 40)
_IPV4_HEADER_BYTES: Final = 20
_IPV6_HEADER_BYTES: Final = 40


class Impairments(NamedTuple):
    """The impairment of packets. The fields mean the same as the parameters of `network_delay`."""

    delay_ms: float
    jitter_ms: float = 0.0
    duplicate_percent: float = 0.0
    reorder_percent: float = 0.0
    corrupt_percent: float = 0.0


class Packet(NamedTuple):
    """A packet as it was about to leave its interface."""

    frame: bytes
    """The packet, including the header of its link layer."""
    ether_type: int
    device_fd: int
    """The TUN device from which it was read."""


class DelayQueue:
    """A bounded priority queue of packets, ordered by the time at which they are due. Times are in seconds."""

    def __init__(self, impairments: Impairments, send: Callable[[Packet], None], generator: random.Random) -> None:
        self._impairments = impairments
        self._send = send
        self._random = generator
        self._heap: list[tuple[float, int, Packet]] = []
        self._arrival_numbers = itertools.count()
        self._held_bytes = 0
        self.counters = Counter[str]()
        """The packets that left early because the queue was full (`not_delayed`), or could not be sent (`dropped`)."""

    @property
    def next_due(self) -> float:
        """The time at which the first packet is due, or infinity if the queue is empty."""
        return self._heap[0][0] if self._heap else float("inf")

    def add(self, packet: Packet, now: float) -> None:
        """Queue a packet. A full queue sends its first packets early, since a loss would be blamed on the service."""
        impairments = self._impairments
        copies = 2 if self._happens(impairments.duplicate_percent) else 1
        for _ in range(copies):
            delay_ms = impairments.delay_ms + self._random.uniform(-impairments.jitter_ms, impairments.jitter_ms)
            due = now if self._happens(impairments.reorder_percent) else now + delay_ms / 1000
            copy = self._corrupt(packet) if self._happens(impairments.corrupt_percent) else packet
            heapq.heappush(self._heap, (due, next(self._arrival_numbers), copy))
            self._held_bytes += len(copy.frame)
        while len(self._heap) > _MAX_QUEUE_PACKETS or self._held_bytes > _MAX_QUEUE_BYTES:
            self.counters["not_delayed"] += 1
            self._send_first()

    def send_due(self, now: float) -> None:
        """Send the packets that are due."""
        while self._heap and self.next_due <= now:
            self._send_first()

    def _send_first(self) -> None:
        _, _, packet = heapq.heappop(self._heap)
        self._held_bytes -= len(packet.frame)
        try:
            self._send(packet)
        except OSError:  # The interface is down, or its own queue is full.
            self.counters["dropped"] += 1

    def _happens(self, percent: float) -> bool:
        return 100 * self._random.random() < percent

    def _corrupt(self, packet: Packet) -> Packet:
        """Flip one bit after the IP header. A changed address would send the packet to a host that was not selected."""
        frame = bytearray(packet.frame)
        ip_header_bytes = _IPV4_HEADER_BYTES if packet.ether_type == _ETHERTYPE_IPV4 else _IPV6_HEADER_BYTES
        first_offset = min(_ETHERNET_HEADER_BYTES + ip_header_bytes, len(frame) - 1)
        frame[self._random.randrange(first_offset, len(frame))] ^= 1 << self._random.randrange(8)
        return packet._replace(frame=bytes(frame))


class _Sender:
    """Sends each packet through the sockets that belong to its TUN device."""

    def __init__(self, interface: str, socket_fds_by_device: dict[int, list[int]]) -> None:
        self._interface = interface
        self._sockets = {
            device_fd: [socket.socket(fileno=fd) for fd in fds] for device_fd, fds in socket_fds_by_device.items()
        }

    def send(self, packet: Packet) -> None:
        sockets = self._sockets[packet.device_fd]
        if self._interface != LOOPBACK:
            sockets[0].sendto(packet.frame, socket.MSG_DONTWAIT, (self._interface, packet.ether_type))
            return
        ip_packet = packet.frame[_ETHERNET_HEADER_BYTES:]
        if packet.ether_type == _ETHERTYPE_IPV4:
            sock = sockets[0]
            destination = socket.inet_ntop(socket.AF_INET, ip_packet[_IPV4_DESTINATION])
        else:
            sock = sockets[1]
            destination = socket.inet_ntop(socket.AF_INET6, ip_packet[_IPV6_DESTINATION])
        sock.sendto(ip_packet, socket.MSG_DONTWAIT, (destination, 0))


def _read_packets(device_fd: int, queue: DelayQueue, max_count: int) -> None:
    with contextlib.suppress(BlockingIOError):
        for _ in range(max_count):
            data = os.read(device_fd, _MAX_READ_BYTES)
            (ether_type,) = _PACKET_INFO.unpack_from(data)
            queue.add(Packet(data[_PACKET_INFO.size :], ether_type, device_fd), time.monotonic())


def _report(queue: DelayQueue) -> None:
    # The packets must still be sent if the main process is frozen or dead.
    with contextlib.suppress(BlockingIOError, BrokenPipeError):
        os.write(sys.stdout.fileno(), f"{json.dumps(queue.counters)}\n".encode())


def _run_until_input_closes(device_fds: list[int], queue: DelayQueue) -> None:
    poll = select.poll()
    for fd in (sys.stdin.fileno(), *device_fds):
        poll.register(fd, select.POLLIN)
    next_report = 0.0
    while True:
        now = time.monotonic()
        queue.send_due(now)
        if now >= next_report:
            _report(queue)
            next_report = now + _HEARTBEAT_SECONDS
        wait_seconds = max(0.0, min(queue.next_due, next_report) - time.monotonic())
        for fd, _ in poll.poll(1000 * wait_seconds):
            if fd not in device_fds:
                return
            _read_packets(fd, queue, _PACKETS_PER_TURN)


def main() -> None:
    """Delay packets as the JSON object in the first argument says."""
    config = json.loads(sys.argv[1])
    socket_fds_by_device = dict(config["devices"])
    sender = _Sender(config["interface"], socket_fds_by_device)
    queue = DelayQueue(Impairments(*config["impairments"]), sender.send, random.Random())
    os.set_blocking(sys.stdout.fileno(), False)
    _run_until_input_closes(list(socket_fds_by_device), queue)
    queue.send_due(float("inf"))
    # This deletes the table that feeds the devices, so that no packet arrives after they were read for the last time.
    os.close(config["table_fd"])
    for device_fd in socket_fds_by_device:
        _read_packets(device_fd, queue, DEVICE_QUEUE_PACKETS)
    queue.send_due(float("inf"))
    _report(queue)


if __name__ == "__main__":
    main()
