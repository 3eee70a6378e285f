"""The write audit's minimal Redis client, for a single server, a cluster, or servers behind sentinels.

A *write audit* writes numbered records and reads them back after the faults, to detect lost or duplicated writes. The
records of an audit are the elements of a list whose key is the audit ID.
"""

from __future__ import annotations

import contextlib
from typing import Any, Final

from raftchaos import limits
from raftchaos.probes.write_audit.store import (
    RECORD_TTL_SECONDS,
    PooledStore,
    StoreConnection,
    StoreResponseError,
    parse_record_number,
)

_DEFAULT_PORT = 6379
_DEFAULT_SENTINEL_PORT = 26379
_RECORDS_PER_PAGE: Final = 10_000
# The maximum digits in a bulk string's length. Only short strings are expected.
_MAX_LENGTH_DIGITS: Final = 3


class RedisStore(PooledStore):
    """A client for a Redis deployment.

    Like common Redis clients, it asks a sentinel for the primary's address only when it opens a connection. It also
    follows a cluster's MOVED redirects.
    """

    _redirect_address: tuple[str, int] | None = None

    async def write(self, number: int) -> int:
        """Append a record to the list, and renew the list's expiry. Return 0, because there is no HTTP status."""
        await self._execute(("RPUSH", self.audit_id, number), ("EXPIRE", self.audit_id, RECORD_TTL_SECONDS))
        return 0

    async def read(self, last_number: int) -> list[int]:
        """Return all record numbers in the list, in order. `last_number` is not used."""
        numbers: list[int] = []
        while len(numbers) <= 2 * limits.MAX_AUDITED_WRITES:
            page = await self._execute(("LRANGE", self.audit_id, len(numbers), len(numbers) + _RECORDS_PER_PAGE - 1))
            if not isinstance(page, list):
                raise StoreResponseError("the server's reply to LRANGE is not a list")
            numbers += (parse_record_number(element or b"0") for element in page)
            if len(page) < _RECORDS_PER_PAGE:
                return numbers
        raise StoreResponseError(f"the Redis list has more than {2 * limits.MAX_AUDITED_WRITES} records")

    async def _execute(self, command: tuple[Any, ...], *more_commands: tuple[Any, ...]) -> Any:
        """Send commands and return the reply to the first. After a MOVED error, retry once at the new address."""
        try:
            async with self.pooled_connection() as connection:
                return await _send_commands(connection, command, *more_commands)
        except StoreResponseError as error:
            if not str(error).startswith("MOVED "):
                raise
            host, _, port = str(error).split()[-1].rpartition(":")
            self._redirect_address = host or self.url_parts.host, int(port)
        async with self.pooled_connection() as connection:
            return await _send_commands(connection, command, *more_commands)

    async def open_ready_connection(self, cleanup: contextlib.ExitStack) -> StoreConnection:
        host = self.url_parts.host
        port = self.url_parts.port or _DEFAULT_PORT
        if self.url_parts.scheme == "redis+sentinel":
            host, port = await self._find_primary(host, self.url_parts.port or _DEFAULT_SENTINEL_PORT)
        # Clear the address from the last MOVED redirect, and restore it only if the connection succeeds. If that
        # address is unreachable, the next attempt thus goes to the server in the URL, which sends an up-to-date
        # redirect.
        redirect_address = self._redirect_address
        self._redirect_address = None
        connection = await self.connect(*(redirect_address or (host, port)), cleanup)
        self._redirect_address = self._redirect_address or redirect_address
        if self.url_parts.scheme == "rediss":
            await connection.writer.start_tls(await self.tls_context(), server_hostname=host)
        if self.url_parts.password:
            await self._log_in(connection)
        is_default_database = not self.url_parts.name.strip("0")  # The path is empty or names database 0.
        if self.url_parts.scheme != "redis+sentinel" and not is_default_database:
            await _send_commands(connection, ("SELECT", self.url_parts.name))
        return connection

    async def _log_in(self, connection: StoreConnection) -> None:
        credentials = (
            (self.url_parts.user, self.url_parts.password) if self.url_parts.user else (self.url_parts.password,)
        )
        await _send_commands(connection, ("AUTH", *credentials))

    async def _find_primary(self, host: str, port: int) -> tuple[str, int]:
        with contextlib.ExitStack() as cleanup:
            sentinel = await self.connect(host, port, cleanup)
            command = "SENTINEL", "get-master-addr-by-name", self.url_parts.name
            try:
                reply = await _send_commands(sentinel, command)
            # Send AUTH only after a NOAUTH error, because a sentinel without a password rejects AUTH.
            except StoreResponseError as error:
                if not (self.url_parts.password and str(error).startswith("NOAUTH")):
                    raise
                await self._log_in(sentinel)
                reply = await _send_commands(sentinel, command)
            match reply:
                case [bytes(primary_host), bytes(primary_port)]:
                    return primary_host.decode(), int(primary_port)
        raise StoreResponseError(f"the sentinel knows no primary named {self.url_parts.name}")


async def _send_commands(connection: StoreConnection, *commands: tuple[Any, ...]) -> Any:
    """Pipeline commands and return the reply to the first. Raise StoreResponseError if that reply is an error."""
    for command in commands:
        arguments = [str(word).encode() for word in command]
        connection.writer.write(
            b"*%d\r\n" % len(arguments)
            + b"".join(b"$%d\r\n%s\r\n" % (len(argument), argument) for argument in arguments)
        )
    first_reply = await _read_reply(connection)
    for _ in commands[1:]:
        with contextlib.suppress(StoreResponseError):  # Only the first command determines success.
            await _read_reply(connection)
    return first_reply


async def _read_reply(connection: StoreConnection, *, in_array: bool = False) -> Any:
    """Read one reply in the Redis protocol (RESP). `in_array` is true for the elements of an array."""
    header = await connection.reader.readline()
    if not header.endswith(b"\r\n"):
        raise ConnectionError("the connection ended without a response")
    type_byte = header[:1]
    text = header[1:-2]
    if type_byte in b"+:" and not in_array:
        return text
    if type_byte == b"-":
        raise StoreResponseError(text.decode(errors="replace"))
    if type_byte in b"$*" and text == b"-1":
        return None
    if type_byte == b"$" and text.isdigit() and len(text) <= _MAX_LENGTH_DIGITS:
        return (await connection.read_exactly(int(text) + 2))[:-2]
    if type_byte == b"*" and text.isdigit() and int(text) <= _RECORDS_PER_PAGE and not in_array:
        return [await _read_reply(connection, in_array=True) for _ in range(int(text))]
    raise StoreResponseError("the server does not speak the Redis protocol")
