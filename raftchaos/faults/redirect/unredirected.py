"""Finds the inbound connections of a pod that escape a proxy fault, because they were open before it began.

Only new connections can be redirected to the proxy in a pod. A client that keeps its connection, as ingress controllers
and gRPC clients do, continues to reach the application directly.
"""

import logging
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Self

from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.netstack import netns as network_netns
from raftchaos.faults.netstack import sock_diag
from raftchaos.faults.netstack.netns import CommandError, NamespaceGoneError, NetNamespace
from raftchaos.faults.netstack.sock_diag import TcpSocket
from raftchaos.proxy.results.coverage import MissCause

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class UnredirectedConnections:
    """The connections from other hosts to one port of a pod that were open at one point in time."""

    netns: NetNamespace
    handles: frozenset[tuple[int, bytes]]
    """The `TcpSocket.handle` of each connection."""
    found_at: float
    """The point in time, in `time.monotonic` seconds."""

    @classmethod
    async def find(cls, netns: NetNamespace, port: int) -> Self:
        """Return the connections that are open now. Those within the pod are omitted, as no fault is aimed at them."""
        handles = frozenset(
            connection.handle
            for connection in await _list_connections(netns, sock_diag.list_established)
            if connection.local.port == port
            and connection.remote.address != connection.local.address
            and not connection.remote.address.is_loopback
        )
        return cls(netns, handles, time.monotonic())

    async def count_used(self) -> dict[str, int]:
        """Return the effect counter of the connections that are still open and have carried requests since, if any."""
        if not self.handles:
            return {}
        used_connections = await _list_connections(self.netns, partial(sock_diag.list_used_since, self.found_at))
        count = sum(connection.handle in self.handles for connection in used_connections)
        return {MissCause.ALREADY_CONNECTED.value: count} if count else {}


async def _list_connections(netns: NetNamespace, query: Callable[[], list[TcpSocket]]) -> list[TcpSocket]:
    """Run a query in a pod's network namespace. A failure gives no connections, so that it cannot block a revert."""
    try:
        return await run_blocking(network_netns.call_in, netns, query)
    except NamespaceGoneError:
        return []
    except CommandError as error:
        log.warning("cannot check whether connections to %s escape the fault: %s", netns.pod, error)
        return []
