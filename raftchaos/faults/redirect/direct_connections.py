"""Finds and closes *direct* connections: those that a redirect selects, but that were opened before its rules.

A connection pool would otherwise never meet a fault. The kernel can tell whether a request seems to be in progress, but
not whether a transaction is open.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection
from dataclasses import dataclass
from functools import partial
from typing import Final

from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.network import netns, sock_diag
from raftchaos.faults.network.sock_diag import TcpSocket
from raftchaos.faults.process import procfs
from raftchaos.faults.selection.model import Traffic

_CLOSE_TIMEOUT_SECONDS: Final = 1.0
"""How long to wait for busy connections to become idle."""
_EAGER_CLOSE_SECONDS: Final = 0.25
"""In this final part of the wait, a connection is closed as soon as it has received a response.

Before it, a period of silence is required, so that a short pause in a stream is not mistaken for idleness.
"""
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

    async def close_when_idle(self) -> int:
        """Close the connections to the selected addresses that become idle within a second. Return their number."""
        connections = await run_blocking(self.find)
        pending = [connection for connection in connections if connection.remote in (self.traffic.destinations or ())]
        deadline = time.monotonic() + _CLOSE_TIMEOUT_SECONDS
        closed_count = 0
        while pending:
            remaining_seconds = deadline - time.monotonic()
            count, pending = await run_blocking(self._close_idle, pending, remaining_seconds - _EAGER_CLOSE_SECONDS)
            closed_count += count
            if remaining_seconds <= 0:
                break
            await asyncio.sleep(_POLL_SECONDS)
        return closed_count

    def _close_idle(self, connections: list[TcpSocket], min_idle_seconds: float) -> tuple[int, list[TcpSocket]]:
        """Return how many connections were closed, and those that were busy."""
        idle = []
        busy = []
        for connection in self._refresh(connections):
            if connection.idle_seconds >= max(0.0, min_idle_seconds):
                idle.append(connection)
            else:
                busy.append(connection)
        return netns.call_in(self.traffic.client.namespace, partial(sock_diag.close, idle)), busy

    def _refresh(self, connections: list[TcpSocket]) -> list[TcpSocket]:
        handles = {connection.handle for connection in connections}
        if not handles:
            return []
        return [connection for connection in self._list_unredirected() if connection.handle in handles]

    def _list_unredirected(self) -> list[TcpSocket]:
        connections = netns.call_in(self.traffic.client.namespace, sock_diag.list_established)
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
