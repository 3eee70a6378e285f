"""Makes the clients of a Redis, Kafka or MongoDB cluster reach every server through a proxy.

The servers of such a cluster announce each other's addresses, and clients would then connect to them directly. Besides
the *bootstrap proxy*, to which clients connect first, a cluster therefore has *spare ports*, each of which is a proxy
of its own. `ClusterPortMap` assigns a spare port to each announced server. It stores the assignment in a file, so that
the assignment survives a restart of the proxy process.

`AddressRewritingLayer` wraps the socket to a server, and replaces the addresses in the server's responses.

Every spare port is a proxy from the start (`NAME-1`, `NAME-2` and so on). The process thus never has to ask for a port
while a client waits, and a fault also reaches servers that are announced while it is active.

The proxy process assigns the ports, because it must work without the main process. It may forget an assignment if it is
killed within milliseconds, but it assigns in sorted order, so its successor usually decides the same.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any, Final, cast

from aiohappyeyeballs import AddrInfoType

from raftchaos.common.errors import RaftchaosError, UnsupportedFormat
from raftchaos.common.network.address import (
    format_address,
    is_host,
    is_link_local,
    is_loopback,
    is_wildcard,
    parse_address,
    parse_port_range,
)
from raftchaos.common.records import formats
from raftchaos.common.records.files import read_record, write_record
from raftchaos.proxy.protocols.address_rewrite import AddressRewriter, HostPort
from raftchaos.proxy.protocols.kafka.address_rewrite import KafkaAddressRewriter
from raftchaos.proxy.protocols.mongodb import codec as mongodb_codec
from raftchaos.proxy.protocols.mongodb.address_rewrite import MongoDbAddressRewriter
from raftchaos.proxy.protocols.redis.address_rewrite import RedisAddressRewriter
from raftchaos.proxy.runtime.endpoints import SocketEndpoint, is_raw_transport
from raftchaos.proxy.spec.proxy_spec import AnnouncedServers, ClusterSpec

_MAX_REPORTED_PROBLEMS: Final = 16  # A server may keep announcing new addresses forever.
_HOST_ALIASES: Final = {"localhost": "127.0.0.1"}

_TLS_HANDSHAKE_BYTE: Final = b"\x16"
_TLS_PROBLEM: Final = (
    "clients speak TLS with the servers, so addresses cannot be rewritten and the clients bypass raftchaos; add the "
    "proxy with --certificate and --key, and with https:// before its upstream"
)


log = logging.getLogger("raftchaos.proxy")


class ClusterPortMap:
    """The assignment of one cluster's servers to spare ports.

    A server's port never changes, because clients cache addresses.
    """

    def __init__(self, spec: ClusterSpec, servers: Iterable[str] = ()) -> None:
        self.spec = spec
        self._host, self._ports = parse_port_range(spec.ports)
        self._bootstrap_host, self._bootstrap_port = parse_address(spec.listen)
        self._port_by_server = {parse_address(server): port for server, port in zip(servers, self._ports, strict=False)}
        self._problems: list[str] = []
        self._is_frozen = False
        self._is_dirty = False
        self._write_task: asyncio.Task[None] | None = None

    @classmethod
    async def load(cls, spec: ClusterSpec) -> ClusterPortMap:
        """Create the map with the servers that an earlier proxy process has stored.

        Raises:
            UnsupportedFormat: The file has another format version.
        """
        try:
            stored_servers = await asyncio.to_thread(
                read_record, Path(spec.file), formats.CLUSTER_SERVERS, AnnouncedServers
            )
            announced_servers = stored_servers or AnnouncedServers()
        except UnsupportedFormat:
            raise  # Starting with an empty map would overwrite the file.
        except RaftchaosError as error:
            log.error(
                "assigning new ports to the servers of the cluster %s, because the saved ports are unreadable: %s",
                spec.name,
                error,
            )
            announced_servers = AnnouncedServers()
        cluster = cls(spec, announced_servers.servers)
        if announced_servers.problems:  # Clear the stored problems, which may have been fixed since.
            cluster._schedule_save()
        return cluster

    def server_at(self, number: int) -> HostPort | None:
        """Return the server assigned to the spare port at position `number` (from 1), or None if there is none yet."""
        return list(self._port_by_server)[number - 1] if number <= len(self._port_by_server) else None

    def proxy_address(self, server: HostPort, local_ip: str) -> HostPort:
        """Return the address to announce to a client in place of `server`, assigning a port if necessary.

        `server` is returned unchanged if it is an invalid address, if it already refers to one of the cluster's
        proxies, or if no spare port is left. `local_ip` is the address at which the client has reached this machine.
        """
        proxy_host = local_ip if is_wildcard(self._host) else self._host
        if server not in self._port_by_server:
            host, port = server
            if not (is_host(host) and 0 < port < 65_536) or self._is_proxy(host, port, local_ip):
                return server
            if self._is_frozen:
                self.report_problem(
                    f"the server {format_address(host, port)} was announced on a connection from before the upgrade, "
                    "whose client may now bypass raftchaos; restart that client"
                )
                return server
            if len(self._port_by_server) == len(self._ports):
                self.report_problem(
                    f"the server {format_address(host, port)} has no proxy, so its clients bypass raftchaos: the ports "
                    f"{self.spec.ports} are used up; add the proxy again with a larger port range"
                )
                return server
            self._port_by_server[server] = self._ports[len(self._port_by_server)]
            log.info(
                "the proxy %s-%d relays to %s", self.spec.name, len(self._port_by_server), format_address(host, port)
            )
            self._schedule_save()
        return proxy_host, self._port_by_server[server]

    def _is_proxy(self, host: str, port: int, local_ip: str) -> bool:
        """Return whether an address belongs to one of the cluster's proxies, so that relaying to it would loop."""
        if port == self._bootstrap_port:
            proxy_host = self._bootstrap_host
        elif port in self._ports:
            proxy_host = self._host
        else:
            return False
        announced_host = _HOST_ALIASES.get(host, host)
        if is_wildcard(proxy_host):
            return announced_host in (local_ip, "127.0.0.1")
        return announced_host == _HOST_ALIASES.get(proxy_host, proxy_host)

    async def check_addresses(self, upstream_host: str, addresses: Sequence[AddrInfoType]) -> None:
        """Check that a spare port may relay to the resolved addresses of an announced server.

        A malicious client can make a server announce any address, and could thus reach services that are private to
        this machine (server-side request forgery). A loopback or link-local address is therefore allowed only if
        `upstream_host`, which the administrator has configured, has the same kind of address.

        Raises:
            PermissionError: An address is not allowed.
        """
        for *_, (host, port, *_) in addresses:
            if not (scope := _local_scope(str(host))):
                continue
            upstream_addresses = await asyncio.get_running_loop().getaddrinfo(upstream_host, None)
            upstream_scopes = {_local_scope(str(socket_address[0])) for *_, socket_address in upstream_addresses}
            if scope not in upstream_scopes:
                reason = (
                    f"it has a {scope} address, but the upstream {upstream_host} does not; to allow this, give the "
                    f"upstream a {scope} address too"
                )
                self.report_problem(f"refusing to relay to {format_address(str(host), int(port))}: {reason}")
                raise PermissionError(reason)

    def report_problem(self, problem: str) -> None:
        """Log and store a reason why clients may bypass the proxies. Each problem is reported once."""
        if problem not in self._problems and len(self._problems) < _MAX_REPORTED_PROBLEMS:
            self._problems.append(problem)
            log.error("the proxy %s: %s", self.spec.name, problem)
            self._schedule_save()

    async def freeze(self) -> None:
        """Stop assigning ports and writing the file, because another process does both from now on."""
        self._is_frozen = True
        await self.wait_until_saved()

    async def wait_until_saved(self) -> None:
        """Wait until the file is up to date."""
        if self._write_task is not None:
            await self._write_task

    def _schedule_save(self) -> None:
        if self._is_frozen:
            return
        self._is_dirty = True
        if self._write_task is None or self._write_task.done():
            self._write_task = asyncio.get_running_loop().create_task(self._write())

    async def _write(self) -> None:
        """Write the file in a thread, because a hanging disk must not keep the process from reverting its faults."""
        while self._is_dirty:
            self._is_dirty = False
            announced_servers = AnnouncedServers(
                tuple(format_address(*server) for server in self._port_by_server), tuple(self._problems)
            )
            try:
                await asyncio.to_thread(write_record, Path(self.spec.file), formats.CLUSTER_SERVERS, announced_servers)
            except RaftchaosError as error:
                log.error(
                    "cannot save the ports of the cluster %s, so they may change after a restart: %s",
                    self.spec.name,
                    error,
                )


def _local_scope(host: str) -> str | None:
    """Return "loopback" for a loopback or wildcard address, "link-local" for a link-local one, and otherwise None."""
    if is_loopback(host) or is_wildcard(host):
        return "loopback"
    return "link-local" if is_link_local(host) else None


class _TappedTransport:
    """A transport wrapper that passes all written data to a callback as well."""

    def __init__(self, transport: asyncio.Transport, on_write: Callable[[bytes], None]) -> None:
        self._transport = transport
        self._on_write = on_write

    def write(self, data: bytes) -> None:
        self._on_write(data)
        self._transport.write(data)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return True for the added key `rewritten`, which tells the proxy not to use the socket directly.

        All other keys are looked up in the wrapped transport.
        """
        return True if name == "rewritten" else self._transport.get_extra_info(name, default)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)


class AddressRewritingLayer(asyncio.Protocol):
    """An asyncio protocol that rewrites the addresses in a server's responses and passes the result to an endpoint.

    The *endpoint* is the asyncio protocol that would otherwise be attached directly to the socket.
    """

    def __init__(self, endpoint: SocketEndpoint, cluster: ClusterPortMap, host: str) -> None:
        """Wrap the endpoint of the socket that leads to the server at `host`."""
        self._endpoint = endpoint
        self._cluster = cluster
        self._host = host
        client = endpoint.opposite.transport
        local_address = None if client is None else client.get_extra_info("sockname")
        self._local_ip = str(local_address[0]).removeprefix("::ffff:") if local_address else ""
        self._rewriter: AddressRewriter | None = None
        self._first_bytes: bytes | None = b""  # The client's data, until its protocol is known.

    def _map_address(self, server: HostPort) -> HostPort:
        host, port = server
        return self._cluster.proxy_address((host or self._host, port), self._local_ip)

    def _on_request_data(self, data: bytes) -> None:
        """Show the rewriter the data that is being sent to the server."""
        if self._first_bytes is not None:
            self._first_bytes += data
            if len(self._first_bytes) >= mongodb_codec.HEADER.size:
                self._select_rewriter()
        elif self._rewriter is not None:
            self._rewriter.on_client_data(data)

    def _select_rewriter(self) -> None:
        """Create the rewriter for the protocol of the client's first bytes, unless there are none or it exists."""
        if not (data := self._first_bytes):
            return
        self._first_bytes = None
        rewriter_class: type[AddressRewriter]
        if mongodb_codec.FIRST_REQUEST.match(data):
            rewriter_class = MongoDbAddressRewriter
        elif data.startswith(_TLS_HANDSHAKE_BYTE):
            self._cluster.report_problem(_TLS_PROBLEM)
            return
        else:
            # A Kafka request starts with the high byte of its length, which is 0. A Redis command starts with text.
            rewriter_class = KafkaAddressRewriter if data[0] == 0 else RedisAddressRewriter
        self._rewriter = rewriter_class(self._map_address, self._cluster.report_problem)
        self._rewriter.on_client_data(data)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._endpoint.connection_made(
            cast(asyncio.Transport, _TappedTransport(self._transport, self._on_request_data))
        )

    def data_received(self, data: bytes) -> None:
        self._select_rewriter()
        if self._rewriter is not None:
            data = self._rewriter.on_server_data(data)
        if data:
            self._endpoint.data_received(data)

    def eof_received(self) -> bool:
        if self._rewriter is not None and (buffered_data := self._rewriter.flush()):
            self._endpoint.data_received(buffered_data)
        self._endpoint.eof_received()
        # Returning True keeps the socket half-open, which TLS does not support.
        return is_raw_transport(self._transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._endpoint.connection_lost(exc)

    def pause_writing(self) -> None:
        self._endpoint.pause_writing()

    def resume_writing(self) -> None:
        self._endpoint.resume_writing()
