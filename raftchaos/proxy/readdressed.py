"""`AddressRewritingLayer` wraps the socket to a server, and replaces the addresses in its responses."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final, cast

from raftchaos.proxy.cluster import ClusterPortMap
from raftchaos.proxy.kafka_addresses import KafkaAddressRewriter
from raftchaos.proxy.redis_addresses import RedisAddressRewriter
from raftchaos.proxy.rewriter import AddressRewriter, HostPort
from raftchaos.proxy.sides import SocketEndpoint, is_raw_transport

_TLS_HANDSHAKE_BYTE: Final = b"\x16"
_TLS_PROBLEM: Final = (
    "clients speak TLS with the servers, so that addresses cannot be rewritten and they bypass raftchaos: add the "
    "proxy with --certificate and --key, and with https:// before its upstream"
)


class _TappedTransport:
    """A transport wrapper that passes all written data to a callback as well."""

    def __init__(self, transport: asyncio.Transport, on_write: Callable[[bytes], None]) -> None:
        self._transport = transport
        self._on_write = on_write

    def write(self, data: bytes) -> None:
        self._on_write(data)
        self._transport.write(data)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return True if name == "rewritten" else self._transport.get_extra_info(name, default)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)


class AddressRewritingLayer(asyncio.Protocol):
    """A protocol layer between the event loop and a connection's endpoint, in the same position as TLS."""

    def __init__(self, endpoint: SocketEndpoint, cluster: ClusterPortMap, host: str) -> None:
        """Wrap the endpoint of the socket that leads to the server at `host`."""
        self._endpoint = endpoint
        self._cluster = cluster
        self._host = host
        client = endpoint.opposite.transport
        local_address = None if client is None else client.get_extra_info("sockname")
        self._local_ip = str(local_address[0]).removeprefix("::ffff:") if local_address else ""
        self._rewriter: AddressRewriter | None = None
        self._awaits_first_request = True

    def _map_address(self, server: HostPort) -> HostPort:
        return self._cluster.proxy_address((server[0] or self._host, server[1]), self._local_ip)

    def _on_request_data(self, data: bytes) -> None:
        """Show the rewriter the data that is sent to the server. The first byte identifies the protocol."""
        if self._awaits_first_request and data:
            self._awaits_first_request = False
            if data.startswith(_TLS_HANDSHAKE_BYTE):
                self._cluster.report_problem(_TLS_PROBLEM)
            else:
                # A Kafka request starts with the high byte of its length, and a Redis command with text.
                rewriter_class = KafkaAddressRewriter if data[0] == 0 else RedisAddressRewriter
                self._rewriter = rewriter_class(self._map_address, self._cluster.report_problem)
        if self._rewriter is not None:
            self._rewriter.on_client_data(data)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._endpoint.connection_made(
            cast(asyncio.Transport, _TappedTransport(self._transport, self._on_request_data))
        )

    def data_received(self, data: bytes) -> None:
        if self._rewriter is not None:
            data = self._rewriter.on_server_data(data)
        if data:
            self._endpoint.data_received(data)

    def eof_received(self) -> bool:
        if self._rewriter is not None and (buffered := self._rewriter.flush()):
            self._endpoint.data_received(buffered)
        self._endpoint.eof_received()
        return is_raw_transport(self._transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._endpoint.connection_lost(exc)

    def pause_writing(self) -> None:
        self._endpoint.pause_writing()

    def resume_writing(self) -> None:
        self._endpoint.resume_writing()
