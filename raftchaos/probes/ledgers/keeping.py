"""The ledger of one load on one node: it notes each write, and compares them with the store after the faults."""

from __future__ import annotations

import asyncio
import secrets
import ssl
from collections.abc import Callable
from typing import Final

import aiohttp

from raftchaos import limits
from raftchaos.core.answers import clip
from raftchaos.core.measures.ledger import TROUBLE, Book, Findings, Kept, Tally
from raftchaos.http_client import reason_of, words_of
from raftchaos.model.ledger import protocol_of
from raftchaos.probes.asking import Means
from raftchaos.probes.ledgers.http import Http
from raftchaos.probes.ledgers.kafka import Kafka
from raftchaos.probes.ledgers.postgresql import PostgreSql
from raftchaos.probes.ledgers.redis import Redis
from raftchaos.probes.ledgers.store import Refusal, Store

_STORES: Final[dict[str, type[Store]]] = {"http": Http, "redis": Redis, "postgresql": PostgreSql, "kafka": Kafka}
_FAILURES: Final = (Refusal, OSError, ValueError, OverflowError, aiohttp.ClientError)
_AGAIN: Final = 2.0  # seconds until a store is read again
_LOOK: Final = 0.05  # seconds between two looks at whether the last writes have ended
_PAGE: Final = "its answer is only one page; with {record} in it each is asked for"


class Keeping:
    """Lives as long as this node sends the load, pauses included."""

    def __init__(self, kept: Kept, means: Means, may: Callable[[], bool]) -> None:
        """Nothing is read while `may` says no."""
        load = self._load = kept.sends
        assert load.ledger is not None
        assert load.url is not None
        self._ledger, self._may, self._kept = load.ledger, may, kept
        self._name, self._book, self._senders = f"raftchaos-{secrets.token_hex(6)}", Book(), kept.senders
        kind = _STORES[protocol_of(load.url)]
        self._store = kind(load.url, load, self._name, means)
        self._source = kind(load.ledger.read or load.url, load, self._name, means)  # with connections of its own
        self._opened = asyncio.get_running_loop().time()
        self._due = asyncio.Event()
        self._confirmed = self._closed = False
        self._news: Callable[[], Tally] | None = None
        self._trouble = ""
        self.want(kept)

    def want(self, kept: Kept) -> None:
        """What main says of it now."""
        self._senders = max(self._senders, kept.senders)
        if kept.due:
            self._due.set()

    def news(self) -> Tally | None:
        """What main has not been told yet."""
        make, self._news = self._news, None
        return None if make is None else make()

    def _now(self) -> float:
        return asyncio.get_running_loop().time() - self._opened

    def _tell(self, last: int, confirmed: int, findings: Findings | None = None, trouble: str = "") -> None:
        counts, told = (confirmed, last - confirmed), clip(trouble, TROUBLE)
        self._news = lambda: Tally(
            self._name, int(1000 * self._now()), self._senders, *counts, self._closed, findings, told
        )

    # ---- writes

    async def write(self) -> tuple[int, str]:
        """Write the next record, within the timeout of the load. Returns the status of an answer over HTTP or 0, and
        what was wrong or ""."""
        number, tries = self._book.begin(self._now()), self._ledger.retries + 1
        status, failure, seconds = 0, "it was cancelled", self._load.timeout_seconds / tries
        try:
            for _ in range(tries):
                try:
                    async with asyncio.timeout(seconds):
                        status, failure = await self._store.write(number), ""
                    break
                except _FAILURES as error:
                    status, failure = getattr(error, "status", 0), _words(error, seconds)
        finally:
            self._book.end(number, self._now(), confirmed=not failure)
        if not (self._confirmed or self._closed) and (not failure or failure != self._trouble):
            self._confirmed, self._trouble = not failure, failure
            self._tell(1, int(not failure), trouble=failure)
        return status, failure

    # ---- after the faults

    async def run(self) -> None:
        """Compare book and store when that is due; end its connections when cancelled."""
        try:
            await self._due.wait()
            await asyncio.sleep(self._ledger.settle_seconds)
            last = min(self._book.last, limits.LEDGER_WRITES)
            more = f"only its first {last} writes were noted" if self._book.last > last else ""
            while not self._book.ended(last):  # noqa: ASYNC110 - each has a timeout
                await asyncio.sleep(_LOOK)
            findings, trouble = await self._compare(last)
            self._closed = True
            self._tell(last, self._book.confirmed(last), findings, trouble or more)
            await asyncio.Event().wait()
        finally:
            await self._store.close()
            await self._source.close()

    async def _compare(self, last: int) -> tuple[Findings | None, str]:
        """A write may take its time to show, in a queue or on its way to a replica. So records are lost only if no more
        of them are there at the next look; where they are read elsewhere, the last one has had its time to settle by
        then, too."""
        confirmed, trouble = self._book.confirmed(last), "it took too long to read them"
        if not confirmed:
            return None, f"no write was confirmed: {self._trouble or 'none was sent'}"
        before: Findings | None = None
        late = self._ledger.settle_seconds if self._ledger.read else 0.0
        try:
            async with asyncio.timeout(self._kept.patience + late):
                while True:
                    try:
                        found, newest = await self._read(last)
                    except _FAILURES as error:
                        trouble = f"they cannot be read: {_words(error, self._load.timeout_seconds)}"
                    else:
                        if not found.lost.count or (before is not None and found.lost.count >= before.lost.count):
                            break
                        if before is None:
                            await asyncio.sleep(late)
                        before, trouble = found, "more and more of them appeared, until the time was over"
                    await asyncio.sleep(_AGAIN)
        except TimeoutError:
            return None, trouble
        if found.lost.count and before is not None and not self._source.whole and newest:
            if self._book.confirmed(newest) < confirmed:
                return None, f"ledger.read shows none after #{newest}: they are lost, or {_PAGE}"
            if found.lost.count > before.lost.count:
                return None, f"ledger.read shows fewer and fewer: they are being lost, or {_PAGE}"
        if found.lost.count == confirmed and self._ledger.read is not None:
            return None, f"ledger.read shows none of {confirmed}; its answer must contain the names of the records"
        return found, ""

    async def _read(self, last: int) -> tuple[Findings, int]:
        """With the highest number that is there, or 0."""
        if not self._may():
            raise Refusal("this node has no lease")
        await self._source.close()  # an old connection may lead to a server that was demoted since
        numbers = await self._source.read(last)
        return self._book.compared(numbers, last, ordered=self._source.ordered), max(numbers, default=0)


def _words(error: Exception, seconds: float) -> str:
    """Never empty: that would confirm a write."""
    if isinstance(error, TimeoutError):
        return f"no answer within {seconds:g} s"
    if isinstance(error, ssl.SSLError) and not isinstance(error, aiohttp.ClientError):
        return f"TLS failed, see caFile and verify: {getattr(error, 'verify_message', '') or 'it speaks no TLS'}"
    if isinstance(error, aiohttp.ClientError | ValueError):
        return words_of(error)
    return reason_of(error) if isinstance(error, OSError) else str(error) or "it answers with an error"
