"""What the stores of ledgers have in common."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from typing import Final, NamedTuple
from urllib.parse import unquote, urlsplit

from raftchaos.model.load import LoadParameters
from raftchaos.model.probe_failures import MAX_TEXT_BYTES, CertificatesUnreadable, HelperFailed, StoreFailure
from raftchaos.probes.asking import CannotAsk, Means
from raftchaos.probes.reaching import Way

KEPT: Final = 86_400
"""Seconds for which records stay in a store that can forget them."""
CONNECTIONS: Final = 10
"""That a load has to a store at most, as a usual pool."""
_MESSAGE: Final = 64 * 1024  # bytes: the loads of all experiments share the memory of one process
_DIGITS: Final = 9


class Refusal(Exception):
    """A store responded with an error or violated its protocol. The message may quote the store."""

    def __init__(self, message: str) -> None:
        super().__init__("".join(letter if letter.isprintable() else " " for letter in message[:MAX_TEXT_BYTES]))


class StoreOperationError(Exception):
    """A write or read failed in a way that has its own kind of failure."""

    def __init__(self, failure: StoreFailure) -> None:
        super().__init__(failure)
        self.failure = failure


def number_in(digits: bytes) -> int:
    """The number of a record. Raises Refusal for a longer one, of which a million would fill the memory."""
    if len(digits) > _DIGITS or not digits.isdigit():
        raise Refusal("it has a record that no load has written")
    return int(digits)


class Store(ABC):
    """Where the records of one book are written, or read. The callers limit the time of everything; all methods may
    raise Refusal, StoreOperationError, OSError, ValueError and aiohttp.ClientError."""

    ordered = True
    """Whether `read` tells the order of the writes."""
    whole = True
    """Whether `read` is sure to be told all records, and not one page of them."""

    def __init__(self, url: str, load: LoadParameters, book: str, means: Means) -> None:
        self.url, self.load, self.book, self.way = url, load, book, Way(means)
        self._trusting = asyncio.Lock()

    @abstractmethod
    async def write(self, number: int) -> int:
        """Write a record, once; returns when that is confirmed, with the status of an answer over HTTP, or 0."""

    @abstractmethod
    async def read(self, last: int) -> list[int]:
        """The numbers of the records that are there, at least those up to `last`, each as often as it is, or twice
        for more."""

    @abstractmethod
    async def close(self) -> None:
        """End its connections."""

    async def trust(self) -> ssl.SSLContext:
        """Which certificates the load trusts."""
        try:
            async with self._trusting:
                return await self.way.trust(self.load)
        except CannotAsk as error:
            if not isinstance(error.failure, CertificatesUnreadable | HelperFailed):
                raise  # Reading certificates fails in no other way.
            raise StoreOperationError(error.failure) from None


class Line(NamedTuple):
    """A connection to a store."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    async def take(self, count: int, more: int = 0) -> bytes:
        """The next bytes: few, unless so many `more` were asked for."""
        if not 0 <= count <= _MESSAGE + more:
            raise Refusal(f"it announces {count} bytes, expected at most {_MESSAGE + more}")
        try:
            return await self.reader.readexactly(count)
        except asyncio.IncompleteReadError:
            raise ConnectionError("the connection ended without an answer") from None


class Spoken(Store):
    """A store with a protocol of its own. Connections are kept, as in a pool, and all are given up when one fails."""

    def __init__(self, url: str, load: LoadParameters, book: str, means: Means) -> None:
        super().__init__(url, load, book, means)
        self.parts = urlsplit(url)
        self.user, self.password = unquote(self.parts.username or ""), unquote(self.parts.password or "")
        self.path = unquote(self.parts.path[1:])
        self._idle: list[Line] = []
        self._free = asyncio.Semaphore(CONNECTIONS)

    @abstractmethod
    async def begin(self, lines: contextlib.ExitStack) -> Line:
        """A new connection that is ready for requests; see `connect`."""

    async def connect(self, host: str, port: int, lines: contextlib.ExitStack) -> Line:
        """A new connection, which ends with `lines`."""
        line = Line(*await self.way.stream(host, port))
        lines.callback(line.writer.transport.abort)
        return line

    @contextlib.asynccontextmanager
    async def kept(self) -> AsyncIterator[Line]:
        """A connection of the pool."""
        async with self._free:
            with contextlib.ExitStack() as lines:
                lines.callback(self._drop)
                if self._idle:
                    line = self._idle.pop()
                    lines.callback(line.writer.transport.abort)
                else:
                    line = await self.begin(lines)
                yield line
                lines.pop_all()
                self._idle.append(line)

    async def close(self) -> None:
        self._drop()

    def _drop(self) -> None:
        for line in self._idle:  # while it is still referred to: a writer that is dropped open warns
            line.writer.transport.abort()
        self._idle.clear()
