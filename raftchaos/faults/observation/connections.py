"""Lists the open connections of one instance. Packets cannot show them, since an idle connection sends none."""

import contextlib
import ctypes
import os
import socket
import time
from collections import defaultdict
from collections.abc import Set
from dataclasses import dataclass
from typing import Final, NamedTuple

from raftchaos.common.network import socket_table
from raftchaos.common.system import syscalls
from raftchaos.faults.discovery.sidecars import without_inner_legs
from raftchaos.faults.netstack import netns, sock_diag
from raftchaos.faults.netstack.netns import NetNamespace
from raftchaos.faults.netstack.sock_diag import Endpoint, TcpSocket
from raftchaos.probes.results.service_activity import LinkActivity, LinkRole
from raftchaos.probes.service.ipc import ReportRequest

LinkName = tuple[LinkRole, int]
"""The role and the port of a link."""

_MAX_CPU_SHARE: Final = 0.01
_MAX_PAUSE_SECONDS: Final = 5.0
"""On a host with thousands of sockets, a listing is reused for up to this long, to stay within `_MAX_CPU_SHARE`."""
_MAX_KEEP_ALIVE_READINGS: Final = 8
"""The most connections whose options are read for one listing. Each reading searches the descriptors of a process."""


@dataclass(slots=True)
class _Connection:
    latest: TcpSocket
    first_seen_at: float
    pid: int | None
    """The process of the instance that has dialed, or None for any other connection."""
    stalled_since: float | None = None
    """Since when data has been waiting without any of it being acknowledged."""
    has_read_keep_alive: bool = False
    keep_alive_seconds: int | None = None


class KnownPorts(NamedTuple):
    """The facts that decide to which link a connection belongs."""

    listeners: frozenset[Endpoint]
    settings: ReportRequest
    sidecar_ports: frozenset[int] = frozenset()

    def is_dependency(self, endpoint: Endpoint) -> bool:
        """Return whether the counting process, too, takes this endpoint for the dependency."""
        return self.settings.is_dependency(endpoint.address.packed, endpoint.port)


class ConnectionTracker:
    """The established connections of one instance in one network namespace."""

    def __init__(self, namespace: NetNamespace) -> None:
        self._namespace = namespace
        self._connections: dict[tuple[int, bytes], _Connection] = {}
        self._listed_at = 0.0
        self._next_listing_at = 0.0

    def report(self, pids: Set[int], ports: KnownPorts) -> dict[LinkName, LinkActivity]:
        """Return the facts about the open connections of each link. Raises `CommandError` or `NamespaceGoneError`."""
        if not pids:
            self._connections = {}
        elif time.monotonic() >= self._next_listing_at:
            self._list(pids, ports)
        connections_by_link = defaultdict(list)
        for connection in self._connections.values():
            if (name := _link_of(connection, ports)) is not None:
                connections_by_link[name].append(connection)
        return {name: self._summarize(name, connections) for name, connections in connections_by_link.items()}

    def _list(self, pids: Set[int], ports: KnownPorts) -> None:
        now = time.monotonic()
        sockets, listing_seconds = netns.call_in(self._namespace, _list_and_measure)
        cpu_before = time.thread_time()
        sockets = without_inner_legs(sockets, ports.sidecar_ports)
        previous = self._connections
        new_calls = [sock for sock in sockets if sock.handle not in previous and sock.local not in ports.listeners]
        owners = socket_table.find_owners([sock.inode for sock in new_calls], pids)
        self._connections = {}
        for sock in sockets:
            connection = previous.get(sock.handle) or _Connection(sock, now, owners.get(sock.inode))
            has_progressed = sock.acknowledged_bytes != connection.latest.acknowledged_bytes
            if not sock.unacknowledged_bytes:
                connection.stalled_since = None
            elif has_progressed or connection.stalled_since is None:
                connection.stalled_since = now
            connection.latest = sock
            self._connections[sock.handle] = connection
        self._read_keep_alive_times(ports, now)
        cpu_seconds = listing_seconds + time.thread_time() - cpu_before
        self._listed_at = now
        self._next_listing_at = now + min(cpu_seconds / _MAX_CPU_SHARE, _MAX_PAUSE_SECONDS)

    def _read_keep_alive_times(self, ports: KnownPorts, now: float) -> None:
        """Read the options of the lasting connections to the dependency, once. A new one may not have them yet."""
        readings = 0
        for connection in self._connections.values():
            if connection.pid is None or connection.has_read_keep_alive or connection.first_seen_at == now:
                continue
            if ports.is_dependency(connection.latest.remote) and readings < _MAX_KEEP_ALIVE_READINGS:
                readings += 1
                connection.has_read_keep_alive = True
                connection.keep_alive_seconds = read_keep_alive_seconds(connection.pid, connection.latest.inode)

    def _summarize(self, name: LinkName, connections: list[_Connection]) -> LinkActivity:
        role, port = name
        first_seen_at = min(connection.first_seen_at for connection in connections)
        stalled_since = min(connection.stalled_since or self._listed_at for connection in connections)
        keep_alive_seconds = max(connection.keep_alive_seconds or 0 for connection in connections)
        return LinkActivity(
            role=role,
            port=port,
            open_connections=len(connections),
            oldest_connection_ms=round(1000 * (time.monotonic() - first_seen_at)),
            keep_alive_ms=1000 * keep_alive_seconds or None,
            unacknowledged_ms=round(1000 * (self._listed_at - stalled_since)),
        )


def _list_and_measure() -> tuple[list[TcpSocket], float]:
    """Return the established connections, and the CPU time that this thread needed to list them."""
    cpu_before = time.thread_time()
    return sock_diag.list_established(), time.thread_time() - cpu_before


def _link_of(connection: _Connection, ports: KnownPorts) -> LinkName | None:
    sock = connection.latest
    if sock.local in ports.listeners:
        return LinkRole.CLIENTS, sock.local.port
    if connection.pid is None:
        return None
    return (LinkRole.DEPENDENCY, 0) if ports.is_dependency(sock.remote) else (LinkRole.SERVER, sock.remote.port)


def read_keep_alive_seconds(pid: int, inode: int) -> int | None:
    """Return after how long a silence TCP keep-alive gives up on a process's socket, or None if it is off or unknown.

    The kernel shows these options only to a holder of the socket, so the descriptor is duplicated for a moment.
    """
    with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
        number = _find_descriptor(pid, inode)
        if number is None:
            return None
        pidfd = syscalls.pidfd_open(pid)
        stack.callback(os.close, pidfd)
        # A `socket.socket` could change the blocking mode, which the duplicate shares with the original.
        fd = syscalls.pidfd_getfd(pidfd, number)
        stack.callback(os.close, fd)
        if os.fstat(fd).st_ino == inode and _read_option(fd, socket.SOL_SOCKET, socket.SO_KEEPALIVE):
            idle_seconds = _read_option(fd, socket.IPPROTO_TCP, socket.TCP_KEEPIDLE)
            interval_seconds = _read_option(fd, socket.IPPROTO_TCP, socket.TCP_KEEPINTVL)
            return idle_seconds + interval_seconds * _read_option(fd, socket.IPPROTO_TCP, socket.TCP_KEEPCNT)
    return None


def _find_descriptor(pid: int, inode: int) -> int | None:
    for name in os.listdir(f"/proc/{pid}/fd"):
        with contextlib.suppress(FileNotFoundError):
            if os.readlink(f"/proc/{pid}/fd/{name}") == f"socket:[{inode}]":
                return int(name)
    return None


def _read_option(fd: int, level: int, option: int) -> int:
    value = syscalls.getsockopt(fd, level, option, bytes(ctypes.sizeof(ctypes.c_int)))
    return ctypes.c_int.from_buffer_copy(value).value
