"""Termination or refusal of TLS that is negotiated inside PostgreSQL's or MySQL's protocol, or with SMTP's STARTTLS.

This layer is the first to receive the data from the client's socket. To the server and to the rest of the proxy, the
connection looks as if the client had never requested TLS. See "SSL Session Encryption" in PostgreSQL's protocol
documentation, and "Connection Phase" in MySQL's. In SMTP, the command STARTTLS (RFC 3207) does reach the server, and
each side then gets TLS of its own.

The client's endpoint would own the socket without this layer.
"""

import asyncio
import contextlib
import re
import ssl
from collections.abc import Callable
from typing import Any, Final, Literal, cast

from raftchaos.common import limits
from raftchaos.proxy.protocols.smtp import GREETING as SMTP_GREETING
from raftchaos.proxy.tls.plain_login import PlainLogin

_POSTGRESQL_SSL_REQUEST: Final = b"\0\0\0\x08\x04\xd2\x16\x2f"
_POSTGRESQL_GSSENC_REQUEST: Final = b"\0\0\0\x08\x04\xd2\x16\x30"
_POSTGRESQL_REQUEST_BYTES: Final = 8
POSTGRESQL_ALPN: Final = "postgresql"
"""The protocol that a server must select if a PostgreSQL client starts TLS without an SSLRequest."""
_TLS_HANDSHAKE_RECORD: Final = b"\x16"

MYSQL_CLIENT_SSL: Final = 0x08
"""The CLIENT_SSL flag within the second byte of MySQL's capability flags."""
_MYSQL_HANDSHAKE_MARKER: Final = b"\0\0\x0a"
"""Bytes 2 to 4 of the initial handshake: the high byte of its length, sequence ID 0 and protocol version 10."""
_MYSQL_SERVER_FLAG_OFFSET: Final = 15
"""The distance in the initial handshake from the NUL that ends the server's version string to the byte with CLIENT_SSL.

The bytes in between hold the connection ID, eight bytes of salt, a filler and the first byte of the capability flags.
"""
_MYSQL_HEADER_BYTES: Final = 4
_MYSQL_SEQUENCE_ID_INDEX: Final = 3
MYSQL_CLIENT_FLAG_INDEX: Final = 5
"""The index of the byte with CLIENT_SSL in the client's SSLRequest and HandshakeResponse packets."""
_MAX_LOGIN_PACKET_BYTES: Final = 64 * 1024
_SMTP_READY: Final = re.compile(rb"^220[ \r][^\n]*\n", re.MULTILINE)
"""The last line of a reply with the code that only the greeting and the consent to STARTTLS have."""


class StartTlsSession:
    """The sans-I/O state of the TLS negotiation and encryption on one connection."""

    def __init__(
        self,
        context: ssl.SSLContext | None,
        add_protocol_note: Callable[[str, str], None],
        *,
        encrypts_upstream: bool = False,
        on_plain_connection: Callable[[], None] = lambda: None,
    ) -> None:
        """Create the session for a new connection.

        Args:
            context: The server context with which to terminate TLS, or None to refuse TLS.
            add_protocol_note: Reports how TLS was handled. It is called with the protocol's name and either `tls_ended`
                (the proxy terminates TLS) or `tls_refused`.
            encrypts_upstream: Whether `UpstreamStartTls` can repeat a MySQL client's SSLRequest to a server that
                offers TLS.
            on_plain_connection: Called if the client speaks first, and does not ask for TLS.
        """
        self._on_plain_connection = on_plain_connection
        self.plain_login: PlainLogin | None = None
        """The login that follows a refusal of TLS, if there was one."""
        self._encrypts_upstream = encrypts_upstream
        self.mysql_ssl_request = b""
        """The SSLRequest to repeat to the server, once a MySQL client has sent one."""
        self.has_started_smtp_tls = False
        """Whether an SMTP server has agreed to STARTTLS, so that it now expects a handshake."""
        self._has_smtp_greeting = False
        self._context = context
        self._add_protocol_note = add_protocol_note
        self._tls: ssl.SSLObject | None = None
        self._has_decrypted_data = False
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._requests_seen: set[bytes] = set()
        self._client_buffer = b""
        self._server_buffer = b""
        # Each handler consumes its buffer and returns the bytes to forward. Without a handler, data is unchanged.
        # The first message reveals the protocol: in PostgreSQL the client sends it, and otherwise the server does.
        self._client_handler: Callable[[], bytes] | None = self._handle_postgresql_request
        self._server_handler: Callable[[], bytes] | None = self._handle_mysql_handshake

    @property
    def is_in_handshake(self) -> bool:
        """Whether the client has started TLS, but has not sent any data through it yet."""
        return self._tls is not None and not self._has_decrypted_data

    def from_client(self, data: bytes) -> bytes:
        """Consume data from the client, and return the plaintext for the server.

        Afterward, `take_client_output` returns any reply to the client.

        Raises:
            ssl.SSLError: TLS has failed, or the login data is too large.
        """
        if self.plain_login is not None:
            self.plain_login.on_client_data()
        if self._tls is not None:
            self._incoming.write(data)
            data = self._read_plaintext(self._tls)
        if self._client_handler is None:
            return data
        self._client_buffer += data
        if len(self._client_buffer) > _MAX_LOGIN_PACKET_BYTES + limits.PROXY_BUFFER_BYTES:
            raise ssl.SSLError("the login data is too large")
        return self._client_handler()

    def from_server(self, data: bytes) -> bytes:
        """Consume plaintext from the server, and return the bytes for the client.

        Raises:
            ssl.SSLError: TLS has failed, or the login data is too large.
        """
        if self.plain_login is not None:
            self.plain_login.on_server_data(data)
        if self._server_handler is not None:
            self._server_buffer += data
            data = self._server_handler()
        if self._tls is None:
            return data
        if data:
            self._tls.write(data)
        return self.take_client_output()

    def take_client_output(self) -> bytes:
        """Remove and return the bytes that are waiting to be sent to the client."""
        return self._outgoing.read()

    def close_notify(self) -> bytes:
        """Return the TLS close_notify alert, which tells the client that the data was not truncated."""
        if self._tls is not None:
            with contextlib.suppress(ssl.SSLError):  # Do not wait for the client's own close_notify.
                self._tls.unwrap()
        return self.take_client_output()

    def _read_plaintext(self, tls: ssl.SSLObject) -> bytes:
        chunks = []
        with contextlib.suppress(ssl.SSLWantReadError, ssl.SSLZeroReturnError):
            while data := tls.read(limits.PROXY_BUFFER_BYTES):
                chunks.append(data)
                self._has_decrypted_data = True
        return b"".join(chunks)

    def _start_tls(self, protocol: str, context: ssl.SSLContext) -> bytes:
        """Treat the buffered and all further client data as TLS, and return any plaintext for the server."""
        self._add_protocol_note(protocol, "tls_ended")
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        data = self._client_buffer
        self._client_buffer = b""
        return self.from_client(data)

    def _refuse_tls(self, protocol: Literal["postgresql", "mysql"]) -> None:
        self._add_protocol_note(protocol, "tls_refused")
        self.plain_login = PlainLogin(protocol)

    def _pass_through(self) -> bytes:
        """Stop inspecting the client's data, and return what is buffered."""
        data = self._client_buffer
        self._client_buffer = b""
        self._client_handler = None
        return data

    # ---- PostgreSQL: the client requests encryption, and the server responds with S or N.

    def _handle_postgresql_request(self) -> bytes:
        """Respond to SSLRequest and GSSENCRequest, accept direct TLS, and forward any other first message unchanged."""
        if self._context is not None and self._client_buffer.startswith(_TLS_HANDSHAKE_RECORD):
            self._client_handler = self._server_handler = None
            return self._start_tls("postgresql", self._context)
        for _ in range(2):  # A client requests each of the two kinds of encryption at most once.
            request = self._client_buffer[:_POSTGRESQL_REQUEST_BYTES]
            if request not in (_POSTGRESQL_SSL_REQUEST, _POSTGRESQL_GSSENC_REQUEST) or request in self._requests_seen:
                break
            self._requests_seen.add(request)
            self._client_buffer = self._client_buffer[_POSTGRESQL_REQUEST_BYTES:]
            self._server_handler = None
            if request == _POSTGRESQL_SSL_REQUEST and self._context is not None:
                self._outgoing.write(b"S")
                self._client_handler = None
                return self._start_tls("postgresql", self._context)
            self._outgoing.write(b"N")
            if request == _POSTGRESQL_SSL_REQUEST:
                self._refuse_tls("postgresql")
        # Wait for more data if the buffer could be the start of either request. They differ only in their last byte.
        if _POSTGRESQL_SSL_REQUEST[:-1].startswith(self._client_buffer):
            return b""
        if self.plain_login is None:
            self._on_plain_connection()
        return self._pass_through()

    # ---- SMTP: the client sends STARTTLS, and the server agrees.

    def _handle_smtp_replies(self) -> bytes:
        """Forward complete lines, and start TLS after the one with which the server agrees to it."""
        lines, line_break, self._server_buffer = self._server_buffer.rpartition(b"\n")
        if len(self._server_buffer) > _MAX_LOGIN_PACKET_BYTES:
            raise ssl.SSLError("the reply is too large")
        data = lines + line_break
        if self._context is None or not _SMTP_READY.search(data):
            return data
        if not self._has_smtp_greeting:
            self._has_smtp_greeting = True
            return data
        self._outgoing.write(data)
        self._server_handler = None
        self.has_started_smtp_tls = True
        return self._start_tls("smtp", self._context)

    # ---- MySQL: the server offers TLS, and the client accepts with an SSLRequest.

    def _handle_mysql_handshake(self) -> bytes:
        """Rewrite the server's initial handshake to offer TLS (CLIENT_SSL) only if the proxy can terminate it.

        Any other first message is forwarded unchanged, and that of an SMTP server selects its handler.
        """
        data = self._server_buffer
        if self._context is not None and SMTP_GREETING.match(data):
            self._client_handler = None
            self._server_handler = self._handle_smtp_replies
            return self._handle_smtp_replies()
        is_handshake = _MYSQL_HANDSHAKE_MARKER.startswith(data[2:5])
        if is_handshake and len(data) < max(5, _MYSQL_HEADER_BYTES + int.from_bytes(data[:2], "little")):
            return b""
        self._server_buffer = b""
        self._server_handler = None
        flag_index = data.find(b"\0", 5) + _MYSQL_SERVER_FLAG_OFFSET
        if not is_handshake or not _MYSQL_SERVER_FLAG_OFFSET < flag_index < len(data):
            return data
        if self._context is not None:
            self._client_handler = self._handle_mysql_ssl_request
        elif data[flag_index] & MYSQL_CLIENT_SSL:
            self._refuse_tls("mysql")
        server_flags = data[flag_index]
        self._encrypts_upstream = self._encrypts_upstream and bool(server_flags & MYSQL_CLIENT_SSL)
        flags = server_flags & ~MYSQL_CLIENT_SSL if self._context is None else server_flags | MYSQL_CLIENT_SSL
        return data[:flag_index] + bytes([flags]) + data[flag_index + 1 :]

    def _handle_mysql_ssl_request(self) -> bytes:
        """Start TLS if the client's first packet is an SSLRequest, and forward any other packet unchanged."""
        data = self._client_buffer
        size = _MYSQL_HEADER_BYTES + int.from_bytes(data[:3], "little")
        if len(data) < max(MYSQL_CLIENT_FLAG_INDEX + 1, size):
            return b""
        if not data[MYSQL_CLIENT_FLAG_INDEX] & MYSQL_CLIENT_SSL or self._context is None:
            return self._pass_through()
        self._client_buffer = data[size:]
        if self._encrypts_upstream:
            self.mysql_ssl_request = data[:size]
            self._client_handler = self._clear_mysql_ssl_flag
        else:
            self._client_handler = self._renumber_client_packets
            self._server_handler = self._renumber_server_packets
        return self._start_tls("mysql", self._context)

    def _clear_mysql_ssl_flag(self) -> bytes:
        """Clear CLIENT_SSL in the HandshakeResponse, so that the proxy keeps parsing the connection."""
        if len(self._client_buffer) <= MYSQL_CLIENT_FLAG_INDEX:
            return b""
        data = bytearray(self._pass_through())
        data[MYSQL_CLIENT_FLAG_INDEX] &= ~MYSQL_CLIENT_SSL
        return bytes(data)

    def _renumber_client_packets(self) -> bytes:
        """Decrement the sequence IDs of the client's login packets, since the server never saw the SSLRequest.

        Also clear CLIENT_SSL in the HandshakeResponse, because the connection to the server does not use TLS.
        """
        output = b""
        while (packet := _first_mysql_packet(self._client_buffer)) is not None:
            self._client_buffer = self._client_buffer[len(packet) :]
            packet[_MYSQL_SEQUENCE_ID_INDEX] = (packet[_MYSQL_SEQUENCE_ID_INDEX] - 1) % 256
            is_handshake_response = packet[_MYSQL_SEQUENCE_ID_INDEX] == 1
            if is_handshake_response and len(packet) > MYSQL_CLIENT_FLAG_INDEX:
                packet[MYSQL_CLIENT_FLAG_INDEX] &= ~MYSQL_CLIENT_SSL
            output += packet
        return output

    def _renumber_server_packets(self) -> bytes:
        """Increment the sequence IDs of the server's packets until the login is complete."""
        output = b""
        while self._server_handler is not None and (packet := _first_mysql_packet(self._server_buffer)) is not None:
            self._server_buffer = self._server_buffer[len(packet) :]
            packet[_MYSQL_SEQUENCE_ID_INDEX] = (packet[_MYSQL_SEQUENCE_ID_INDEX] + 1) % 256
            output += packet
            packet_type = bytes(packet[_MYSQL_HEADER_BYTES : _MYSQL_HEADER_BYTES + 1])
            if packet_type in (b"\0", b"\xff"):  # An OK or ERR packet ends the login.
                output += self._server_buffer
                self._server_buffer = b""
                self._server_handler = None
                self._client_handler = self._pass_through
        return output


def _first_mysql_packet(data: bytes) -> bytearray | None:
    """Return the first MySQL packet in `data`, or None if it is incomplete.

    Raises:
        ssl.SSLError: The packet is too large to be part of a login.
    """
    size = _MYSQL_HEADER_BYTES + int.from_bytes(data[:3], "little")
    if size > _MAX_LOGIN_PACKET_BYTES:
        raise ssl.SSLError("the login data is too large")
    return bytearray(data[:size]) if len(data) >= size else None


class StartTlsProtocol(asyncio.Protocol):
    """The asyncio protocol of the client's socket, which passes plaintext on to the client's endpoint."""

    def __init__(
        self,
        endpoint: asyncio.Protocol,
        session: StartTlsSession,
        on_rejected: Callable[[], None],
        on_tls_missed: Callable[[], None],
    ) -> None:
        """Create the protocol.

        Args:
            on_rejected: Called if the client gives up after it has started TLS.
            on_tls_missed: Called once if the connection ends because TLS was refused.
        """
        self._on_rejected = on_rejected
        self._on_tls_missed = on_tls_missed
        self._endpoint = endpoint
        self._session = session

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._plaintext_transport = _PlaintextTransport(self._transport, self._session)
        self._endpoint.connection_made(cast(asyncio.Transport, self._plaintext_transport))

    def data_received(self, data: bytes) -> None:
        try:
            data = self._session.from_client(data)
        except ssl.SSLError:
            self._report_rejection()
            self._plaintext_transport.close()
            return
        if reply := self._session.take_client_output():
            self._transport.write(reply)
        if data:
            self._endpoint.data_received(data)

    def eof_received(self) -> bool | None:
        self._report_rejection()
        self._end_plain_login(has_client_left=True)
        return self._endpoint.eof_received()

    def _report_rejection(self) -> None:
        if self._session.is_in_handshake:
            self._on_rejected()

    def _end_plain_login(self, *, has_client_left: bool) -> None:
        login = self._session.plain_login
        self._session.plain_login = None
        if login is not None and login.has_needed_tls(has_client_left=has_client_left):
            self._on_tls_missed()

    def connection_lost(self, exc: Exception | None) -> None:
        self._end_plain_login(has_client_left=exc is not None)
        self._endpoint.connection_lost(exc)

    def pause_writing(self) -> None:
        self._endpoint.pause_writing()

    def resume_writing(self) -> None:
        self._endpoint.resume_writing()


class _PlaintextTransport:
    """The transport through which the client's endpoint writes plaintext."""

    def __init__(self, transport: asyncio.Transport, session: StartTlsSession) -> None:
        self._transport = transport
        self._session = session

    def write(self, data: bytes) -> None:
        """Send data to the client, encrypted if TLS has started."""
        try:
            self._transport.write(self._session.from_server(data))
        except ssl.SSLError:  # For example, the server sent data before the TLS handshake was complete.
            self._transport.abort()

    def close(self) -> None:
        """Send close_notify, and close the socket once its buffer is flushed."""
        if not self._transport.is_closing():
            self._transport.write(self._session.close_notify())
        self._transport.close()

    def can_write_eof(self) -> bool:
        """Return False, because this transport does not support half-closing TLS."""
        return False

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return information about the transport.

        The additional key `rewritten` is always true. It tells the proxy that this layer changes the socket's bytes, so
        the proxy must not use the socket directly. The key `starttls_session` gives the `StartTlsSession`.
        """
        if name == "starttls_session":
            return self._session
        return True if name == "rewritten" else self._transport.get_extra_info(name, default)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)
