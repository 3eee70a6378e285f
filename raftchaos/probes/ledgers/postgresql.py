"""The write audit's minimal PostgreSQL client.

The records of all audits are rows of the table `raftchaos_ledger`, which is created if it is missing. The load process
cannot open sockets itself, as a driver would, so this module implements the necessary part of the protocol:
https://www.postgresql.org/docs/current/protocol-flow.html
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
from typing import Final

from scramp import ScramClient, ScramException

from raftchaos import limits
from raftchaos.model.load import LoadParameters
from raftchaos.probes.asking import Means
from raftchaos.probes.ledgers.store import KEPT, Line, Refusal, Spoken, number_in

_PORT: Final = 5432
_TLS: Final = b"\0\0\0\x08\x04\xd2\x16\x2f"
_PROTOCOL_VERSION_3: Final = b"\0\3\0\0"
_MAX_ERROR_BYTES: Final = 4096
_FIRST_COLUMN_OFFSET: Final = 6  # A DataRow begins with its number of columns and the length of the first one.
# The codes of the server's authentication requests.
_OK = 0
_CLEAR = 3
_MD5 = 5
_SASL = 10
_SASL_MORE = 11
_SASL_END = 12
_SCRAM_MECHANISM: Final = "SCRAM-SHA-256"
_SCRAM_USER: Final = "raftchaos"  # PostgreSQL ignores it in favor of the user in the startup message.
_MAX_SCRAM_ITERATIONS: Final = 100_000  # Key derivation blocks the event loop. Servers ask for 4,096 by default.
_PREPARE: Final = f"""DO $$ BEGIN
IF to_regclass('raftchaos_ledger') IS NULL THEN
    PERFORM pg_advisory_xact_lock(hashtext('raftchaos_ledger'));
    CREATE TABLE IF NOT EXISTS raftchaos_ledger (
        position bigserial PRIMARY KEY, book text NOT NULL, number int NOT NULL, at timestamptz DEFAULT now());
END IF;
DELETE FROM raftchaos_ledger WHERE book IN (
    SELECT book FROM raftchaos_ledger GROUP BY book HAVING max(at) < now() - interval '{KEPT} seconds');
END $$"""


class PostgreSql(Spoken):
    """A PostgreSQL database. Each write is a separate transaction."""

    def __init__(self, url: str, load: LoadParameters, audit_id: str, access: Means) -> None:
        super().__init__(url, load, audit_id, access)
        self._prepared = False
        self._preparing = asyncio.Lock()

    async def write(self, number: int) -> int:
        async with self.kept() as connection:
            async with self._preparing:
                if not self._prepared:
                    await _query(connection, _PREPARE)
                    self._prepared = True
            await _query(connection, f"INSERT INTO raftchaos_ledger (book, number) VALUES ('{self.book}', {number})")
        return 0

    async def read(self, last_number: int) -> list[int]:
        async with self.kept() as connection:
            sql = f"SELECT number FROM raftchaos_ledger WHERE book = '{self.book}' AND number <= {last_number}"
            return await _query(connection, f"{sql} ORDER BY position")

    async def begin(self, cleanup: contextlib.ExitStack) -> Line:
        host = self.parts.hostname or ""
        connection = await self.connect(host, self.parts.port or _PORT, cleanup)
        if self.parts.query not in ("", "sslmode=disable"):
            connection.writer.write(_TLS)
            if await connection.take(1) != b"S":
                raise Refusal("it refuses TLS")
            await connection.writer.start_tls(await self.trust(), server_hostname=host)
        startup_parameters = f"user\0{self.user or 'postgres'}\0database\0{self.path}\0application_name\0raftchaos\0\0"
        _send(connection, b"", _PROTOCOL_VERSION_3 + startup_parameters.encode())
        await self._log_in(connection)
        await _rows(connection)
        return connection

    async def _log_in(self, connection: Line) -> None:
        password = self.password.encode()
        auth_code, data = await _asked(connection)
        if auth_code == _CLEAR:
            _send(connection, b"p", password + b"\0")
        elif auth_code == _MD5:
            password_hash = hashlib.md5(password + self.user.encode(), usedforsecurity=False).hexdigest().encode()
            _send(
                connection,
                b"p",
                b"md5%s\0" % hashlib.md5(password_hash + data, usedforsecurity=False).hexdigest().encode(),
            )
        elif auth_code == _SASL and _SCRAM_MECHANISM.encode() in data.split(b"\0"):
            await _authenticate_with_scram(connection, self.password)
        elif auth_code != _OK:
            raise Refusal("it requires an authentication method other than a password")


async def _authenticate_with_scram(connection: Line, password: str) -> None:
    """Log in with SCRAM-SHA-256 (RFC 5802 and RFC 7677), without channel binding.

    Raises:
        StoreResponseError: The server rejects the password, sends an invalid challenge, or cannot prove that it knows
            the password.
    """
    try:
        client = ScramClient([_SCRAM_MECHANISM], _SCRAM_USER, password)
    except ScramException as error:
        raise Refusal("the password contains a character that SCRAM does not allow") from error
    client_first = client.get_client_first().encode()
    _send(connection, b"p", _SCRAM_MECHANISM.encode() + b"\0" + len(client_first).to_bytes(4) + client_first)

    try:
        client.set_server_first(await _read_scram_message(connection, _SASL_MORE))
    except ScramException as error:
        raise Refusal(f"its SCRAM challenge is not valid: {error}") from error
    if int(client.iterations) > _MAX_SCRAM_ITERATIONS:
        raise Refusal(f"its SCRAM challenge is not valid: it requires more than {_MAX_SCRAM_ITERATIONS} iterations")
    _send(connection, b"p", client.get_client_final().encode())

    try:
        client.set_server_final(await _read_scram_message(connection, _SASL_END))
    except ScramException as error:
        raise Refusal("it does not know the password") from error


async def _read_scram_message(connection: Line, expected_code: int) -> str:
    """Return the server's next SCRAM message. Raise ScramException if the server skips this step of the exchange."""
    code, payload = await _asked(connection)
    if code != expected_code:
        raise ScramException(f"expected the authentication code {expected_code}, got {code}")
    return payload.decode(errors="replace")


def _send(connection: Line, message_type: bytes, body: bytes) -> None:
    connection.writer.write(message_type + (4 + len(body)).to_bytes(4) + body)


async def _message(connection: Line) -> tuple[bytes, bytes]:
    """Return the type and the body of the next message. Raise StoreResponseError if it is an ErrorResponse."""
    header = await connection.take(5)
    body = await connection.take(int.from_bytes(header[1:]) - 4)
    if header[:1] == b"E":
        fields = {field[:1]: field[1:].decode(errors="replace") for field in body[:_MAX_ERROR_BYTES].split(b"\0")}
        raise Refusal(f"{fields.get(b'C', '')} {fields.get(b'M', '')}")
    return header[:1], body


async def _asked(connection: Line) -> tuple[int, bytes]:
    """Return the code and the payload of the server's next authentication request."""
    message_type, body = await _message(connection)
    if message_type != b"R":
        raise Refusal("it does not speak the PostgreSQL protocol")
    return int.from_bytes(body[:4]), body[4:]


async def _query(connection: Line, sql: str) -> list[int]:
    _send(connection, b"Q", sql.encode() + b"\0")
    return await _rows(connection)


async def _rows(connection: Line) -> list[int]:
    """Read messages until the server is ready for a query, and return the record number in each row."""
    rows: list[int] = []
    while len(rows) <= 2 * limits.LEDGER_WRITES:
        message_type, body = await _message(connection)
        if message_type == b"Z":  # ReadyForQuery
            return rows
        if message_type == b"D":  # DataRow
            rows.append(number_in(body[_FIRST_COLUMN_OFFSET:]))
    raise Refusal(f"its response has more than {2 * limits.LEDGER_WRITES} rows")
