"""The entry point of the process that reads the packets of one instance. Only a peer starts it.

The arguments are the descriptors of a socket to the peer and of the socket on which the kernel delivers the packets.
The process enters the sandbox before it reads either, and exits when the peer closes its socket or dies.
"""

import errno
import select
import socket
import sys
import time
from typing import Final

from raftchaos.common.records.record import pack, unpack
from raftchaos.common.subprocesses import sandbox
from raftchaos.probes.service.ipc import MAX_DATAGRAM_BYTES, ReportRequest, TrafficReport
from raftchaos.probes.service.packets import parse_segments
from raftchaos.probes.service.traffic import TrafficCounter

_PAUSE_MS: Final = 25
"""The time between two readings. Packets are timed when they are read, so this is also the precision of all times.

The kernel does not stamp outgoing packets with a time. It does deliver them in their exact order.
"""
_MAX_PAUSE_SECONDS: Final = 1.0
"""If the process did not run for this long, it no longer knows in which second a packet was sent."""
_MAX_CPU_SECONDS_PER_REPORT: Final = 0.25
"""Beyond this, packets are discarded unread, so that a very busy service keeps its processors."""
_MAX_DATAGRAMS_PER_READING: Final = 2_000
"""More than the socket can hold, so that a reading ends even during a flood."""


def main() -> None:
    """Answer the peer's requests for reports until it disconnects."""
    peer, packets = (socket.socket(fileno=int(argument)) for argument in sys.argv[1:])
    packets.setblocking(False)
    poll = select.poll()
    poll.register(peer, select.POLLIN)
    sandbox.drop_privileges()
    sandbox.seal()
    counter = TrafficCounter(unpack(peer.recv(MAX_DATAGRAM_BYTES), ReportRequest), time.monotonic())
    # The rules that copy packets are installed only after this answer, so none is waiting yet.
    peer.send(pack(TrafficReport()))
    cpu_limit = time.process_time() + _MAX_CPU_SECONDS_PER_REPORT
    while True:
        paused_at = time.monotonic()
        has_request = bool(poll.poll(_PAUSE_MS))
        if time.monotonic() - paused_at > _MAX_PAUSE_SECONDS:
            counter.note_delay()
        _read_packets(packets, counter, cpu_limit)
        if has_request:
            request = peer.recv(MAX_DATAGRAM_BYTES)
            if not request:
                return
            peer.send(pack(counter.report(unpack(request, ReportRequest), time.monotonic())))
            cpu_limit = time.process_time() + _MAX_CPU_SECONDS_PER_REPORT


def _read_packets(packets: socket.socket, counter: TrafficCounter, cpu_limit: float) -> None:
    """Count the waiting packets. Those before a loss are discarded too, since their answers may be among the lost."""
    has_overflowed = False
    for _ in range(_MAX_DATAGRAMS_PER_READING):
        try:
            datagram = packets.recv(MAX_DATAGRAM_BYTES)
        except BlockingIOError:
            return
        except OSError as error:
            if error.errno != errno.ENOBUFS:
                raise
            has_overflowed = True
        if has_overflowed or time.process_time() > cpu_limit:
            counter.note_loss()
        else:
            counter.add(parse_segments(datagram), time.monotonic())


if __name__ == "__main__":
    main()
