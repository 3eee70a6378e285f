"""Notices that the clients of PostgreSQL or MySQL cannot log in without the TLS that a proxy has refused them.

Either end may insist on TLS. A client then hangs up, and a server rejects the login. No request for TLS shows that in
advance, since a client that merely prefers it sends the same one.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final, Literal

_MAX_LOGIN_BYTES: Final = 64 * 1024
_FALLBACK_SECONDS: Final = 1.0
"""The time that a client gets to connect again without TLS. That is how pgx, the driver for Go, merely prefers it."""

_POSTGRESQL_HEADER_BYTES: Final = 5
_POSTGRESQL_AUTHENTICATION_OK: Final = b"R\0\0\0\x08\0\0\0\0"
_POSTGRESQL_ERROR: Final = b"E"
_POSTGRESQL_NO_RULE_FOR_CLIENT: Final = b"\0C28000\0"
"""The field of an error with which a server rejects a connection that only a `hostssl` line of pg_hba.conf allows."""

_MYSQL_HEADER_BYTES: Final = 4
_MYSQL_OK: Final = b"\0"
_MYSQL_ERROR: Final = b"\xff"
_MYSQL_ERRORS_WITHOUT_TLS: Final = (1045, 3159)
"""The errors for an account with REQUIRE SSL, and for a server with `require_secure_transport`."""


class PlainLogin:
    """The sans-I/O observer of one login, from the moment at which its client has learned that there is no TLS."""

    def __init__(self, protocol: Literal["postgresql", "mysql"]) -> None:
        self._read_message = self._read_postgresql_message if protocol == "postgresql" else self._read_mysql_packet
        self._buffer = b""
        self._is_over = False
        self._is_clients_turn = True
        self._was_rejected = False

    def on_client_data(self) -> None:
        """Note that the client has sent something, and now waits for the server."""
        self._is_clients_turn = False

    def on_server_data(self, data: bytes) -> None:
        """Read the server's replies until it has accepted or rejected the login."""
        if self._is_over:
            return
        self._is_clients_turn = True
        self._buffer += data
        while not self._is_over and (size := self._read_message()):
            self._buffer = self._buffer[size:]
        if self._is_over or len(self._buffer) > _MAX_LOGIN_BYTES:
            self._is_over = True
            self._buffer = b""

    def has_needed_tls(self, *, has_client_left: bool) -> bool:
        """Return whether the connection has ended for lack of TLS. A client that tires of waiting does not count."""
        return self._was_rejected or (has_client_left and self._is_clients_turn and not self._is_over)

    def _read_postgresql_message(self) -> int:
        """Interpret the first message in the buffer, and return its size, or 0 if it is incomplete."""
        size = max(_POSTGRESQL_HEADER_BYTES, 1 + int.from_bytes(self._buffer[1:_POSTGRESQL_HEADER_BYTES]))
        if len(self._buffer) < size:
            return 0
        message = self._buffer[:size]
        is_error = message.startswith(_POSTGRESQL_ERROR)
        self._is_over = is_error or message == _POSTGRESQL_AUTHENTICATION_OK
        self._was_rejected = is_error and _POSTGRESQL_NO_RULE_FOR_CLIENT in message
        return size

    def _read_mysql_packet(self) -> int:
        """Interpret the first packet in the buffer, and return its size, or 0 if it is incomplete."""
        size = _MYSQL_HEADER_BYTES + int.from_bytes(self._buffer[:3], "little")
        if len(self._buffer) < size:
            return 0
        payload = self._buffer[_MYSQL_HEADER_BYTES:size]
        is_error = payload.startswith(_MYSQL_ERROR)
        self._is_over = is_error or payload.startswith(_MYSQL_OK)
        self._was_rejected = is_error and int.from_bytes(payload[1:3], "little") in _MYSQL_ERRORS_WITHOUT_TLS
        return size


class TlsRequirementGuard:
    """Reports that the clients of one proxy need TLS, unless each failed login is soon followed by a fallback."""

    def __init__(self, on_tls_required: Callable[[], None]) -> None:
        self._on_tls_required = on_tls_required
        self._awaited_fallbacks: deque[asyncio.TimerHandle] = deque()

    def on_login_failed(self) -> None:
        """Note that a connection has ended for lack of TLS."""
        self._awaited_fallbacks.append(asyncio.get_running_loop().call_later(_FALLBACK_SECONDS, self._report))

    def on_plain_connection(self) -> None:
        """Note that a client has begun a login without asking for TLS."""
        if self._awaited_fallbacks:
            self._awaited_fallbacks.popleft().cancel()

    def close(self) -> None:
        """Stop waiting for fallbacks."""
        while self._awaited_fallbacks:
            self._awaited_fallbacks.pop().cancel()

    def _report(self) -> None:
        self.close()
        self._on_tls_required()
