"""`AddressRewritingLayer` wraps the socket to a server, and replaces the addresses in its responses."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final, cast

from raftchaos.proxy.cluster import Cluster
from raftchaos.proxy.kafka_addresses import KafkaRewriter
from raftchaos.proxy.redis_addresses import RedisRewriter
from raftchaos.proxy.rewriter import Place, Rewriter
from raftchaos.proxy.sides import Side, is_plain

_TLS: Final = b"\x16"
_SEALED: Final = (
    "clients speak TLS with the servers, so that addresses cannot be rewritten and they bypass raftchaos: add the "
    "proxy with --certificate and --key, and with https:// before its upstream"
)


class _Overheard:
    """A transport wrapper that passes all written data to a callback as well."""

    def __init__(self, transport: asyncio.Transport, on_write: Callable[[bytes], None]) -> None:
        self._transport = transport
        self._hear = on_write

    def write(self, data: bytes) -> None:
        self._hear(data)
        self._transport.write(data)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return True if name == "rewritten" else self._transport.get_extra_info(name, default)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)


class Readdressed(asyncio.Protocol):
    """A protocol layer between the event loop and a connection's endpoint, in the same position as TLS."""

    def __init__(self, endpoint: Side, cluster: Cluster, host: str) -> None:
        """Wrap the endpoint of the socket that leads to the server at `host`."""
        self._side = endpoint
        self._cluster = cluster
        self._host = host
        client = endpoint.other.transport
        local_address = None if client is None else client.get_extra_info("sockname")
        self._reached = str(local_address[0]).removeprefix("::ffff:") if local_address else ""
        self._rewriter: Rewriter | None = None
        self._silent = True

    def _move(self, server: Place) -> Place:
        return self._cluster.address((server[0] or self._host, server[1]), self._reached)

    def _asked(self, data: bytes) -> None:
        """Show the rewriter the data that is sent to the server. The first byte identifies the protocol."""
        if self._silent and data:
            self._silent = False
            if data.startswith(_TLS):
                self._cluster.complain(_SEALED)
            else:
                # A Kafka request starts with the high byte of its length, and a Redis command with text.
                rewriter_class = KafkaRewriter if data[0] == 0 else RedisRewriter
                self._rewriter = rewriter_class(self._move, self._cluster.complain)
        if self._rewriter is not None:
            self._rewriter.asked(data)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._side.connection_made(cast(asyncio.Transport, _Overheard(self._transport, self._asked)))

    def data_received(self, data: bytes) -> None:
        if self._rewriter is not None:
            data = self._rewriter.said(data)
        if data:
            self._side.data_received(data)

    def eof_received(self) -> bool:
        if self._rewriter is not None and (buffered := self._rewriter.release()):
            self._side.data_received(buffered)
        self._side.eof_received()
        return is_plain(self._transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._side.connection_lost(exc)

    def pause_writing(self) -> None:
        self._side.pause_writing()

    def resume_writing(self) -> None:
        self._side.resume_writing()
