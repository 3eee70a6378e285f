"""The write audit of one load on one node: records each write, and reads the records back after the faults."""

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
_AGAIN: Final = 2.0
_LOOK: Final = 0.05


class Keeping:
    """Performs and verifies the writes of one load. It exists as long as the load, including its pauses."""

    def __init__(self, assignment: Kept, access: Means, has_lease: Callable[[], bool]) -> None:
        """Create a recorder. It does not read from the store while `has_lease` returns false."""
        load = self._load = assignment.sends
        assert load.ledger is not None
        assert load.url is not None
        self._ledger = load.ledger
        self._may = has_lease
        self._kept = assignment
        self._name = f"raftchaos-{secrets.token_hex(6)}"
        self._book = Book()
        self._senders = assignment.senders
        store_type = _STORES[protocol_of(load.url)]
        self._store = store_type(load.url, load, self._name, access)
        # Reads use their own connections.
        self._source = store_type(load.ledger.read or load.url, load, self._name, access)
        self._opened = asyncio.get_running_loop().time()
        self._due = asyncio.Event()
        self._confirmed = False
        self._closed = False
        self._news: Callable[[], Tally] | None = None
        self._write_failure: StoreFailure | None = None  # The last failure before any write was confirmed.
        self.want(assignment)

    def want(self, assignment: Kept) -> None:
        """Apply the latest assignment from the main process."""
        self._senders = max(self._senders, assignment.senders)
        if assignment.due:
            self._due.set()

    def news(self) -> Tally | None:
        """Return the report that has not been sent to the main process yet, if there is one."""
        make_report = self._news
        self._news = None
        return None if make_report is None else make_report()

    def _now(self) -> float:
        return asyncio.get_running_loop().time() - self._opened

    def _tell(self, write_count: int, confirmed: int, findings: Findings | None, failure: ProbeFailure | None) -> None:
        failed = write_count - confirmed
        self._news = lambda: Tally(
            self._name, int(1000 * self._now()), self._senders, confirmed, failed, self._closed, findings, failure
        )

    # ---- Writing

    async def write(self) -> tuple[int, StoreFailure | None]:
        """Write the next record, with the audit's retries and within the load's timeout.

        Returns:
            The HTTP status of the last response or 0, and the failure or None if the write was confirmed.
        """
        number = self._book.begin(self._now())
        confirmed = False  # A canceled write is recorded as unconfirmed.
        try:
            status, failure = await self._write_with_retries(number)
            confirmed = failure is None
        finally:
            self._book.end(number, self._now(), confirmed=confirmed)
        # Until the first write is confirmed, each new kind of failure is reported, and so is that confirmation.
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

    # ---- Verification after the faults

    async def run(self) -> None:
        """Verify the writes when the faults have ended, then wait. Close the connections when canceled."""
        try:
            await self._due.wait()
            await asyncio.sleep(self._ledger.settle_seconds)
            last_number = min(self._book.last, limits.LEDGER_WRITES)
            overflow = TooManyWrites(last_number) if self._book.last > last_number else None
            while not self._book.ended(last_number):  # noqa: ASYNC110 - Every write has a timeout.
                await asyncio.sleep(_LOOK)
            findings, failure = await self._compare(last_number)
            self._closed = True
            self._tell(last_number, self._book.confirmed(last_number), findings, failure or overflow)
            await asyncio.Event().wait()
        finally:
            await self._store.close()
            await self._source.close()

    async def _compare(self, last_number: int) -> tuple[Findings | None, ProbeFailure | None]:
        """Read back the records up to `last_number`, and return the findings or the reason why there are none.

        A write may take time to become visible, in a queue or on its way to a replica. Records therefore count as lost
        only if a further read finds no more of them. If the audit reads from a different URL, the second read is
        delayed by the settle time, so that the last write has had that time too.
        """
        confirmed_count = self._book.confirmed(last_number)
        failure: ProbeFailure = ReadBackTimeout()
        if not confirmed_count:
            return None, NothingToVerify(self._write_failure)
        previous: Findings | None = None
        settle_seconds = self._ledger.settle_seconds if self._ledger.read else 0.0
        try:
            async with asyncio.timeout(self._kept.patience + settle_seconds):
                while True:
                    try:
                        findings, highest_number = await self._read(last_number)
                    except _FAILURES as error:
                        failure = ReadBackFailed(_store_failure(error, self._load.timeout_seconds))
                    else:
                        if not findings.lost.count or (
                            previous is not None and findings.lost.count >= previous.lost.count
                        ):
                            break
                        if previous is None:
                            await asyncio.sleep(settle_seconds)
                        previous = findings
                        failure = RecordsStillAppearing()
                    await asyncio.sleep(_AGAIN)
        except TimeoutError:
            return None, failure
        # Records that seem lost may only be missing from the page that the store returned.
        if findings.lost.count and previous is not None and not self._source.whole and highest_number:
            if self._book.confirmed(highest_number) < confirmed_count:
                return None, NewestRecordsMissing(highest_number)
            if findings.lost.count > previous.lost.count:
                return None, RecordsDisappearing()
        # If no record is found at all, a wrong read URL is more likely than a total loss.
        if findings.lost.count == confirmed_count and self._ledger.read is not None:
            return None, NoRecordsListed(confirmed_count)
        return findings, None

    async def _read(self, last_number: int) -> tuple[Findings, int]:
        """Read the store once, and return the findings and the highest record number in it, or 0."""
        if not self._may():
            raise StoreOperationError(SenderWithoutLease())
        await self._source.close()  # An old connection may lead to a server that has since been demoted.
        numbers = await self._source.read(last_number)
        return self._book.compared(numbers, last_number, ordered=self._source.ordered), max(numbers, default=0)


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
