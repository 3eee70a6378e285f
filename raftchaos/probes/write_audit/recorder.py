"""The write audit of one load on one node: logs each write, and reads the records back after the faults.

Each request of a load writes a numbered record to a data store. A write is *confirmed* if the store acknowledges it.
The audit compares the stored records with its own log of writes, which reveals confirmed writes that were lost,
duplicated or reordered. The load's `audit` field holds the audit's settings.

Verification is delayed, because a demoted server confirms writes for a few seconds before it discards them, and a queue
or a replica shows writes late. The load continues meanwhile, because probes may be evaluating its traffic. Only the
earlier writes are verified.
"""

import asyncio
import contextlib
import secrets
from collections.abc import Callable
from typing import Final

from raftchaos.common import limits
from raftchaos.common.network.http_client import describe_connect_error
from raftchaos.measurements.probe_failures import (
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
    SessionFailure,
    StoreFailure,
    StoreRequestFailed,
    TooManyWrites,
)
from raftchaos.probes.access.interface import ProbeAccess, ProbeUnavailableError
from raftchaos.probes.http.response_checks import ResponseChecker
from raftchaos.probes.http.service_client import request_failure
from raftchaos.probes.results.write_audit import WriteAuditFindings, WriteAuditRequest, WriteAuditStatus, WriteLog
from raftchaos.probes.write_audit.http import StoreOperationError, open_http_stores

_STORE_ERRORS: Final = (
    StoreOperationError,
    OSError,
    ValueError,
    OverflowError,
    ProbeUnavailableError,
)
_REREAD_INTERVAL_SECONDS: Final = 2.0
_OPEN_WRITES_POLL_SECONDS: Final = 0.05
"""The interval at which the verification checks whether the writes in progress have ended."""


class WriteAuditRecorder:
    """Performs and verifies the writes of one load. The recorder is kept while the load is paused."""

    def __init__(
        self, assignment: WriteAuditRequest, access: ProbeAccess, has_lease: Callable[[], bool], key: str = ""
    ) -> None:
        """Create a recorder.

        Args:
            assignment: The main process's instruction to audit the load.
            has_lease: Returns whether the cluster's leader currently permits this node to send requests. The recorder
                reads from the store only while it has that permission.
            key: The load's unique ID, which is needed to obtain its secrets.
        """
        load = self._load = assignment.load_parameters
        assert load.audit is not None
        self._audit_spec = load.audit
        self._has_lease = has_lease
        self._assignment = assignment
        self._audit_id = f"raftchaos-{secrets.token_hex(6)}"
        self._write_log = WriteLog()
        # The largest number of nodes that have shared the load.
        self._sender_count = assignment.sender_count
        self.response_checker = ResponseChecker()
        """The checker that decides whether an HTTP response confirms a write."""
        self._write_store, self._read_store = open_http_stores(
            load, load.audit.read, self._audit_id, access, key, write_checker=self.response_checker
        )
        self._started_at = asyncio.get_running_loop().time()
        self._verification_due = asyncio.Event()
        self._last_number_under_faults = 0
        self._recovery_deadline = 0.0
        """The time of the event loop by which the store must have recovered."""
        self._has_recovered = asyncio.Event()
        """Set when a write that began after the faults has been confirmed."""
        self._has_confirmed_write = False
        self._is_finished = False
        self._pending_report: Callable[[], WriteAuditStatus] | None = None
        self._write_failure: StoreFailure | None = None  # The last failure before any write was confirmed.
        self.update(assignment)

    def update(self, assignment: WriteAuditRequest) -> None:
        """Apply the latest assignment from the main process. Its `is_due` flag means that the faults have ended."""
        self._sender_count = max(self._sender_count, assignment.sender_count)
        if assignment.is_due and not self._verification_due.is_set():
            self._last_number_under_faults = self._write_log.last_number
            self._recovery_deadline = asyncio.get_running_loop().time() + assignment.recovery_seconds
            self._verification_due.set()

    def take_report(self) -> WriteAuditStatus | None:
        """Return the report that has not been sent to the main process yet, if there is one."""
        make_report = self._pending_report
        self._pending_report = None
        return None if make_report is None else make_report()

    def _elapsed_seconds(self) -> float:
        return asyncio.get_running_loop().time() - self._started_at

    def _queue_report(
        self, write_count: int, confirmed_count: int, findings: WriteAuditFindings | None, failure: ProbeFailure | None
    ) -> None:
        failed_count = write_count - confirmed_count
        self._pending_report = lambda: WriteAuditStatus(
            log_name=self._audit_id,
            age_ms=int(1000 * self._elapsed_seconds()),
            sender_count=self._sender_count,
            confirmed=confirmed_count,
            failed=failed_count,
            is_final=self._is_finished,
            findings=findings,
            failure=failure,
        )

    # ---- Writing

    async def prepare(self) -> None:
        """Prepare the next write, for example by logging in. Raises ProbeUnavailableError."""
        try:
            await self._write_store.prepare()
        except ProbeUnavailableError as error:
            self._report_progress(_store_failure(error, self._load.timeout_seconds))
            raise

    async def write(self) -> tuple[int, StoreFailure | None]:
        """Write the next record. Retry as often as the audit's settings allow, within the load's timeout.

        Returns:
            A pair of the last response's HTTP status (0 if there is none) and the failure (None if the write was
            confirmed).
        """
        number = self._write_log.begin_write(self._elapsed_seconds())
        is_after_faults = self._verification_due.is_set()
        is_confirmed = False  # A cancelled write is recorded as unconfirmed.
        try:
            status, failure = await self._write_with_retries(number)
            is_confirmed = failure is None
        finally:
            self._write_log.end_write(number, self._elapsed_seconds(), confirmed=is_confirmed)
        if is_confirmed and is_after_faults:
            self._has_recovered.set()
        self._report_progress(failure)
        return status, failure

    def _report_progress(self, failure: StoreFailure | None) -> None:
        """Report the first confirmed write. Before that, report each failure that differs from the previous one."""
        is_confirmed = failure is None
        if not (self._has_confirmed_write or self._is_finished) and (is_confirmed or failure != self._write_failure):
            self._has_confirmed_write = is_confirmed
            self._write_failure = failure
            self._queue_report(1, int(is_confirmed), None, failure)

    async def _write_with_retries(self, number: int) -> tuple[int, StoreFailure | None]:
        attempts = self._audit_spec.retries + 1
        timeout_seconds = self._load.timeout_seconds / attempts
        for _ in range(attempts):
            try:
                async with asyncio.timeout(timeout_seconds):
                    return await self._write_store.write(number), None
            except _STORE_ERRORS as error:
                failure = _store_failure(error, timeout_seconds)
                status = error.status if isinstance(error, StoreOperationError) else 0
        return status, failure

    # ---- Verification after the faults

    async def run(self) -> None:
        """Verify the writes once the store has recovered. Then wait until cancelled, and close the connections."""
        try:
            await self._verification_due.wait()
            # A store that does not recover is reported by the load's recovery check, but its records are still read.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(self._recovery_deadline):
                    await self._has_recovered.wait()
            await asyncio.sleep(self._audit_spec.settle_seconds)
            last_number = min(self._write_log.last_number, limits.MAX_AUDITED_WRITES)
            overflow_failure = TooManyWrites(last_number) if self._write_log.last_number > last_number else None
            while not self._write_log.all_ended(last_number):  # noqa: ASYNC110 - Every write has a timeout.
                await asyncio.sleep(_OPEN_WRITES_POLL_SECONDS)
            findings, failure = await self._verify(last_number)
            self._is_finished = True
            self._queue_report(
                last_number, self._write_log.count_confirmed(last_number), findings, failure or overflow_failure
            )
            await asyncio.Event().wait()
        finally:
            await self._write_store.close()
            await self._read_store.close()

    async def _verify(self, last_number: int) -> tuple[WriteAuditFindings | None, ProbeFailure | None]:
        """Read back the records up to `last_number`. Return the findings, or a failure if the result is inconclusive.

        A write may take time to become visible, for example while it is in a queue or on its way to a replica. Missing
        records therefore count as lost only if another read finds at least as many missing. The second read is delayed
        by `settle_seconds`, so that even the last write has that long to become visible. As long as no write from after
        the faults is visible, the store has until the end of its recovery time.

        A listing that is paginated looks like a loss, and yields no result. A page of the oldest records ends before
        the last confirmed write, and a page of the newest records shows fewer of the audited ones on the second read. A
        read that finds no record yields no result either, since the load has also written after the faults.
        """
        confirmed_count = self._write_log.count_confirmed(last_number)
        failure: ProbeFailure = ReadBackTimeout()
        if not confirmed_count:
            return None, NothingToVerify(self._write_failure)
        previous_findings: WriteAuditFindings | None = None
        settle_seconds = self._audit_spec.settle_seconds
        now = asyncio.get_running_loop().time
        deadline = max(now(), self._recovery_deadline) + self._assignment.read_timeout_seconds + settle_seconds
        try:
            async with asyncio.timeout_at(deadline):
                while True:
                    try:
                        findings, highest_number = await self._read_back(last_number)
                    except _STORE_ERRORS as error:
                        failure = ReadBackFailed(_store_failure(error, self._load.timeout_seconds))
                    else:
                        may_be_recovering = (
                            highest_number <= self._last_number_under_faults and now() < self._recovery_deadline
                        )
                        is_stable = (
                            previous_findings is not None and findings.lost.count >= previous_findings.lost.count
                        )
                        if not findings.lost.count or (is_stable and not may_be_recovering):
                            break
                        if previous_findings is None:
                            await asyncio.sleep(settle_seconds)
                        previous_findings = findings
                        failure = RecordsStillAppearing()
                    await asyncio.sleep(_REREAD_INTERVAL_SECONDS)
        except TimeoutError:
            return None, failure
        # If the store may return only one page of records, the missing records could be on another page. The result is
        # inconclusive if the response ends before the last confirmed write, or if more records are missing than in the
        # previous read.
        if (
            findings.lost.count
            and previous_findings is not None
            and not self._read_store.reads_all_records
            and highest_number
        ):
            if self._write_log.count_confirmed(highest_number) < confirmed_count:
                return None, NewestRecordsMissing(highest_number)
            if findings.lost.count > previous_findings.lost.count:
                return None, RecordsDisappearing()
        # If no record is found at all, a wrong read URL is more likely than a total loss.
        if findings.lost.count == confirmed_count:
            return None, NoRecordsListed(confirmed_count)
        return findings, None

    async def _read_back(self, last_number: int) -> tuple[WriteAuditFindings, int]:
        """Read the store once. Return the findings and the highest stored record number (0 if there is none).

        Some services answer 500 for a record that does not exist. That is tolerated for writes that were never
        confirmed. For a confirmed write, the read fails, unless the audit's `missingStatus` says that the status means
        "missing".
        """
        if not self._has_lease():
            raise StoreOperationError(SenderWithoutLease())
        # Force a new connection, because an old one may lead to a server that is no longer the primary.
        await self._read_store.close()
        numbers = await self._read_store.read(last_number)
        for number, failure in self._read_store.unreadable_records.items():
            if self._write_log.is_confirmed(number):
                raise StoreOperationError(failure)  # An error does not prove that the record is lost.
        findings = self._write_log.compare(numbers, last_number, ordered=self._audit_spec.ordered)
        return findings, max(numbers, default=0)


def _store_failure(error: Exception, timeout_seconds: float) -> StoreFailure:
    """Classify the error of a write or a read."""
    if isinstance(error, StoreOperationError):
        return error.failure
    if isinstance(error, ProbeUnavailableError):
        assert isinstance(error.failure, SessionFailure), "a store's client fails in no other way"
        return error.failure
    if isinstance(error, TimeoutError):
        return ResponseTimeout(timeout_seconds)
    if isinstance(error, ValueError):
        return request_failure(error)
    return StoreRequestFailed(describe_connect_error(error) if isinstance(error, OSError) else str(error))
