"""TLS from the proxy to a MySQL or SMTP server, on behalf of a client whose own TLS the proxy terminates.

A MySQL client that uses TLS sends its password in clear text for a first login with `caching_sha2_password`, and a
server accepts that only over TLS. The server may also require TLS. So the client's SSLRequest is repeated to the
server. An SMTP server has already received the client's STARTTLS.

The server's endpoint would own the socket without this layer.
"""

import asyncio
import contextlib
import ipaddress
import logging
import ssl
from collections.abc import Callable
from typing import Any, Final, cast

from raftchaos.common import limits
from raftchaos.common.network.address import is_ip_address, is_loopback
from raftchaos.common.network.client_tls import unverified_context
from raftchaos.proxy.tls.starttls import MYSQL_CLIENT_FLAG_INDEX, MYSQL_CLIENT_SSL, StartTlsSession
from raftchaos.proxy.tls.upstream import UpstreamTls

_CONTEXT: Final = unverified_context()  # Like a database client that merely prefers TLS.

log = logging.getLogger(__name__)


class UpstreamStartTls(asyncio.Protocol):
    """The asyncio protocol of the server's socket, which exchanges plaintext with the server's endpoint."""

    def __init__(
        self, endpoint: asyncio.Protocol, client_session: StartTlsSession, host: str, trust: UpstreamTls
    ) -> None:
        """Create the protocol. A remote SMTP server must have a certificate for `host` that `trust` accepts."""
        self._host = host
        self._trust = trust
        self._endpoint = endpoint
        self._client_session = client_session
        self._tls: ssl.SSLObject | None = None
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        # The client's first message waits here during the TLS handshake. It is None once it has been sent.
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
        if not (self._client_session.mysql_ssl_request or self._client_session.has_started_smtp_tls):
            self._transport.write(data)
            return
        if self._tls is None:
            self._transport.write(self._client_session.mysql_ssl_request)
            self._tls = self._wrap()
        if self._login is None:
            with contextlib.suppress(ssl.SSLError):  # The server has ended TLS, so the socket is about to close.
                self._tls.write(data)
            self._transport.write(self._outgoing.read())
        elif len(self._login) > limits.PROXY_BUFFER_BYTES:
            self._transport.abort()
        else:
            self._login += data
            self._advance(self._tls)  # Nothing has been received since the last call, so there is no plaintext.

    def _wrap(self) -> ssl.SSLObject:
        if self._client_session.has_started_smtp_tls and not _is_nearby(self._host):
            return self._trust.context("").wrap_bio(self._incoming, self._outgoing, server_hostname=self._host)
        return _CONTEXT.wrap_bio(self._incoming, self._outgoing)

    def _advance(self, tls: ssl.SSLObject) -> bytes:
        """Continue the handshake, send the login once that is possible, and return the server's plaintext."""
        chunks = []
        try:
            with contextlib.suppress(ssl.SSLWantReadError, ssl.SSLZeroReturnError):
                tls.do_handshake()
                if self._login is not None and len(self._login) > MYSQL_CLIENT_FLAG_INDEX:
                    if self._client_session.mysql_ssl_request:
                        self._login[MYSQL_CLIENT_FLAG_INDEX] |= MYSQL_CLIENT_SSL
                    tls.write(self._login)
                    self._login = None
                while chunk := tls.read(limits.PROXY_BUFFER_BYTES):
                    chunks.append(chunk)
        except ssl.SSLError as error:
            log.warning("TLS to %s has failed: %s", self._host, error)
            self._transport.abort()
            return b""
        self._transport.write(self._outgoing.read())
        return b"".join(chunks)


def _is_nearby(host: str) -> bool:
    """Return whether a host is this machine or a private address, such as a container's. "" is a Unix socket."""
    return not host or is_loopback(host) or (is_ip_address(host) and ipaddress.ip_address(host).is_private)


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
