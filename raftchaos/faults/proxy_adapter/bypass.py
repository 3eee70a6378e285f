"""Detects local clients of a proxy that also talk to its upstream directly, and thereby escape its faults.

This happens if a server announces its real address to clients, as a MongoDB replica set or Redis Sentinel does, or if
only one of a service's connection settings was changed to the proxy.

A connection is a *bypass* if it leads to the upstream, has received data during the fault, is still open at its end,
and belongs to a process that is also a client of the proxy. The last condition excludes unrelated programs, such as an
administrator's shell. The peer's own processes are excluded too.

Only processes that share the peer's network namespace, and whose open files the peer may read, can be seen.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial
from ipaddress import ip_address
from typing import Final

from raftchaos.common.errors import NotFound
from raftchaos.common.network.address import is_wildcard_domain, parse_address, parse_service
from raftchaos.common.system.threads import DedicatedThread
from raftchaos.faults.machine import procfs
from raftchaos.faults.netstack import sock_diag
from raftchaos.faults.netstack.netns import CommandError
from raftchaos.faults.netstack.sock_diag import Endpoint, TcpSocket
from raftchaos.faults.selection import host_resolver
from raftchaos.proxy.results.coverage import MissCause

_INSPECTION_TIMEOUT_SECONDS: Final = 0.5
"""How long an injection or a revert waits for the inspection. It is a quarter of the time that either may take."""

log = logging.getLogger(__name__)


class BypassDetector:
    """Looks for bypasses of one proxy during one injection."""

    def __init__(self, listen: str, upstream: str, own_pids: Callable[[], frozenset[int]]) -> None:
        """Create a detector.

        Args:
            listen: The IP address and port on which the proxy listens.
            own_pids: Returns the current PIDs of the peer's processes.
        """
        listen_host, listen_port = parse_address(listen)
        self._listen = Endpoint(ip_address(listen_host), listen_port)
        self._upstream = upstream
        self._own_pids = own_pids
        self._client_pids: set[int] = set()
        self._started_at = time.monotonic()
        self.sources: Sequence[str] = ()
        """A phrase for each process that bypassed the proxy. It is set by `finish`."""

    async def start(self) -> None:
        """Record which processes are clients of the proxy. Call this just before the fault is injected."""
        self._client_pids = set(await self._inspect(partial(self._find_clients, self._own_pids())))
        self._started_at = time.monotonic()

    async def finish(self) -> dict[str, int]:
        """Return the effect counter of the bypasses, or no counter if there are none."""
        bypasses = await self._inspect(partial(self._find_bypasses, self._own_pids()))
        self.sources = sorted(set(bypasses))
        return {MissCause.PROXY_BYPASSED.value: len(bypasses)} if bypasses else {}

    async def _inspect[T](self, inspection: Callable[[], list[T]]) -> list[T]:
        """Run a blocking inspection. A failure gives an empty result, because it must not hold up the fault."""
        try:
            async with asyncio.timeout(_INSPECTION_TIMEOUT_SECONDS):
                return await DedicatedThread("the inspection of connections").run(inspection)
        except (CommandError, NotFound, OSError) as error:
            problem = str(error) or "it took too long"
            log.warning("cannot check whether clients bypass the proxy for %s: %s", self._upstream, problem)
            return []

    def _find_clients(self, own_pids: Collection[int]) -> list[int]:
        """Return the PIDs of the processes that are connected to the proxy now."""
        connections = filter(self._leads_to_proxy, sock_diag.list_established(self._listen.port))
        return list(procfs.find_socket_owners(_foreign_inodes(connections, own_pids)).values())

    def _leads_to_proxy(self, connection: TcpSocket) -> bool:
        if not self._listen.address.is_unspecified:
            return connection.remote == self._listen
        is_local = connection.remote.address.is_loopback or connection.remote.address == connection.local.address
        return is_local and connection.remote.port == self._listen.port

    def _find_bypasses(self, own_pids: Collection[int]) -> list[str]:
        """Return a phrase that names the process of each bypass."""
        host, port, _ = parse_service(self._upstream)
        if is_wildcard_domain(host):  # Its addresses cannot be looked up.
            return []
        candidates = sock_diag.list_used_since(self._started_at, port)
        foreign_inodes = _foreign_inodes(candidates, own_pids)
        if not foreign_inodes:  # This is the usual case, and it needs neither DNS nor a search of all processes.
            return []
        addresses = {network.network_address for network in host_resolver.resolve_names_blocking([host])}
        direct_inodes = {connection.inode for connection in candidates if connection.remote.address in addresses}
        client_pids = self._client_pids.union(self._find_clients(own_pids))
        owners = procfs.find_socket_owners(direct_inodes & foreign_inodes, client_pids)
        return [
            f"process {procfs.read_process(pid) or pid} also connects directly to {self._upstream}"
            for pid in owners.values()
        ]


def _foreign_inodes(connections: Iterable[TcpSocket], own_pids: Collection[int]) -> set[int]:
    """Return the inodes of those connections that do not belong to the peer."""
    inodes = {connection.inode for connection in connections}
    return inodes - procfs.find_socket_owners(inodes, own_pids).keys()
