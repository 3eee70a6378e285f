"""The servers of a cluster behind a proxy: which one has which of the spare ports."""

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

_PROBLEMS: Final = 16  # that are told of one cluster; a server may announce new addresses for ever
_HERE: Final = {"localhost": "127.0.0.1"}

log = logging.getLogger("raftchaos.proxy")


class Cluster:
    """What the proxies of one cluster share. A server keeps its port for good, since clients keep addresses."""

    def __init__(self, spec: ClusterSpec, servers: Iterable[str] = ()) -> None:
        self.spec = spec
        self._host, self._ports = parse_ports(spec.ports)
        self._first_host, self._first_port = parse_address(spec.listen)
        self._given = {parse_address(one): port for one, port in zip(servers, self._ports, strict=False)}
        self._problems: list[str] = []
        self._changed = False
        self._writing: asyncio.Task[None] | None = None

    @classmethod
    async def read(cls, spec: ClusterSpec) -> Cluster:
        """With the servers that an earlier process knew. Raises UnsupportedFormat for a file of another version."""
        try:
            stored = await asyncio.to_thread(read_record, Path(spec.file), formats.CLUSTER_SERVERS, Announced)
            known = stored or Announced()
        except UnsupportedFormat:
            raise  # Starting anew would overwrite the file.
        except RaftchaosError as error:
            log.error("the servers of the cluster %s get their ports anew: %s", spec.name, error)
            known = Announced()
        cluster = cls(spec, known.servers)
        if known.problems:  # they may be fixed by now
            cluster._keep()
        return cluster

    def server(self, number: int) -> Place | None:
        """The server behind the port with this number, from 1; None while that is spare."""
        return list(self._given)[number - 1] if number <= len(self._given) else None

    def address(self, server: Place, reached: str) -> Place:
        """The address at which a client finds this server; its own if it gets no proxy. The client has `reached` this
        machine at that IP address."""
        ours = reached if is_wildcard(self._host) else self._host
        if server not in self._given:
            host, port = server
            if not (is_host(host) and 0 < port < 65_536) or self._is_proxy(host, port, reached):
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
        return ours, self._given[server]

    def _is_proxy(self, host: str, port: int, reached: str) -> bool:
        """Whether a server announces one of these proxies, as it was told to: a proxy to that would lead in circles."""
        ours = self._first_host if port == self._first_port else self._host if port in self._ports else None
        if ours is None:
            return False
        return _HERE.get(host, host) in ((reached, "127.0.0.1") if is_wildcard(ours) else (_HERE.get(ours, ours),))

    async def check(self, named: str, found: Sequence[AddrInfoType]) -> None:
        """Raises PermissionError unless a port may lead to these addresses of an announced server; the admin has
        `named` the host of the first. Clients can make a server announce anything, so the port would be their way to
        what only this machine reaches."""
        for *_, (host, port, *_) in found:
            if not (scope := _scope(str(host))):
                continue
            first = await asyncio.get_running_loop().getaddrinfo(named, None)
            if scope not in {_scope(str(one[4][0])) for one in first}:
                why = f"a {scope} address, but {named} is none; if that is right, name the upstream by such an address"
            elif port in self.spec.closed:
                why = "a port of this peer itself"
            else:
                continue
            self.complain(f"the server {format_address(str(host), int(port))} is not relayed to: it has {why}")
            raise PermissionError(why)

    def complain(self, problem: str) -> None:
        """Report, once, why clients may get past the proxies."""
        if problem not in self._problems and len(self._problems) < _PROBLEMS:
            self._problems.append(problem)
            log.error("the proxy %s: %s", self.spec.name, problem)
            self._keep()

    async def written(self) -> None:
        """Return once the file says what is known."""
        if self._writing is not None:
            await self._writing

    def _keep(self) -> None:
        self._changed = True
        if self._writing is None or self._writing.done():
            self._writing = asyncio.get_running_loop().create_task(self._write())

    async def _write(self) -> None:
        """In a thread: a disk that hangs must not keep this process from reverting its faults."""
        while self._changed:
            self._changed = False
            known = Announced(tuple(format_address(*server) for server in self._given), tuple(self._problems))
            try:
                await asyncio.to_thread(write_record, Path(self.spec.file), formats.CLUSTER_SERVERS, known)
            except RaftchaosError as error:
                log.error("the ports of the cluster %s may change at a restart: %s", self.spec.name, error)


def _scope(host: str) -> str | None:
    """The kind of an IP address that other machines do not reach; else None."""
    return "loopback" if is_loopback(host) or is_wildcard(host) else "link-local" if is_link_local(host) else None
