"""Receive the kernel's report of each outgoing TCP connection, through perf_event_open(2).

The tracepoint `sock:inet_sock_set_state` fires within connect(2), so it names the process, however short the connection
is. It covers all network namespaces, and exists since Linux 4.16. The subscription consists of file descriptors only,
so it ends with this process. It needs CAP_SYS_ADMIN.

Socket tables miss short connections. A firewall rule sees them, but knows only their user or cgroup, would have to be
added to every namespace, and would need an undo record.

The same subscription reports forks and new programs, which identify a client that has exited before it could be looked
up.
"""

import contextlib
import errno
import fcntl
import mmap
import os
import re
import select
import socket
import struct
from collections.abc import Iterator
from functools import partial
from typing import Final, NamedTuple

from raftchaos.common.network.socket_table import unpack_address
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.common.system import syscalls

_FORMAT_PATH: Final = "events/sock/inet_sock_set_state/format"
_FIELD: Final = re.compile(r"(\w+)(?:\[\d+\])?;\s+offset:(\d+);")
_TCP_SYN_SENT: Final = 2
_FILTER: Final = f"newstate == {_TCP_SYN_SENT} && protocol == {socket.IPPROTO_TCP:d}\0".encode()
_RING_BYTES: Final = 256 * 1024
"""The size of each processor's ring buffer, which holds about 2,500 connections."""

# From linux/perf_event.h.
_ATTRIBUTES: Final = struct.Struct("=IIQQQ8xQI12x")  # type, size, config, period, sample type, flags, wakeup events
_TYPE_TRACEPOINT: Final = 2
_SAMPLE_TID: Final = 1 << 1
_SAMPLE_TIME: Final = 1 << 2
_SAMPLE_RAW: Final = 1 << 10
_FLAG_DISABLED: Final = 1 << 0
_FLAG_COMM: Final = 1 << 9
_FLAG_TASK: Final = 1 << 13
_FLAG_SAMPLE_ID_ALL: Final = 1 << 18
_FLAG_NAMESPACES: Final = 1 << 28
_IOC_ENABLE: Final = 0x2400
_IOC_SET_FILTER: Final = 0x4008_2406
_DATA_HEAD_OFFSET: Final = 1024
_DATA_TAIL_OFFSET: Final = 1032
_RECORD_COMM: Final = 3
_RECORD_FORK: Final = 7
_RECORD_SAMPLE: Final = 9
_RECORD_NAMESPACES: Final = 16
_MISC_COMM_EXEC: Final = 1 << 13
_HEADER: Final = struct.Struct("=IHH")  # type, flags, size
_SAMPLE: Final = struct.Struct("=I4xQ4x")  # process, time; the tracepoint's fields follow
_FORK: Final = struct.Struct("=II")  # process, parent
_COMM: Final = struct.Struct("=I4x")  # process; its name follows
_NAMESPACES: Final = struct.Struct("=II16xQ")  # process, thread, inode of the network namespace
_UINT64: Final = struct.Struct("Q")
_MAX_RECORD_BYTES: Final = 256


class Connected(NamedTuple):
    """A process has begun to connect."""

    pid: int
    destination: TcpAddress


class Forked(NamedTuple):
    """A process was created."""

    pid: int
    parent: int


class Executed(NamedTuple):
    """A process has replaced its program."""

    pid: int
    process_name: str


class EnteredNamespace(NamedTuple):
    """A process is now in this network namespace."""

    pid: int
    namespace: int


TraceEvent = Connected | Forked | Executed | EnteredNamespace


class ConnectionTrace:
    """A subscription to new connections, and to the events that identify a process after it has exited."""

    def __init__(self) -> None:
        """Subscribe on every processor. Raises OSError if the kernel lacks the tracepoint or refuses access."""
        self.has_lost_events = False
        tracepoint_id, offsets = _read_format()
        self._port_offset = _SAMPLE.size + offsets["dport"]
        self._host_offset = _SAMPLE.size + offsets["daddr_v6"]  # An IPv4 address is there too, as a mapped one.
        self._rings: list[mmap.mmap] = []
        self._poll = select.poll()
        sample_type = _SAMPLE_TID | _SAMPLE_TIME | _SAMPLE_RAW
        flags = _FLAG_DISABLED | _FLAG_COMM | _FLAG_TASK | _FLAG_SAMPLE_ID_ALL | _FLAG_NAMESPACES
        attributes = _ATTRIBUTES.pack(_TYPE_TRACEPOINT, _ATTRIBUTES.size, tracepoint_id, 1, sample_type, flags, 1)
        with contextlib.ExitStack() as resources:
            for processor in range(os.sysconf("SC_NPROCESSORS_CONF")):
                try:
                    fd = syscalls.perf_event_open(attributes, processor)
                except OSError as error:
                    if error.errno == errno.ENODEV:  # The processor is offline.
                        continue
                    raise
                resources.callback(os.close, fd)
                self._rings.append(resources.enter_context(mmap.mmap(fd, mmap.PAGESIZE + _RING_BYTES)))
                fcntl.ioctl(fd, _IOC_SET_FILTER, _FILTER)
                fcntl.ioctl(fd, _IOC_ENABLE)
                self._poll.register(fd, select.POLLIN)
            self._resources = resources.pop_all()

    def close(self) -> None:
        """End the subscription."""
        self._resources.close()

    def read(self, timeout: float) -> list[TraceEvent]:
        """Wait up to `timeout` seconds for a connection, and return all events since the last call, oldest first."""
        self._poll.poll(timeout * 1000)
        timed_events: list[tuple[int, TraceEvent]] = []
        for ring in self._rings:
            timed_events += self._parse(self._drain(ring))
        timed_events.sort(key=lambda timed_event: timed_event[0])
        # A process outside this PID namespace has the PID 0.
        return [event for _, event in timed_events if event.pid]

    def _drain(self, ring: mmap.mmap) -> bytes:
        (head,) = _UINT64.unpack_from(ring, _DATA_HEAD_OFFSET)
        (tail,) = _UINT64.unpack_from(ring, _DATA_TAIL_OFFSET)
        size = head - tail
        if size > _RING_BYTES - _MAX_RECORD_BYTES:
            self.has_lost_events = True
        start = mmap.PAGESIZE + tail % _RING_BYTES
        until_end = ring[start : start + size]
        wrapped = ring[mmap.PAGESIZE : mmap.PAGESIZE + size - len(until_end)]
        # `pack_into` would first write zeros, which the kernel could see.
        ring[_DATA_TAIL_OFFSET : _DATA_TAIL_OFFSET + _UINT64.size] = _UINT64.pack(head)
        return until_end + wrapped

    def _parse(self, records: bytes) -> Iterator[tuple[int, TraceEvent]]:
        """Yield the events of a ring buffer, each with its time in nanoseconds."""
        offset = 0
        while offset < len(records):
            record_type, flags, size = _HEADER.unpack_from(records, offset)
            body = records[offset + _HEADER.size : offset + size]
            offset += size
            if record_type == _RECORD_SAMPLE:
                pid, time_ns = _SAMPLE.unpack_from(body)
                (port,) = struct.unpack_from("=H", body, self._port_offset)
                (host,) = struct.unpack_from("16s", body, self._host_offset)
                yield time_ns, Connected(pid, unpack_address(host, port))
            else:
                (time_ns,) = _UINT64.unpack(body[-_UINT64.size :])
                if event := _parse_process_event(record_type, flags, body):
                    yield time_ns, event


def _parse_process_event(record_type: int, flags: int, body: bytes) -> TraceEvent | None:
    """Return the event of a record, or None if it is of another type or concerns only a thread."""
    if record_type == _RECORD_FORK:
        pid, parent = _FORK.unpack_from(body)
        return Forked(pid, parent) if pid != parent else None
    if record_type == _RECORD_COMM and flags & _MISC_COMM_EXEC:
        (pid,) = _COMM.unpack_from(body)
        return Executed(pid, body[_COMM.size :].partition(b"\0")[0].decode(errors="replace"))
    if record_type == _RECORD_NAMESPACES:
        pid, thread, namespace = _NAMESPACES.unpack_from(body)
        return EnteredNamespace(pid, namespace) if pid == thread else None
    return None


def _read_format() -> tuple[int, dict[str, int]]:
    """Return the tracepoint's ID and the offsets of its fields, which differ between kernels."""
    if os.path.exists(f"/sys/kernel/tracing/{_FORMAT_PATH}"):
        tracefs = os.open("/sys/kernel/tracing", os.O_PATH)
    else:
        tracefs = syscalls.open_detached_mount("tracefs")
    try:
        with open(_FORMAT_PATH, opener=partial(os.open, dir_fd=tracefs)) as file:
            text = file.read()
    finally:
        os.close(tracefs)
    tracepoint_id = re.search(r"^ID: (\d+)", text, re.MULTILINE)
    offsets = {name: int(offset) for name, offset in _FIELD.findall(text)}
    if tracepoint_id is None or not {"dport", "daddr_v6"} <= offsets.keys():
        raise OSError(errno.ENOTSUP, "the tracepoint has an unknown format")
    return int(tracepoint_id[1]), offsets
