"""Keeps the clients of a Redis or Kafka cluster behind proxies.

The servers of such a cluster announce each other's addresses, and clients would then connect to them directly. A proxy
for a cluster therefore has *spare ports*, each of which is a proxy of its own. `ClusterPortMap` assigns a spare port to
each announced server, and stores the assignment in a file for the next proxy process.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from aiohappyeyeballs import AddrInfoType

from raftchaos.address import (
    format_address,
    is_host,
    is_link_local,
    is_loopback,
    is_wildcard,
    parse_address,
    parse_ports,
)
from raftchaos.core.proxied import Announced, ClusterSpec
from raftchaos.errors import RaftchaosError, UnsupportedFormat
from raftchaos.proxy.rewriter import Place
from raftchaos.records import formats
from raftchaos.records.files import read_record, write_record

_PROBLEMS: Final = 16  # A server may keep announcing new addresses forever.
_HERE: Final = {"localhost": "127.0.0.1"}

log = logging.getLogger("raftchaos.proxy")


class Cluster:
    """The assignment of one cluster's servers to spare ports. It is permanent, because clients cache addresses."""

    def __init__(self, spec: ClusterSpec, servers: Iterable[str] = ()) -> None:
        self.spec = spec
        self._host, self._ports = parse_ports(spec.ports)
        self._first_host, self._first_port = parse_address(spec.listen)
        self._given = {parse_address(server): port for server, port in zip(servers, self._ports, strict=False)}
        self._problems: list[str] = []
        self._changed = False
        self._writing: asyncio.Task[None] | None = None

    @classmethod
    async def read(cls, spec: ClusterSpec) -> Cluster:
        """Create the map with the servers that an earlier proxy process has stored.

        Raises:
            UnsupportedFormat: The file has another format version.
        """
        try:
            stored = await asyncio.to_thread(read_record, Path(spec.file), formats.CLUSTER_SERVERS, Announced)
            announced = stored or Announced()
        except UnsupportedFormat:
            raise  # Starting anew would overwrite the file.
        except RaftchaosError as error:
            log.error("the servers of the cluster %s get new ports: %s", spec.name, error)
            announced = Announced()
        cluster = cls(spec, announced.servers)
        if announced.problems:  # Clear the stored problems, which may have been fixed since.
            cluster._keep()
        return cluster

    def server(self, number: int) -> Place | None:
        """Return the server behind a spare port, numbered from 1, or None if the port is still unassigned."""
        return list(self._given)[number - 1] if number <= len(self._given) else None

    def address(self, server: Place, local_ip: str) -> Place:
        """Return the address to announce to a client in place of `server`, assigning a port if necessary.

        If the server gets no proxy, its own address is returned. `local_ip` is the address at which the client has
        reached this machine.
        """
        proxy_host = local_ip if is_wildcard(self._host) else self._host
        if server not in self._given:
            host, port = server
            if not (is_host(host) and 0 < port < 65_536) or self._is_proxy(host, port, local_ip):
                return server
            if len(self._given) == len(self._ports):
                self.complain(
                    f"the server {format_address(host, port)} got no proxy, so its clients bypass raftchaos: the ports "
                    f"{self.spec.ports} are used up; add the proxy again with more of them"
                )
                return server
            self._given[server] = self._ports[len(self._given)]
            log.info("the proxy %s-%d relays to %s", self.spec.name, len(self._given), format_address(host, port))
            self._keep()
        return proxy_host, self._given[server]

    def _is_proxy(self, host: str, port: int, local_ip: str) -> bool:
        """Return whether a server already announces one of these proxies. Relaying to it would create a loop."""
        if port == self._first_port:
            proxy_host = self._first_host
        elif port in self._ports:
            proxy_host = self._host
        else:
            return False
        announced_host = _HERE.get(host, host)
        if is_wildcard(proxy_host):
            return announced_host in (local_ip, "127.0.0.1")
        return announced_host == _HERE.get(proxy_host, proxy_host)

    async def check(self, upstream_host: str, addresses: Sequence[AddrInfoType]) -> None:
        """Check that a spare port may relay to the resolved addresses of an announced server.

        Clients can make a server announce any address, which would let them reach services that are private to this
        machine (server-side request forgery). A loopback or link-local address is therefore allowed only if
        `upstream_host`, which the administrator has configured, is of the same kind, and never on a port of the peer.

        Raises:
            PermissionError: An address is not allowed.
        """
        for *_, (host, port, *_) in addresses:
            if not (scope := _scope(str(host))):
                continue
            upstream_addresses = await asyncio.get_running_loop().getaddrinfo(upstream_host, None)
            if scope not in {_scope(str(address_info[4][0])) for address_info in upstream_addresses}:
                reason = (
                    f"a {scope} address, but {upstream_host} does not; if that is intended, give the upstream such an "
                    "address"
                )
            elif port in self.spec.closed:
                reason = "a port of this peer itself"
            else:
                continue
            self.complain(f"the server {format_address(str(host), int(port))} is not relayed to: it has {reason}")
            raise PermissionError(reason)

    def complain(self, problem: str) -> None:
        """Log and store a reason why clients may bypass the proxies. Each problem is reported once."""
        if problem not in self._problems and len(self._problems) < _PROBLEMS:
            self._problems.append(problem)
            log.error("the proxy %s: %s", self.spec.name, problem)
            self._keep()

    async def written(self) -> None:
        """Wait until the file is up to date."""
        if self._writing is not None:
            await self._writing

    def _keep(self) -> None:
        self._changed = True
        if self._writing is None or self._writing.done():
            self._writing = asyncio.get_running_loop().create_task(self._write())

    async def _write(self) -> None:
        """Write the file in a thread, because a hanging disk must not keep the process from reverting its faults."""
        while self._changed:
            self._changed = False
            announced = Announced(tuple(format_address(*server) for server in self._given), tuple(self._problems))
            try:
                await asyncio.to_thread(write_record, Path(self.spec.file), formats.CLUSTER_SERVERS, announced)
            except RaftchaosError as error:
                log.error("the ports of the cluster %s may change at a restart: %s", self.spec.name, error)


def _scope(host: str) -> str | None:
    """Return "loopback" or "link-local" for an IP address of that kind, and None for any other."""
    if is_loopback(host) or is_wildcard(host):
        return "loopback"
    return "link-local" if is_link_local(host) else None
