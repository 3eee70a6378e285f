"""The write audit's minimal PostgreSQL client.

A *write audit* writes numbered records and reads them back after the faults, to detect lost or duplicated writes. The
records of all audits are rows of the table `raftchaos_ledger`, which is created if it is missing. The column `book`
holds the ID of the audit.

The client runs in a sandboxed process that cannot open sockets itself and receives them from a helper process. A
regular driver opens its own sockets, so this module implements the necessary part of the protocol instead:
https://www.postgresql.org/docs/current/protocol-flow.html
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
from typing import Final

from scramp import ScramClient, ScramException

from raftchaos import limits
from raftchaos.model.load_parameters import LoadParameters
from raftchaos.probes.base import ProbeAccess
from raftchaos.probes.write_audit.store import (
    RECORD_TTL_SECONDS,
    PooledStore,
    StoreConnection,
    StoreResponseError,
    parse_record_number,
)

_DEFAULT_PORT: Final = 5432
_SSL_REQUEST: Final = b"\0\0\0\x08\x04\xd2\x16\x2f"
_PROTOCOL_VERSION_3: Final = b"\0\3\0\0"
_MAX_ERROR_BYTES: Final = 4096
_FIRST_COLUMN_OFFSET: Final = 6  # A DataRow begins with its number of columns and the length of the first one.
# The codes of the server's authentication requests.
_AUTH_OK = 0
_AUTH_CLEARTEXT = 3
_AUTH_MD5 = 5
_AUTH_SASL = 10
_AUTH_SASL_CONTINUE = 11
_AUTH_SASL_FINAL = 12
_SCRAM_MECHANISM: Final = "SCRAM-SHA-256"
_SCRAM_USER: Final = "raftchaos"  # PostgreSQL ignores this name and uses the one in the startup message.
_MAX_SCRAM_ITERATIONS: Final = 100_000
"""The limit on a server's iteration count, because key derivation blocks the event loop. Servers default to 4,096."""
_PREPARE_TABLE_SQL: Final = f"""DO $$ BEGIN
IF to_regclass('raftchaos_ledger') IS NULL THEN
    PERFORM pg_advisory_xact_lock(hashtext('raftchaos_ledger'));
    CREATE TABLE IF NOT EXISTS raftchaos_ledger (
        position bigserial PRIMARY KEY, book text NOT NULL, number int NOT NULL, at timestamptz DEFAULT now());
END IF;
DELETE FROM raftchaos_ledger WHERE book IN (
    SELECT book FROM raftchaos_ledger GROUP BY book HAVING max(at) < now() - interval '{RECORD_TTL_SECONDS} seconds');
END $$"""
"""Creates the table if it is missing, and deletes the rows of audits that have not written for `RECORD_TTL_SECONDS`."""


class PostgreSqlStore(PooledStore):
    """A PostgreSQL database. Each write is a separate transaction."""

    def __init__(self, url: str, load: LoadParameters, audit_id: str, access: ProbeAccess) -> None:
        super().__init__(url, load, audit_id, access)
        self._is_table_prepared = False
        self._prepare_lock = asyncio.Lock()

    async def write(self, number: int) -> int:
        """Insert one record, after preparing the table on first use. Return 0, because there is no HTTP status."""
        async with self.pooled_connection() as connection:
            async with self._prepare_lock:
                if not self._is_table_prepared:
                    await _query(connection, _PREPARE_TABLE_SQL)
                    self._is_table_prepared = True
            await _query(
                connection, f"INSERT INTO raftchaos_ledger (book, number) VALUES ('{self.audit_id}', {number})"
            )
        return 0

    async def read(self, last_number: int) -> list[int]:
        async with self.pooled_connection() as connection:
            sql = f"SELECT number FROM raftchaos_ledger WHERE book = '{self.audit_id}' AND number <= {last_number}"
            return await _query(connection, f"{sql} ORDER BY position")

    async def open_ready_connection(self, cleanup: contextlib.ExitStack) -> StoreConnection:
        host = self.url_parts.host
        connection = await self.connect(host, self.url_parts.port or _DEFAULT_PORT, cleanup)
        if self.url_parts.query not in ("", "sslmode=disable"):
            connection.writer.write(_SSL_REQUEST)
            if await connection.read_exactly(1) != b"S":
                raise StoreResponseError("the server refuses TLS")
            await connection.writer.start_tls(await self.tls_context(), server_hostname=host)
        user = self.url_parts.user or "postgres"
        startup_parameters = _encode_strings(
            "user", user, "database", self.url_parts.name, "application_name", "raftchaos", ""
        )
        _send_message(connection, b"", _PROTOCOL_VERSION_3 + startup_parameters)
        await self._log_in(connection)
        await _read_until_ready(connection)
        return connection

    async def _log_in(self, connection: StoreConnection) -> None:
        password = self.url_parts.password.encode()
        auth_code, data = await _read_auth_request(connection)
        if auth_code == _AUTH_CLEARTEXT:
            _send_message(connection, b"p", _encode_strings(self.url_parts.password))
        elif auth_code == _AUTH_MD5:
            password_hash = (
                hashlib.md5(password + self.url_parts.user.encode(), usedforsecurity=False).hexdigest().encode()
            )
            _send_message(
                connection,
                b"p",
                b"md5%s\0" % hashlib.md5(password_hash + data, usedforsecurity=False).hexdigest().encode(),
            )
        elif auth_code == _AUTH_SASL and _SCRAM_MECHANISM.encode() in data.split(b"\0"):
            await _authenticate_with_scram(connection, self.url_parts.password)
        elif auth_code != _AUTH_OK:
            raise StoreResponseError("the server requires an authentication method other than a password")


async def _authenticate_with_scram(connection: StoreConnection, password: str) -> None:
    """Log in with SCRAM-SHA-256 (RFC 5802 and RFC 7677), without channel binding.

    Raises:
        StoreResponseError: The server rejects the password, sends an invalid challenge, or cannot prove that it knows
            the password.
    """
    try:
        client = ScramClient([_SCRAM_MECHANISM], _SCRAM_USER, password)
    except ScramException:
        # PostgreSQL allows passwords that SASLprep normalization rejects. The server and libpq use the bytes of such a
        # password unchanged. Do the same by creating the client with a dummy password and then replacing it.
        client = ScramClient([_SCRAM_MECHANISM], _SCRAM_USER, "replaced below")
        client.password = password.encode()
    client_first = client.get_client_first().encode()
    _send_message(connection, b"p", _SCRAM_MECHANISM.encode() + b"\0" + len(client_first).to_bytes(4) + client_first)

    try:
        client.set_server_first(await _read_scram_message(connection, _AUTH_SASL_CONTINUE))
    except ScramException as error:
        raise StoreResponseError(f"the server's SCRAM challenge is not valid: {error}") from error
    if int(client.iterations) > _MAX_SCRAM_ITERATIONS:
        raise StoreResponseError(
            f"the server's SCRAM challenge is not valid: it requires more than {_MAX_SCRAM_ITERATIONS} iterations"
        )
    _send_message(connection, b"p", client.get_client_final().encode())

    try:
        client.set_server_final(await _read_scram_message(connection, _AUTH_SASL_FINAL))
    except ScramException as error:
        raise StoreResponseError("the server could not prove that it knows the password") from error


async def _read_scram_message(connection: StoreConnection, expected_code: int) -> str:
    """Return the server's next SCRAM message. Raise ScramException if the server skips this step of the exchange."""
    code, payload = await _read_auth_request(connection)
    if code != expected_code:
        raise ScramException(f"expected the authentication code {expected_code}, got {code}")
    return payload.decode(errors="replace")


def _encode_strings(*texts: str) -> bytes:
    """Encode NUL-terminated strings. Raises ValueError if a text contains NUL, which would begin another field."""
    if any("\0" in text for text in texts):
        raise ValueError("a text for PostgreSQL must not contain a NUL character")
    return b"".join(text.encode() + b"\0" for text in texts)


def _send_message(connection: StoreConnection, message_type: bytes, body: bytes) -> None:
    connection.writer.write(message_type + (4 + len(body)).to_bytes(4) + body)


async def _read_message(connection: StoreConnection) -> tuple[bytes, bytes]:
    """Return the type and the body of the next message. Raise StoreResponseError if it is an ErrorResponse."""
    header = await connection.read_exactly(5)
    body = await connection.read_exactly(int.from_bytes(header[1:]) - 4)
    if header[:1] == b"E":
        fields = {field[:1]: field[1:].decode(errors="replace") for field in body[:_MAX_ERROR_BYTES].split(b"\0")}
        raise StoreResponseError(f"{fields.get(b'C', '')} {fields.get(b'M', '')}")
    return header[:1], body


async def _read_auth_request(connection: StoreConnection) -> tuple[int, bytes]:
    """Return the code and the payload of the server's next authentication request."""
    message_type, body = await _read_message(connection)
    if message_type != b"R":
        raise StoreResponseError("the server does not speak the PostgreSQL protocol")
    return int.from_bytes(body[:4]), body[4:]


async def _query(connection: StoreConnection, sql: str) -> list[int]:
    _send_message(connection, b"Q", _encode_strings(sql))
    return await _read_until_ready(connection)


async def _read_until_ready(connection: StoreConnection) -> list[int]:
    """Read messages until the server is ready for a query, and return the record number in each row."""
    record_numbers: list[int] = []
    while len(record_numbers) <= 2 * limits.MAX_AUDITED_WRITES:
        message_type, body = await _read_message(connection)
        if message_type == b"Z":  # ReadyForQuery
            return record_numbers
        if message_type == b"D":  # DataRow
            record_numbers.append(parse_record_number(body[_FIRST_COLUMN_OFFSET:]))
    raise StoreResponseError(f"the response has more than {2 * limits.MAX_AUDITED_WRITES} rows")
