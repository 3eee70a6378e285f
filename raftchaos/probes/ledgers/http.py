"""A service that takes records over HTTP, and shows them."""

from __future__ import annotations

import asyncio
import re
from collections import Counter
from collections.abc import Container, Iterator
from typing import Final

import aiohttp

from raftchaos import limits
from raftchaos.model.ledger import RECORD
from raftchaos.model.load import LoadParameters
from raftchaos.model.probe_failures import ErrorStatus
from raftchaos.probes.asking import Means
from raftchaos.probes.ledgers.store import CONNECTIONS, Refusal, Store, StoreOperationError

_LEDGER_ANSWER: Final = 64 * 1024 * 1024  # bytes of an answer that has records
_GOOD: Final = range(200, 300)
_MISSING: Final = (404, 410)


class Http(Store):
    """Nothing is known of the format of its answers: a record is there if its name is in one. An answer may name each
    record several times, as an id and in a link, so a record is there twice if it is named twice as often as usual."""

    def __init__(self, url: str, load: LoadParameters, book: str, means: Means) -> None:
        super().__init__(url, load, book, means)
        self.ordered = load.ledger is not None and load.ledger.ordered
        self.whole = RECORD in url
        self._names = re.compile(rb"%s-(\d{1,9})-r" % book.encode())
        self._session: aiohttp.ClientSession | None = None

    def _filled(self, text: str, number: int) -> str:
        """The last letter keeps one name from being the beginning of another, which a search would find too."""
        return text.replace(RECORD, f"{self.book}-{number}-r")

    async def _request(self, number: int, *, writes: bool) -> aiohttp.ClientResponse:
        method, body = (self.load.method, self.load.body) if writes else ("GET", None)
        tls = await self.trust() if self.url.startswith("https:") else True
        if self._session is None:
            self._session = self.way.session(tls, limit=0, ttl_dns_cache=1)
        headers = {"User-Agent": "raftchaos", "Accept-Encoding": "identity"}
        for name, value in (self.load.headers or {}).items():
            if writes or RECORD not in value:
                headers[name] = self._filled(value, number)
        headers["X-Request-ID"] = f"{self.book}-{method}-{number}"
        url, data = self._filled(self.url, number), body and self._filled(body, number)
        return await self._session.request(method, url, headers=headers, data=data, allow_redirects=False)

    async def write(self, number: int) -> int:
        async with await self._request(number, writes=True) as answer:
            async for _ in answer.content.iter_any():
                pass
        if answer.status not in _GOOD:
            raise StoreOperationError(ErrorStatus(answer.status))
        return answer.status

    async def read(self, last: int) -> list[int]:
        if RECORD not in self.url:
            return _copies(await self._named(0, range(1, limits.LEDGER_WRITES + 1)))
        echo = (await self._named(0, [0]))[0]  # no record has this number
        counts: Counter[int] = Counter()
        numbers = iter(range(1, last + 1))
        try:
            async with asyncio.TaskGroup() as group:
                for _ in range(CONNECTIONS):
                    group.create_task(self._count(numbers, counts, echo))
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None
        return _copies(+counts)

    async def _count(self, numbers: Iterator[int], counts: Counter[int], echo: int) -> None:
        """`echo`: how often an answer repeats the name that it was asked for."""
        for number in numbers:
            counts[number] = (await self._named(number, [number]))[number] - echo

    async def _named(self, number: int, wanted: Container[int]) -> Counter[int]:
        """How often the answer for a record names each of the `wanted` ones, in its order. The answer is not held."""
        named: Counter[int] = Counter()
        async with (
            asyncio.timeout(self.load.timeout_seconds if RECORD in self.url else None),
            await self._request(number, writes=False) as answer,
        ):
            if answer.status in _MISSING and RECORD in self.url:
                return named
            if answer.status not in _GOOD:
                raise StoreOperationError(ErrorStatus(answer.status))
            rest, longest = b"", len(self._filled(RECORD, 10**9))
            async for data in answer.content.iter_any():
                if answer.content.total_bytes > _LEDGER_ANSWER:
                    raise Refusal(f"its answer has more than {_LEDGER_ANSWER} bytes")
                *parts, rest = self._names.split(rest + data)
                named.update(one for one in map(int, parts[1::2]) if one in wanted)
                rest = rest[-longest:]  # a name may begin in it
        return named

    async def close(self) -> None:
        if self._session is not None:
            session, self._session = self._session, None
            await session.close()


def _copies(named: Counter[int]) -> list[int]:
    """Each number as often as its record is there, twice at most, from how often it is named."""
    usual = min(named.values(), default=1)
    return [number for number, count in named.items() for _ in range(min(count // usual, 2))]
