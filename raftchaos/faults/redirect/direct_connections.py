"""Finds and closes *direct* connections: those that a redirect selects, but that were opened before its rules.

A connection pool would otherwise never meet a fault. The kernel can tell whether a request seems to be in progress, but
not whether a transaction is open.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from functools import partial
from typing import Final

from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.discovery.sidecars import without_inner_legs
from raftchaos.faults.machine import procfs
from raftchaos.faults.netstack import netns, sock_diag
from raftchaos.faults.netstack.sock_diag import TcpSocket
from raftchaos.faults.redirect.draining import needs_long_pause
from raftchaos.faults.traffic import Traffic

_POLL_SECONDS: Final = 0.02


@dataclass(frozen=True, slots=True)
class DirectConnections:
    """The direct connections of one redirect. The methods raise `CommandError` or `NamespaceGoneError`."""

    traffic: Traffic
    own_pids: Collection[int]
    """The peer's processes, whose connections are left alone."""
    proxy_ports: Collection[int] = ()
    """The ports on loopback at which redirected connections arrive."""
    tls_port: int | None = None
    """If set, a connection to this port of any other host counts, because the name that it asked for is unknown."""

    def find(self) -> list[TcpSocket]:
        """Return the connections that are open now. The call blocks."""
        candidates = list(filter(self._has_selected_destination, self._list_unredirected()))
        inodes = {connection.inode for connection in candidates}
        if self.traffic.client.pids is None:
            inodes -= procfs.find_socket_owners(inodes, self.own_pids).keys()
        else:
            inodes = set(procfs.find_socket_owners(inodes, self.traffic.client.pids))
        # A listing is not atomic, so the first one may lack the proxy's end of a connection that was just redirected.
        return self._refresh([connection for connection in candidates if connection.inode in inodes])

    def find_closable(self) -> list[TcpSocket]:
        """Return those of the open connections that certainly lead to a selected address. The call blocks."""
        return [connection for connection in self.find() if connection.remote in (self.traffic.destinations or ())]

    async def close(
        self, connections: list[TcpSocket], timeout: float, is_allowed: Callable[[], Awaitable[bool]]
    ) -> int:
        """Close each connection once it is idle, and the rest after `timeout` seconds. Return their number.

        A client that has spoken last may be waiting for a response, but it may as well have published a message that
        gets none. So its connection counts as busy only until the timeout.

        Args:
            is_allowed: Is asked before each attempt. If it returns False, the remaining connections stay open.
        """
        started_at = time.monotonic()
        pending = connections
        closed_count = 0
        while pending and await is_allowed():
            waited_seconds = time.monotonic() - started_at
            if waited_seconds >= timeout:
                return closed_count + await run_blocking(self._close, pending)
            min_idle_seconds = timeout if needs_long_pause(timeout - waited_seconds, timeout) else 0.0
            count, pending = await run_blocking(self._close_idle, pending, min_idle_seconds)
            closed_count += count
            await asyncio.sleep(_POLL_SECONDS)
        return closed_count

    def _close_idle(self, connections: list[TcpSocket], min_idle_seconds: float) -> tuple[int, list[TcpSocket]]:
        """Return how many connections were closed, and those that were busy."""
        idle = []
        busy = []
        for connection in self._refresh(connections):
            if connection.idle_seconds >= min_idle_seconds:
                idle.append(connection)
            else:
                busy.append(connection)
        return self._close(idle), busy

    def _close(self, connections: list[TcpSocket]) -> int:
        return netns.call_in(self.traffic.client.namespace, partial(sock_diag.close, connections))

    def _refresh(self, connections: list[TcpSocket]) -> list[TcpSocket]:
        handles = {connection.handle for connection in connections}
        if not handles:
            return []
        return [connection for connection in self._list_unredirected() if connection.handle in handles]

    def _list_unredirected(self) -> list[TcpSocket]:
        connections = netns.call_in(self.traffic.client.namespace, sock_diag.list_established)
        connections = without_inner_legs(connections, self.traffic.sidecar_ports)
        redirected_clients = {
            connection.remote
            for connection in connections
            if connection.is_proxy_socket and connection.local.port in self.proxy_ports
        }
        return [
            connection
            for connection in connections
            if not connection.is_proxy_socket and connection.local not in redirected_clients
        ]

    def _has_selected_destination(self, connection: TcpSocket) -> bool:
        if self.tls_port is None:
            return connection.remote in (self.traffic.destinations or ())
        return connection.remote.port == self.tls_port and connection.remote.address != connection.local.address
