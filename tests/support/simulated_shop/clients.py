"""The shop's clients for its database, its job queue and its payment provider."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Final, NamedTuple

import aiohttp

from raftchaos.common.network.address import parse_address
from tests.support.protocols.postgresql_wire import STARTUP_MESSAGE, postgresql_message
from tests.support.protocols.redis_wire import redis_command
from tests.support.simulated_shop.database import read_message

CALL_TIMEOUT_SECONDS: Final = 1.5
"""This outlasts the time for which a race holds a call."""


class CallFailed(Exception):
    """A dependency has rejected a call, or has not answered it."""

    def __init__(self, code: str | None = None) -> None:
        super().__init__(code)
        self.code = code
        """The SQLSTATE or the HTTP status, or None if there was no reply."""


class Result(NamedTuple):
    """The reply to a statement."""

    count: int
    """The number of rows that were returned or changed."""
    value: str | None
    """The only column of the last row."""


class Connection:
    """A connection to the database. It opens with its first statement, and again after it has broken.

    Args:
        turn: A lock for all statements of some connections, as if their driver blocked the process.
    """

    def __init__(self, address: str, turn: asyncio.Lock | None = None) -> None:
        self.settings: set[str] = set()
        """The state of the session, which ends with the connection."""
        self._address = address
        self._turn = turn or asyncio.Lock()
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    def close(self) -> None:
        self.settings.clear()
        if self._streams is not None:
            self._streams[1].transport.abort()
            self._streams = None

    def close_if_broken(self) -> None:
        """Notice that the server has closed the connection while it was idle."""
        if self._streams is not None and (self._streams[0].at_eof() or self._streams[0].exception()):
            self.close()

    async def execute(self, statement: str | None, seconds: float | None = CALL_TIMEOUT_SECONDS) -> Result:
        """Run a statement after any earlier one, or only connect if there is none. Raise `CallFailed` on any error."""
        try:
            async with self._turn, asyncio.timeout(seconds):
                if self._streams is None:
                    self._streams = await asyncio.open_connection(*parse_address(self._address))
                    await self._exchange(STARTUP_MESSAGE)
                if statement is None:
                    return Result(0, None)
                return await self._exchange(postgresql_message(b"Q", statement.encode() + b"\0"))
        except (OSError, asyncio.IncompleteReadError) as error:
            self.close()
            raise CallFailed from error

    async def _exchange(self, message: bytes) -> Result:
        assert self._streams is not None
        reader, writer = self._streams
        writer.write(message)
        replies: dict[bytes, bytes] = {}
        while b"Z" not in replies:
            kind, body = await read_message(reader)
            replies[kind] = body
        if b"E" in replies:
            raise CallFailed(next(each[1:].decode() for each in replies[b"E"].split(b"\0") if each.startswith(b"C")))
        count = replies.get(b"C", b"").rstrip(b"\0").rpartition(b" ")[2]
        return Result(int(count) if count.isdigit() else 0, replies[b"D"][6:].decode() if b"D" in replies else None)

    @contextlib.asynccontextmanager
    async def transaction(self) -> AsyncIterator[None]:
        """Commit the statements of a block, or roll them back if one fails."""
        try:
            await self.execute("BEGIN")
            yield
            await self.execute("COMMIT")
        except CallFailed:
            if self._streams is not None:
                await self.execute("ROLLBACK")
            raise


async def push_job(address: str, name: str) -> None:
    """Add a job to a list in Redis, or raise `CallFailed`."""
    try:
        async with asyncio.timeout(CALL_TIMEOUT_SECONDS):
            reader, writer = await asyncio.open_connection(*parse_address(address))
            with contextlib.closing(writer):
                writer.write(redis_command("LPUSH", "jobs", name))
                reply = await reader.readline()
    except OSError as error:
        raise CallFailed from error
    if not reply.startswith(b":"):
        raise CallFailed


class Payments:
    """A client of the payment provider."""

    def __init__(self, address: str, session: aiohttp.ClientSession) -> None:
        self._url = f"http://{address}/charges"
        self._session = session

    async def charge(self, name: str, *, idempotency_key: str | None = None) -> None:
        """Charge a customer, or raise `CallFailed`."""
        headers = {} if idempotency_key is None else {"Idempotency-Key": idempotency_key}
        try:
            async with (
                asyncio.timeout(CALL_TIMEOUT_SECONDS),
                self._session.post(self._url, json={"name": name}, headers=headers) as response,
            ):
                if not response.ok:
                    raise CallFailed(str(response.status))
        except (aiohttp.ClientError, TimeoutError) as error:
            raise CallFailed from error
