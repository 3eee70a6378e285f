"""The write audit of one load on one node: logs each write, and reads the records back after the faults.

Each request of a load writes a numbered record to a data store. A write is *confirmed* if the store acknowledges it.
The audit compares the stored records with its own log of writes, which reveals confirmed writes that were lost,
duplicated or reordered. The load's `audit` field holds the audit's settings.

Verification is delayed, because a demoted server confirms writes for a few seconds before it discards them, and a queue
or a replica shows writes late. The load continues meanwhile, because probes may be evaluating its traffic. Only the
earlier writes are verified.

If the writes are jobs, they are also read back all the time (see `jobs`). A load may outlast its task. Each task then
has a *round*, with its own counts and its own verification, while the numbers of the records go on.
"""

import asyncio
import contextlib
import secrets
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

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
from raftchaos.probes.write_audit import jobs
from raftchaos.probes.write_audit.http import StoreOperationError, open_http_stores

_STORE_ERRORS: Final = (
    StoreOperationError,
    OSError,
    ValueError,
    OverflowError,
    ProbeUnavailableError,
)
_REREAD_INTERVAL_SECONDS: Final = 2.0
_POLL_SECONDS: Final = 0.05
"""The interval at which the verification checks on the writes and the jobs that it waits for."""
_LIST_TIMEOUT_SECONDS: Final = 15.0
"""The time for reading a list of all finished jobs. A read that hangs since a fault would hide the recovery."""
_MAX_PAUSE_SECONDS: Final = 5.0
"""The longest pause between two reads of that list."""


@dataclass(slots=True)
class _Round:
    """The part of an audit that belongs to one task."""

    task: str
    first_number: int
    """The first write to verify. It may be one that the previous round has left over."""
    done_before: int
    """The number of jobs that were done in earlier rounds."""
    confirmed: int = 0
    failed: int = 0
    write_failure: StoreFailure | None = None
    """The last failure before any write was confirmed."""
    faults_ended_at: float | None = None
    last_number_under_faults: int = 0
    recovery_deadline: float = 0.0
    """The time of the event loop by which the store must have recovered."""
    accepts_writes_since: float | None = None
    """The time at which the first write that began after the faults was confirmed, or None if none has been."""
    last_verified_number: int | None = None
    """The last write that was compared with the store, or None if no comparison has succeeded."""
    is_finished: bool = False
    is_due: asyncio.Event = field(default_factory=asyncio.Event)
    is_replaced: asyncio.Event = field(default_factory=asyncio.Event)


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
        # The largest number of nodes that have shared the load in this round.
        self._sender_count = assignment.sender_count
        self.response_checker = ResponseChecker()
        """The checker that decides whether an HTTP response confirms a write."""
        self._write_store, self._read_store = open_http_stores(
            load, load.audit.read, self._audit_id, access, key, write_checker=self.response_checker
        )
        self._job_store = self._read_store.copy_reader()
        self._started_at = asyncio.get_running_loop().time()
        self._jobs = jobs.JobTracker(self._elapsed_seconds)
        self._read_failure: StoreFailure | None = None
        self._round = _Round(assignment.task, first_number=1, done_before=0)
        self._has_news = False
        self._final_report: WriteAuditStatus | None = None
        """The report of the verification, until it is taken."""
        self.update(assignment)

    def update(self, assignment: WriteAuditRequest) -> None:
        """Apply the latest assignment from the main process. Its `is_due` flag means that the faults have ended."""
        self._assignment = assignment
        if assignment.task != self._round.task:
            self._begin_round(assignment)
        self._sender_count = max(self._sender_count, assignment.sender_count)
        if assignment.is_due and not self._round.is_due.is_set():
            self._round.faults_ended_at = self._elapsed_seconds()
            self._round.last_number_under_faults = self._write_log.last_number
            self._round.recovery_deadline = asyncio.get_running_loop().time() + assignment.recovery_seconds
            self._round.is_due.set()

    def _begin_round(self, assignment: WriteAuditRequest) -> None:
        """Begin the round of the next task, which also verifies the writes since the last verification.

        If the previous task has ended without one, its faults may have lost writes, for which the next is not to blame.
        """
        verified_number = self._round.last_verified_number
        first_number = 1 + (self._write_log.last_number if verified_number is None else verified_number)
        self._jobs.forget_overtaken(first_number)
        self._round.is_replaced.set()
        self._round = _Round(assignment.task, first_number, done_before=self._jobs.done_count)
        self._sender_count = assignment.sender_count
        self._final_report = None

    def take_report(self) -> WriteAuditStatus | None:
        """Return the report to send to the main process, if there is one. Call this once a second."""
        report = self._final_report
        if report is None and (self._has_news or self._assignment.follows_jobs):
            report = self._status()
        self._final_report = None
        self._has_news = False
        if report is None:
            return None
        # The leader relates both ages to the time of sending.
        now = self._elapsed_seconds()
        last_done_at = self._jobs.last_done_at
        return replace(
            report,
            age_ms=int(1000 * now),
            last_done_age_ms=None if last_done_at is None else int(1000 * (now - last_done_at)),
        )

    def _elapsed_seconds(self) -> float:
        return asyncio.get_running_loop().time() - self._started_at

    def _status(self) -> WriteAuditStatus:
        """Return the current status, without the ages that `take_report` adds."""
        return WriteAuditStatus(
            log_name=self._audit_id,
            age_ms=0,
            sender_count=self._sender_count,
            confirmed=self._round.confirmed,
            failed=self._round.failed,
            failure=None if self._round.confirmed else self._round.write_failure,
            done=self._jobs.done_count - self._round.done_before,
            oldest_waiting_ms=int(1000 * self._jobs.longest_wait()),
            waiting=self._jobs.count_waiting(),
            read_status=self._job_store.last_read_status,
            read_failure=self._read_failure,
            task=self._round.task,
        )

    async def run(self) -> None:
        """Follow the jobs and verify the writes of each round until cancelled. Then close the connections."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._follow_jobs())
                while True:
                    current_round = self._round
                    verification = group.create_task(self._verify_when_due(current_round))
                    await current_round.is_replaced.wait()
                    verification.cancel()
        finally:
            await self._write_store.close()
            await self._read_store.close()
            await self._job_store.close()

    # ---- Writing

    async def prepare(self) -> None:
        """Prepare the next write, for example by logging in. Raises ProbeUnavailableError."""
        try:
            await self._write_store.prepare()
        except ProbeUnavailableError as error:
            self._count_write(_store_failure(error, self._load.timeout_seconds))
            raise

    async def write(self) -> tuple[int, StoreFailure | None]:
        """Write the next record. Retry as often as the audit's settings allow, within the load's timeout.

        Returns:
            A pair of the last response's HTTP status (0 if there is none) and the failure (None if the write was
            confirmed).
        """
        sent_at = self._elapsed_seconds()
        number = self._write_log.begin_write(sent_at)
        own_round = self._round
        is_after_faults = own_round.is_due.is_set()
        is_confirmed = False  # A cancelled write is recorded as unconfirmed.
        try:
            status, failure = await self._write_with_retries(number)
            is_confirmed = failure is None
        finally:
            self._write_log.end_write(number, self._elapsed_seconds(), confirmed=is_confirmed)
        if is_confirmed and is_after_faults and own_round.accepts_writes_since is None:
            own_round.accepts_writes_since = self._elapsed_seconds()
        if is_confirmed and self._assignment.follows_jobs and number <= limits.MAX_AUDITED_WRITES:
            self._jobs.add(number, sent_at)
        self._count_write(failure)
        return status, failure

    def _count_write(self, failure: StoreFailure | None) -> None:
        """Count a write. The first confirmed one is news, and before it each failure that differs from the last."""
        current_round = self._round
        if not (current_round.confirmed or current_round.is_finished):
            self._has_news |= failure is None or failure != current_round.write_failure
            current_round.write_failure = failure
        if failure is None:
            current_round.confirmed += 1
        else:
            current_round.failed += 1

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

    # ---- Following jobs

    async def _follow_jobs(self) -> None:
        """Read waiting jobs back, in one pass a second."""
        pause_seconds = jobs.PASS_SECONDS
        while True:
            await asyncio.sleep(pause_seconds)
            if not (self._jobs.count_waiting() and self._has_lease()):
                pause_seconds = jobs.PASS_SECONDS
                continue
            started_at = self._elapsed_seconds()
            if self._job_store.reads_all_records:
                await self._jobs.read_some(self._read_job)
                pause_seconds = max(0.0, started_at + jobs.PASS_SECONDS - self._elapsed_seconds())
            else:
                await self._list_jobs()
                # A long list is costly for the service, so it is read at most half of the time.
                pause_seconds = max(jobs.PASS_SECONDS, min(self._elapsed_seconds() - started_at, _MAX_PAUSE_SECONDS))

    async def _read_job(self, number: int) -> bool | None:
        """Return whether a job is done, or None if that could not be read."""
        try:
            is_done = await self._job_store.has_record(number)
        except _STORE_ERRORS as error:
            self._read_failure = _store_failure(error, self._load.timeout_seconds)
            return None
        self._read_failure = None
        return is_done

    async def _list_jobs(self) -> None:
        read_at = self._elapsed_seconds()
        try:
            async with asyncio.timeout(_LIST_TIMEOUT_SECONDS):
                numbers = await self._job_store.read(self._write_log.last_number)
        except _STORE_ERRORS as error:
            self._read_failure = _store_failure(error, _LIST_TIMEOUT_SECONDS)
        else:
            self._read_failure = None
            self._jobs.on_listed(numbers, read_at)

    async def _wait_for_jobs(self, numbers: range) -> None:
        """Wait until these jobs are done, or until the rest of them cannot be waiting in a backlog.

        That is so once a job that was accepted after all of them is done, and none of them has finished for
        `settle_seconds`.
        """
        self._jobs.forget_read_delay()
        waiting_count = self._jobs.count_waiting(numbers)
        last_change_at = self._elapsed_seconds()
        while waiting_count:
            is_quiet = self._elapsed_seconds() - last_change_at >= self._audit_spec.settle_seconds
            if is_quiet and self._jobs.highest_done >= numbers.stop:
                return
            await asyncio.sleep(_POLL_SECONDS)
            if (current_count := self._jobs.count_waiting(numbers)) != waiting_count:
                waiting_count = current_count
                last_change_at = self._elapsed_seconds()

    # ---- Verification after the faults

    async def _verify_when_due(self, own_round: _Round) -> None:
        """Verify the writes of a round once the store has recovered, and prepare the final report."""
        await own_round.is_due.wait()
        # A store that does not recover is reported by the load's recovery check, but its records are still read.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(own_round.recovery_deadline):
                while self._recovered_at(own_round) is None:  # noqa: ASYNC110 - It depends on writes and on reads.
                    await asyncio.sleep(_POLL_SECONDS)
        recovered_at = self._recovered_at(own_round) or self._elapsed_seconds()
        await asyncio.sleep(recovered_at + self._audit_spec.settle_seconds - self._elapsed_seconds())
        last_number = min(self._write_log.last_number, limits.MAX_AUDITED_WRITES)
        overflow_failure = TooManyWrites(last_number) if self._write_log.last_number > last_number else None
        while not self._write_log.all_ended(last_number):  # noqa: ASYNC110 - Every write has a timeout.
            await asyncio.sleep(_POLL_SECONDS)
        numbers = range(own_round.first_number, last_number + 1)
        findings, failure = await self._verify(own_round, numbers)
        if own_round is not self._round:
            return
        own_round.is_finished = True
        own_round.last_verified_number = None if findings is None else last_number
        confirmed_count = self._write_log.count_confirmed(last_number, numbers.start)
        self._final_report = replace(
            self._status(),
            confirmed=confirmed_count,
            failed=len(numbers) - confirmed_count,
            is_final=True,
            findings=findings,
            failure=failure or overflow_failure,
        )

    def _recovered_at(self, own_round: _Round) -> float | None:
        """Return since when the store confirms writes again, and finishes jobs if it has any, or None until then."""
        if own_round.accepts_writes_since is None or not self._assignment.follows_jobs:
            return own_round.accepts_writes_since
        done_at = self._jobs.last_done_at or 0.0
        return max(done_at, own_round.accepts_writes_since) if done_at > (own_round.faults_ended_at or 0.0) else None

    async def _verify(self, own_round: _Round, numbers: range) -> tuple[WriteAuditFindings | None, ProbeFailure | None]:
        """Read back the records with these numbers. Return the findings, or a failure if the result is inconclusive.

        A write may take time to become visible, for example while it is in a queue or on its way to a replica. Missing
        records therefore count as lost only if another read finds at least as many missing. The second read is delayed
        by `settle_seconds`, so that even the last write has that long to become visible. As long as no write from after
        the faults is visible, the store has until the end of its recovery time.

        Jobs that were seen are read again, since the store may have discarded them. Those that were never seen need no
        second read, because `_wait_for_jobs` has given them their time.

        A listing that is paginated looks like a loss, and yields no result. A page of the oldest records ends before
        the last confirmed write, and a page of the newest records shows fewer of the audited ones on the second read. A
        read that finds no record yields no result either, since the load has also written after the faults.
        """
        confirmed_count = self._write_log.count_confirmed(numbers.stop - 1, numbers.start)
        if not confirmed_count:
            return None, NothingToVerify(own_round.write_failure)
        failure: ProbeFailure = ReadBackTimeout()
        previous_findings: WriteAuditFindings | None = None
        settle_seconds = self._audit_spec.settle_seconds
        now = asyncio.get_running_loop().time
        deadline = max(now(), own_round.recovery_deadline) + self._assignment.read_timeout_seconds + settle_seconds
        unseen_count = 0
        try:
            async with asyncio.timeout_at(deadline):
                while True:
                    if self._jobs.count_waiting(numbers) not in (0, unseen_count):
                        failure = RecordsStillAppearing()
                        await self._wait_for_jobs(numbers)
                    unseen_count = self._jobs.count_waiting(numbers)
                    try:
                        findings, highest_number = await self._read_back(numbers)
                    except _STORE_ERRORS as error:
                        failure = ReadBackFailed(_store_failure(error, self._load.timeout_seconds))
                    else:
                        if not findings.lost.count:
                            break
                        failure = RecordsStillAppearing()
                        if self._jobs.count_waiting(numbers) < unseen_count:
                            continue
                        if findings.lost.count == unseen_count and self._read_store.reads_all_records:
                            break
                        may_be_recovering = (
                            highest_number <= own_round.last_number_under_faults and now() < own_round.recovery_deadline
                        )
                        is_stable = (
                            previous_findings is not None and findings.lost.count >= previous_findings.lost.count
                        )
                        if is_stable and not may_be_recovering:
                            break
                        if previous_findings is None:
                            await asyncio.sleep(settle_seconds)
                        previous_findings = findings
                    await asyncio.sleep(_REREAD_INTERVAL_SECONDS)
        except TimeoutError:
            return None, failure
        doubt = self._doubt_about_loss(numbers, findings, previous_findings, highest_number)
        return (findings, None) if doubt is None else (None, doubt)

    def _doubt_about_loss(
        self,
        numbers: range,
        findings: WriteAuditFindings,
        previous_findings: WriteAuditFindings | None,
        highest_number: int,
    ) -> ProbeFailure | None:
        """Return why the records that two reads have missed may exist all the same, or None."""
        confirmed_count = self._write_log.count_confirmed(numbers.stop - 1, numbers.start)
        # If the store may return only one page of records, the missing records could be on another page. The result is
        # inconclusive if the response ends before the last confirmed write, or if more records are missing than in the
        # previous read.
        if (
            findings.lost.count
            and previous_findings is not None
            and not self._read_store.reads_all_records
            and highest_number
        ):
            if self._write_log.count_confirmed(highest_number, numbers.start) < confirmed_count:
                return NewestRecordsMissing(highest_number)
            if findings.lost.count > previous_findings.lost.count:
                return RecordsDisappearing()
        # If no record is found at all, a wrong read URL is more likely than a total loss.
        return NoRecordsListed(confirmed_count) if findings.lost.count == confirmed_count else None

    async def _read_back(self, numbers: range) -> tuple[WriteAuditFindings, int]:
        """Read the store once. Return the findings and the highest stored record number (0 if there is none).

        Some services answer 500 for a record that does not exist. That is tolerated for writes that were never
        confirmed. For a confirmed write, the read fails, unless the audit's `missingStatus` says that the status means
        "missing".
        """
        if not self._has_lease():
            raise StoreOperationError(SenderWithoutLease())
        # Force a new connection, because an old one may lead to a server that is no longer the primary.
        await self._read_store.close()
        stored_numbers = await self._read_store.read(numbers.stop - 1, numbers.start)
        self._jobs.on_found(stored_numbers)
        for number, failure in self._read_store.unreadable_records.items():
            if self._write_log.is_confirmed(number):
                raise StoreOperationError(failure)  # An error does not prove that the record is lost.
        findings = self._write_log.compare(
            stored_numbers, numbers.stop - 1, ordered=self._audit_spec.ordered, first_number=numbers.start
        )
        return findings, max(stored_numbers, default=0)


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
