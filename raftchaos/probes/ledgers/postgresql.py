"""PostgreSQL: the records of all books are rows of the table `raftchaos_ledger`, which is created if it is missing.

The process that sends loads can open no socket by itself, so it speaks the little of the protocol that this takes:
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
_OK, _CLEAR, _MD5, _SASL, _SASL_MORE, _SASL_END = 0, 3, 5, 10, 11, 12  # what a server asks of a login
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
    """Each write is a transaction of its own."""

    def __init__(self, url: str, load: LoadParameters, book: str, means: Means) -> None:
        super().__init__(url, load, book, means)
        self._prepared, self._preparing = False, asyncio.Lock()

    async def write(self, number: int) -> int:
        async with self.kept() as line:
            async with self._preparing:
                if not self._prepared:
                    await _query(line, _PREPARE)
                    self._prepared = True
            await _query(line, f"INSERT INTO raftchaos_ledger (book, number) VALUES ('{self.book}', {number})")
        return 0

    async def read(self, last: int) -> list[int]:
        async with self.kept() as line:
            text = f"SELECT number FROM raftchaos_ledger WHERE book = '{self.book}' AND number <= {last}"
            return await _query(line, f"{text} ORDER BY position")

    async def begin(self, lines: contextlib.ExitStack) -> Line:
        host = self.parts.hostname or ""
        line = await self.connect(host, self.parts.port or _PORT, lines)
        if self.parts.query not in ("", "sslmode=disable"):
            line.writer.write(_TLS)
            if await line.take(1) != b"S":
                raise Refusal("it refuses TLS")
            await line.writer.start_tls(await self.trust(), server_hostname=host)
        names = f"user\0{self.user or 'postgres'}\0database\0{self.path}\0application_name\0raftchaos\0\0"
        _send(line, b"", b"\0\3\0\0" + names.encode())
        await self._log_in(line)
        await _rows(line)
        return line

    async def _log_in(self, line: Line) -> None:
        password = self.password.encode()
        asked, data = await _asked(line)
        if asked == _CLEAR:
            _send(line, b"p", password + b"\0")
        elif asked == _MD5:
            stored = hashlib.md5(password + self.user.encode(), usedforsecurity=False).hexdigest().encode()
            _send(line, b"p", b"md5%s\0" % hashlib.md5(stored + data, usedforsecurity=False).hexdigest().encode())
        elif asked == _SASL and _SCRAM_MECHANISM.encode() in data.split(b"\0"):
            await _authenticate_with_scram(line, self.password)
        elif asked != _OK:
            raise Refusal("it asks for another login than a password")


async def _authenticate_with_scram(line: Line, password: str) -> None:
    """Log in with SCRAM-SHA-256 (RFC 5802 and RFC 7677), without channel binding.

    Raises:
        Refusal: The server rejects the password, sends an invalid challenge, or cannot prove that it knows the
            password.
    """
    try:
        client = ScramClient([_SCRAM_MECHANISM], _SCRAM_USER, password)
    except ScramException as error:
        raise Refusal("the password contains a character that SCRAM does not allow") from error
    client_first = client.get_client_first().encode()
    _send(line, b"p", _SCRAM_MECHANISM.encode() + b"\0" + len(client_first).to_bytes(4) + client_first)

    try:
        client.set_server_first(await _read_scram_message(line, _SASL_MORE))
    except ScramException as error:
        raise Refusal(f"its SCRAM challenge is not valid: {error}") from error
    if int(client.iterations) > _MAX_SCRAM_ITERATIONS:
        raise Refusal(f"its SCRAM challenge is not valid: it asks for more than {_MAX_SCRAM_ITERATIONS} iterations")
    _send(line, b"p", client.get_client_final().encode())

    try:
        client.set_server_final(await _read_scram_message(line, _SASL_END))
    except ScramException as error:
        raise Refusal("it does not know the password") from error


async def _read_scram_message(line: Line, expected_code: int) -> str:
    """Return the server's next SCRAM message. Raise ScramException if the server skips this step of the exchange."""
    code, payload = await _asked(line)
    if code != expected_code:
        raise ScramException(f"expected the authentication code {expected_code}, got {code}")
    return payload.decode(errors="replace")


def _send(line: Line, kind: bytes, body: bytes) -> None:
    line.writer.write(kind + (4 + len(body)).to_bytes(4) + body)


async def _message(line: Line) -> tuple[bytes, bytes]:
    """Raises Refusal for an error."""
    head = await line.take(5)
    body = await line.take(int.from_bytes(head[1:]) - 4)
    if head[:1] == b"E":
        fields = {part[:1]: part[1:].decode(errors="replace") for part in body[:4096].split(b"\0")}
        raise Refusal(f"{fields.get(b'C', '')} {fields.get(b'M', '')}")
    return head[:1], body


async def _asked(line: Line) -> tuple[int, bytes]:
    kind, body = await _message(line)
    if kind != b"R":
        raise Refusal("it does not answer as PostgreSQL does")
    return int.from_bytes(body[:4]), body[4:]


async def _query(line: Line, text: str) -> list[int]:
    _send(line, b"Q", text.encode() + b"\0")
    return await _rows(line)


async def _rows(line: Line) -> list[int]:
    """The numbers in the rows that come until the server is ready."""
    rows: list[int] = []
    while len(rows) <= 2 * limits.LEDGER_WRITES:
        kind, body = await _message(line)
        if kind == b"Z":
            return rows
        if kind == b"D":
            rows.append(number_in(body[6:]))
    raise Refusal(f"its answer has more than {2 * limits.LEDGER_WRITES} rows")
