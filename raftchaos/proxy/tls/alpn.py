"""Negotiation of the HTTP version with an upstream server over TLS, by ALPN (RFC 7301).

The proxy offers the version that its client speaks. If the server declines HTTP/1.1 and selects HTTP/2, the connection
goes through an `Http2Bridge`.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable
from typing import Final, cast

from raftchaos.identity.tls_upstream import UpstreamTls

TlsConnector = Callable[[Callable[[], asyncio.Protocol], ssl.SSLContext], Awaitable[None]]

_HTTP1: Final = "http/1.1"


async def connect_with_alpn(
    connect: TlsConnector, tls: UpstreamTls, protocol: str, make_endpoint: Callable[[], asyncio.Protocol]
) -> None:
    """Open a TLS connection to the upstream server for a client that speaks `protocol`.

    If both versions were offered, a server that supports both would select HTTP/2. For an HTTP/1.1 client, HTTP/2 is
    therefore offered only after the server has declined HTTP/1.1.

    `make_endpoint` creates the *endpoint*, the asyncio protocol that receives the connection. Errors of `connect` and
    `UpstreamTls.context` propagate.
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
    """A temporary asyncio protocol that hands the connection to the endpoint, through a bridge if ALPN chose h2.

    With `require_alpn`, it aborts the connection if the server selected no protocol.
    """

    def __init__(self, make_endpoint: Callable[[], asyncio.Protocol], *, require_alpn: bool) -> None:
        self._make_endpoint = make_endpoint
        self._require_alpn = require_alpn
        self.is_accepted = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        selected_protocol = transport.get_extra_info("ssl_object").selected_alpn_protocol()
        if selected_protocol is None and self._require_alpn:
            cast(asyncio.Transport, transport).abort()
            return
        self.is_accepted = True
        protocol = self._make_endpoint()
        if selected_protocol == "h2":
            # The bridge is imported lazily, because few servers need it.
            from raftchaos.proxy.protocols.http2.bridge import Http2Bridge

            protocol = Http2Bridge(protocol, cast(asyncio.Transport, transport))
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
