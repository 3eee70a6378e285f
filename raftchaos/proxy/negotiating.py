"""Which version of HTTP is spoken with a service behind TLS: that of the client, if the service agrees (ALPN)."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable
from typing import Final, cast

from raftchaos.identity.tls_services import ServiceTls

Connect = Callable[[Callable[[], asyncio.Protocol], ssl.SSLContext], Awaitable[None]]

_HTTP1: Final = "http/1.1"


async def over_tls(connect: Connect, tls: ServiceTls, protocol: str, side: Callable[[], asyncio.Protocol]) -> None:
    """Connect a side whose client speaks this protocol. Raises what `connect` and `ServiceTls.context` do.

    A service would choose HTTP/2 if it could, so that is offered only to one that has declined HTTP/1.1.
    """
    if protocol != _HTTP1:
        await connect(side, tls.context(protocol))
        return
    if not tls.declined:
        first = _Choice(side, demands=True)
        try:
            await connect(lambda: first, tls.context(_HTTP1))
        except ssl.SSLError as error:
            if "application protocol" not in str(error).lower():
                raise
        if first.agreed:
            return
        tls.declined = True
    await connect(lambda: _Choice(side, demands=False), tls.context(f"{_HTTP1} h2"))


class _Choice(asyncio.Protocol):
    """Hands a connection on as its handshake says. One that `demands` a protocol closes it if there is none."""

    def __init__(self, side: Callable[[], asyncio.Protocol], *, demands: bool) -> None:
        self._side = side
        self._demands = demands
        self.agreed = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        chosen = transport.get_extra_info("ssl_object").selected_alpn_protocol()
        if chosen is None and self._demands:
            cast(asyncio.Transport, transport).abort()
            return
        self.agreed = True
        protocol = self._side()
        if chosen == "h2":
            from raftchaos.proxy.gateway import Gateway  # few services need it

            protocol = Gateway(protocol, cast(asyncio.Transport, transport))
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
