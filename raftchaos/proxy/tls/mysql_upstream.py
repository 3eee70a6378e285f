"""TLS from the proxy to a MySQL server, on behalf of a client whose own TLS the proxy terminates.

A client that uses TLS sends its password in clear text for a first login with `caching_sha2_password`, and a server
accepts that only over TLS. The server may also require TLS. So the client's SSLRequest is repeated to the server.

The server's *endpoint* is the asyncio protocol that would own the socket without this layer.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import Callable
from typing import Any, Final, cast

from raftchaos.common import limits
from raftchaos.proxy.tls.starttls import MYSQL_CLIENT_FLAG_INDEX, MYSQL_CLIENT_SSL, StartTlsSession
from raftchaos.proxy.tls.upstream import unverified_client_context

_CONTEXT: Final = unverified_client_context()


class MySqlUpstreamTls(asyncio.Protocol):
    """The asyncio protocol of the server's socket, which exchanges plaintext with the server's endpoint."""

    def __init__(self, endpoint: asyncio.Protocol, client_session: StartTlsSession) -> None:
        self._endpoint = endpoint
        self._client_session = client_session
        self._tls: ssl.SSLObject | None = None
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        # The client's HandshakeResponse waits here during the TLS handshake. It is None once it has been sent.
        self._login: bytearray | None = bytearray()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._endpoint.connection_made(cast(asyncio.Transport, _PlaintextTransport(self._transport, self._write)))

    def data_received(self, data: bytes) -> None:
        if self._tls is not None:
            self._incoming.write(data)
            data = self._advance(self._tls)
        if data:
            self._endpoint.data_received(data)

    def eof_received(self) -> bool | None:
        return self._endpoint.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        self._endpoint.connection_lost(exc)

    def pause_writing(self) -> None:
        self._endpoint.pause_writing()

    def resume_writing(self) -> None:
        self._endpoint.resume_writing()

    def _write(self, data: bytes) -> None:
        """Send data to the server, encrypted if the client uses TLS."""
        if not self._client_session.mysql_ssl_request:
            self._transport.write(data)
            return
        if self._tls is None:
            self._transport.write(self._client_session.mysql_ssl_request)
            self._tls = _CONTEXT.wrap_bio(self._incoming, self._outgoing)
        if self._login is None:
            with contextlib.suppress(ssl.SSLError):  # The server has ended TLS, so the socket is about to close.
                self._tls.write(data)
            self._transport.write(self._outgoing.read())
        elif len(self._login) > limits.PROXY_BUFFER_BYTES:
            self._transport.abort()
        else:
            self._login += data
            self._advance(self._tls)  # Nothing has been received since the last call, so there is no plaintext.

    def _advance(self, tls: ssl.SSLObject) -> bytes:
        """Continue the handshake, send the login once that is possible, and return the server's plaintext."""
        chunks = []
        try:
            with contextlib.suppress(ssl.SSLWantReadError, ssl.SSLZeroReturnError):
                tls.do_handshake()
                if self._login is not None and len(self._login) > MYSQL_CLIENT_FLAG_INDEX:
                    self._login[MYSQL_CLIENT_FLAG_INDEX] |= MYSQL_CLIENT_SSL
                    tls.write(self._login)
                    self._login = None
                while chunk := tls.read(limits.PROXY_BUFFER_BYTES):
                    chunks.append(chunk)
        except ssl.SSLError:
            self._transport.abort()
            return b""
        self._transport.write(self._outgoing.read())
        return b"".join(chunks)


class _PlaintextTransport:
    """The transport through which the server's endpoint writes plaintext."""

    def __init__(self, transport: asyncio.Transport, write: Callable[[bytes], None]) -> None:
        self._transport = transport
        self.write = write

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return information about the transport. The key `rewritten` keeps the proxy from using the socket."""
        return True if name == "rewritten" else self._transport.get_extra_info(name, default)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)
