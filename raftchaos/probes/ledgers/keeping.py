"""The ledger of one load on one node: it notes each write, and compares them with the store after the faults."""

from __future__ import annotations

import asyncio
import secrets
import socket
import ssl
from collections.abc import Callable
from typing import Final

import aiohttp

from raftchaos import limits
from raftchaos.core.measures.ledger import Book, Findings, Kept, Tally
from raftchaos.http_client import reason_of
from raftchaos.model.ledger import protocol_of
from raftchaos.model.probe_failures import (
    ErrorStatus,
    NewestRecordsMissing,
    NoRecordsListed,
    NothingToVerify,
    ProbeFailure,
    ReadBackFailed,
    ReadBackTimeout,
    RecordsDisappearing,
    RecordsStillAppearing,
    ResponseTimeout,
    SenderWithoutLease,
    StoreFailure,
    StoreRequestFailed,
    StoreTlsFailed,
    TooManyWrites,
)
from raftchaos.probes.asking import Means
from raftchaos.probes.ledgers.http import Http
from raftchaos.probes.ledgers.kafka import Kafka
from raftchaos.probes.ledgers.postgresql import PostgreSql
from raftchaos.probes.ledgers.redis import Redis
from raftchaos.probes.ledgers.store import Refusal, Store, StoreOperationError
from raftchaos.probes.reaching import connect_failure, request_failure

_STORES: Final[dict[str, type[Store]]] = {"http": Http, "redis": Redis, "postgresql": PostgreSql, "kafka": Kafka}
_FAILURES: Final = (Refusal, StoreOperationError, OSError, ValueError, OverflowError, aiohttp.ClientError)
_AGAIN: Final = 2.0  # seconds until a store is read again
_LOOK: Final = 0.05  # seconds between two looks at whether the last writes have ended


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
        self._write_failure: StoreFailure | None = None  # The last one before any write was confirmed.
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

    def _tell(self, last: int, confirmed: int, findings: Findings | None, failure: ProbeFailure | None) -> None:
        failed = last - confirmed
        self._news = lambda: Tally(
            self._name, int(1000 * self._now()), self._senders, confirmed, failed, self._closed, findings, failure
        )

    # ---- writes

    async def write(self) -> tuple[int, StoreFailure | None]:
        """Write the next record, with the retries of the ledger and within the timeout of the load.

        Returns:
            The HTTP status of the last response or 0, and the failure or None if the write was confirmed.
        """
        number = self._book.begin(self._now())
        confirmed = False  # Stays so if the write is cancelled.
        try:
            status, failure = await self._write_with_retries(number)
            confirmed = failure is None
        finally:
            self._book.end(number, self._now(), confirmed=confirmed)
        if not (self._confirmed or self._closed) and (confirmed or failure != self._write_failure):
            self._confirmed = confirmed
            self._write_failure = failure
            self._tell(1, int(confirmed), None, failure)
        return status, failure

    async def _write_with_retries(self, number: int) -> tuple[int, StoreFailure | None]:
        attempts = self._ledger.retries + 1
        timeout_seconds = self._load.timeout_seconds / attempts
        for _ in range(attempts):
            try:
                async with asyncio.timeout(timeout_seconds):
                    return await self._store.write(number), None
            except _FAILURES as error:
                failure = _store_failure(error, timeout_seconds)
        status = failure.status if isinstance(failure, ErrorStatus) else 0
        return status, failure

    # ---- after the faults

    async def run(self) -> None:
        """Compare book and store when that is due; end its connections when cancelled."""
        try:
            await self._due.wait()
            await asyncio.sleep(self._ledger.settle_seconds)
            last = min(self._book.last, limits.LEDGER_WRITES)
            overflow = TooManyWrites(last) if self._book.last > last else None
            while not self._book.ended(last):  # noqa: ASYNC110 - each has a timeout
                await asyncio.sleep(_LOOK)
            findings, failure = await self._compare(last)
            self._closed = True
            self._tell(last, self._book.confirmed(last), findings, failure or overflow)
            await asyncio.Event().wait()
        finally:
            await self._store.close()
            await self._source.close()

    async def _compare(self, last: int) -> tuple[Findings | None, ProbeFailure | None]:
        """A write may take its time to show, in a queue or on its way to a replica. So records are lost only if no more
        of them are there at the next look; where they are read elsewhere, the last one has had its time to settle by
        then, too."""
        confirmed = self._book.confirmed(last)
        failure: ProbeFailure = ReadBackTimeout()
        if not confirmed:
            return None, NothingToVerify(self._write_failure)
        before: Findings | None = None
        late = self._ledger.settle_seconds if self._ledger.read else 0.0
        try:
            async with asyncio.timeout(self._kept.patience + late):
                while True:
                    try:
                        found, newest = await self._read(last)
                    except _FAILURES as error:
                        failure = ReadBackFailed(_store_failure(error, self._load.timeout_seconds))
                    else:
                        if not found.lost.count or (before is not None and found.lost.count >= before.lost.count):
                            break
                        if before is None:
                            await asyncio.sleep(late)
                        before = found
                        failure = RecordsStillAppearing()
                    await asyncio.sleep(_AGAIN)
        except TimeoutError:
            return None, failure
        if found.lost.count and before is not None and not self._source.whole and newest:
            if self._book.confirmed(newest) < confirmed:
                return None, NewestRecordsMissing(newest)
            if found.lost.count > before.lost.count:
                return None, RecordsDisappearing()
        if found.lost.count == confirmed and self._ledger.read is not None:
            return None, NoRecordsListed(confirmed)
        return found, None

    async def _read(self, last: int) -> tuple[Findings, int]:
        """With the highest number that is there, or 0."""
        if not self._may():
            raise StoreOperationError(SenderWithoutLease())
        await self._source.close()  # an old connection may lead to a server that was demoted since
        numbers = await self._source.read(last)
        return self._book.compared(numbers, last, ordered=self._source.ordered), max(numbers, default=0)


def _store_failure(error: Exception, timeout_seconds: float) -> StoreFailure:
    """Classify the error of a write or a read."""
    if isinstance(error, StoreOperationError):
        return error.failure
    if isinstance(error, TimeoutError):
        return ResponseTimeout(timeout_seconds)
    if isinstance(error, ssl.SSLError) and not isinstance(error, aiohttp.ClientError):
        return StoreTlsFailed(getattr(error, "verify_message", None))
    if isinstance(error, aiohttp.ClientError | ValueError):
        return request_failure(error)
    if isinstance(error, ConnectionRefusedError | socket.gaierror):
        return connect_failure(error)
    return StoreRequestFailed(reason_of(error) if isinstance(error, OSError) else str(error))
