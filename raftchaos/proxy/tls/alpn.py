"""Negotiation of the HTTP version with an upstream server over TLS, by ALPN (RFC 7301).

The proxy offers the server the HTTP version that the client speaks. If the client speaks HTTP/1.1 but the server
accepts only HTTP/2, an `Http2Bridge` translates between the two versions.

For a client that speaks HTTP/1.1, HTTP/2 is offered only after the server has declined HTTP/1.1. Servers prefer HTTP/2,
so offering both would send all traffic through the translation, and would break WebSockets.
"""

import asyncio
import ssl
from collections.abc import Awaitable, Callable
from typing import Final, cast

from raftchaos.proxy.tls.upstream import UpstreamTls
lazy from raftchaos.proxy.protocols.http2.bridge import Http2Bridge

TlsConnector = Callable[[Callable[[], asyncio.Protocol], ssl.SSLContext], Awaitable[None]]
"""A function that opens a TLS connection to the server, given an asyncio protocol factory and an SSL context."""

_HTTP1: Final = "http/1.1"


async def connect_with_alpn(
    connect: TlsConnector, tls: UpstreamTls, protocol: str, make_endpoint: Callable[[], asyncio.Protocol]
) -> None:
    """Open a TLS connection to the upstream server for a client whose HTTP version has the ALPN name `protocol`.

    For an HTTP/1.1 client, the first attempt offers only HTTP/1.1, because a server that supports both versions would
    prefer HTTP/2. If the server declines, a second attempt offers both versions. `tls.declined_http1` records the
    refusal, so that later connections skip the first attempt.

    `make_endpoint` creates the *endpoint*, the asyncio protocol that receives the connection. Errors from `connect`
    and `UpstreamTls.context` propagate, except for the server's refusal of the first attempt.
    """
    if protocol != _HTTP1:
        await connect(make_endpoint, tls.context(protocol))
        return
    if not tls.declined_http1:
        first_attempt = _AlpnDispatcher(make_endpoint, require_alpn=True)
        try:
            await connect(lambda: first_attempt, tls.context(_HTTP1))
        except ssl.SSLError as error:
            if "application protocol" not in str(error).lower():
                raise
        if first_attempt.is_accepted:
            return
        tls.declined_http1 = True
    await connect(lambda: _AlpnDispatcher(make_endpoint, require_alpn=False), tls.context(f"{_HTTP1} h2"))


class _AlpnDispatcher(asyncio.Protocol):
    """A temporary asyncio protocol that hands the connection to the endpoint once the TLS handshake is complete.

    If the server selected HTTP/2, an `Http2Bridge` is placed in between. If the server selected no HTTP version and
    `require_alpn` is true, the connection is aborted and `is_accepted` stays false.
    """

    def __init__(self, make_endpoint: Callable[[], asyncio.Protocol], *, require_alpn: bool) -> None:
        self._make_endpoint = make_endpoint
        self._require_alpn = require_alpn
        self.is_accepted = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        selected_version = transport.get_extra_info("ssl_object").selected_alpn_protocol()
        if selected_version is None and self._require_alpn:
            cast(asyncio.Transport, transport).abort()
            return
        self.is_accepted = True
        protocol = self._make_endpoint()
        if selected_version == "h2":
            # The bridge is imported lazily, because few servers need it.
            protocol = Http2Bridge(protocol, cast(asyncio.Transport, transport))
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
