"""The job ledger of one load on one node: submits a job for each request, and reports what becomes of the jobs.

This module runs in the sandboxed load process, which can neither run commands nor read files. The privileged helper
does both for it (`raftchaos.probes.write_audit.job_operations`).
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Mapping
from typing import Any

import aiohttp
from msgspec import convert
from multidict import CIMultiDict

from raftchaos.core.stats.job_ledger import JobFindings, JobLedger
from raftchaos.core.stats.write_audit import WriteAuditRequest, WriteAuditStatus
from raftchaos.jobs.audit import JobAudit
from raftchaos.jobs.completions import CompletionReader, count_response
from raftchaos.jobs.errors import JobLedgerError
from raftchaos.jobs.tracker import JobTracker, new_ledger_id
from raftchaos.model.http_requests import RequestPlan, split_origin
from raftchaos.model.load_parameters import LoadParameters
from raftchaos.model.reasons.probe_failure_text import describe_failure
from raftchaos.model.state.probe_failures import (
    CompletionsUnreadable,
    JobLedgerFailure,
    JobRefused,
    NoJobAccepted,
    ProbeFailure,
    ProducerNotStarted,
    ResponseTimeout,
)
from raftchaos.probes.base import ProbeAccess, ProbeUnavailableError
from raftchaos.probes.http.response_checks import ResponseChecker
from raftchaos.probes.response import HttpResponse, drain_response
from raftchaos.probes.service_client import HttpRequest, ServiceClient, ServiceUnreachableError


async def _call_helper(
    access: ProbeAccess, key: str, arguments: tuple[str, str], failure_type: Callable[[str], JobLedgerFailure]
) -> Any:
    """Call the privileged helper, and raise any error as a JobLedgerError, by default of `failure_type`."""
    try:
        return await access.run_privileged(key, *arguments)
    except OSError as error:
        raise JobLedgerError(failure_type(str(error))) from None
    except ProbeUnavailableError as error:
        if isinstance(error.failure, JobLedgerFailure):
            raise JobLedgerError(error.failure) from None
        raise JobLedgerError(failure_type(describe_failure(error.failure))) from None


class _HelperProducer:
    """The producer that the privileged helper runs. The helper ends it when the load is withdrawn."""

    def __init__(self, access: ProbeAccess, key: str) -> None:
        self._access = access
        self._key = key

    async def submit(self, job_id: str) -> JobRefused | None:
        reply = await _call_helper(self._access, self._key, ("submit", job_id), ProducerNotStarted)
        return None if reply is None else JobRefused(reply)

    async def close(self) -> None:
        pass


class _HelperReader(CompletionReader):
    """The file or command that the privileged helper reads."""

    def __init__(self, access: ProbeAccess, key: str, ledger_id: str) -> None:
        self._access = access
        self._key = key
        self._ledger_id = ledger_id

    async def _read(self) -> Mapping[int, int]:
        reply = await _call_helper(self._access, self._key, ("read", self._ledger_id), CompletionsUnreadable)
        totals, self.has_gaps = convert(reply, tuple[list[tuple[int, int]], bool])
        return dict(totals)


class _ServiceReader(CompletionReader):
    """A URL that is requested under the same restrictions as that of any other load."""

    def __init__(self, access: ProbeAccess, load: LoadParameters, url: str, ledger_id: str) -> None:
        origin, _ = split_origin(url)
        self._plan = RequestPlan(origin, {}, (), (), ca_file=load.ca_file, verify=load.verify)
        self._request = HttpRequest("GET", url, CIMultiDict({"User-Agent": "raftchaos"}), None)
        self._client = ServiceClient(access)
        self._ledger_id = ledger_id

    async def _read(self) -> Mapping[int, int]:
        totals: dict[int, int] = {}

        async def count(response: aiohttp.ClientResponse) -> HttpResponse:
            totals.update(await count_response(response, self._ledger_id))
            return await drain_response(response)

        try:
            await self._client.send(self._plan, self._request, "never", count)
        except (ServiceUnreachableError, ProbeUnavailableError) as error:
            raise JobLedgerError(CompletionsUnreadable(describe_failure(error.failure))) from None
        return totals


class JobRecorder:
    """Submits and counts the jobs of one load. It has the interface of `WriteAuditRecorder`."""

    def __init__(
        self, assignment: WriteAuditRequest, access: ProbeAccess, has_lease: Callable[[], bool], key: str = ""
    ) -> None:
        load = assignment.load_parameters
        assert load.audit is not None
        self._spec = load.audit
        self._timeout_seconds = load.timeout_seconds
        self._has_lease = has_lease
        self._assignment = assignment
        self._sender_count = assignment.sender_count
        self._ledger = JobLedger(new_ledger_id())
        reader: CompletionReader = _HelperReader(access, key, self._ledger.id)
        if self._spec.read_url is not None:
            reader = _ServiceReader(access, load, self._spec.read_url, self._ledger.id)
        self._tracker = JobTracker(self._ledger, _HelperProducer(access, key), reader)
        self._audit = JobAudit(
            self._tracker,
            timeout_seconds=load.timeout_seconds,
            backlog=-(-self._spec.backlog // assignment.sender_count),  # This node's share, rounded up.
            allows_duplicates="duplicated" in (self._spec.allow or ()),
        )
        self._opened_at = self._tracker.now()
        self._before_faults_at = self._opened_at
        """The latest time at which, as far as this node knew, no fault had begun."""
        self._wake = asyncio.Event()
        """Set when a job was accepted or the faults have ended. A paused load therefore builds no backlog."""
        self._findings: JobFindings | None = None
        self.response_checker = ResponseChecker()
        """Unused, because the load has no HTTP responses."""

    def update(self, assignment: WriteAuditRequest) -> None:
        """Apply the latest assignment from the main process."""
        self._assignment = assignment
        self._sender_count = max(self._sender_count, assignment.sender_count)
        if not assignment.have_faults_begun:
            self._before_faults_at = self._tracker.now()
        if assignment.is_due:
            self._wake.set()

    def take_report(self) -> WriteAuditStatus:
        """Return the current status. It is sent every second, for the chart of the backlog."""
        now = self._tracker.now()
        summary = self._ledger.summarize(now)
        return WriteAuditStatus(
            self._ledger.id,
            age_ms=int(1000 * (now - self._opened_at)),
            sender_count=self._sender_count,
            confirmed=summary.accepted,
            failed=summary.refused,
            is_final=self._findings is not None,
            failure=None if self._assignment.have_faults_begun else self._audit.not_ready_reason(),
            backlog=summary.not_done.count,
            job_findings=self._findings,
        )

    async def prepare(self) -> None:
        """Do nothing, because a job needs no login."""

    async def write(self) -> tuple[int, ProbeFailure | None]:
        """Submit a job. Return 0 in place of an HTTP status, and the failure or None. Raises ProbeUnavailableError."""
        try:
            failure = await self._tracker.submit(self._timeout_seconds)
        except JobLedgerError as error:
            raise ProbeUnavailableError(error.failure) from None
        if isinstance(failure, ResponseTimeout) and self._ledger.job(1).reply is None:
            raise ProbeUnavailableError(NoJobAccepted())  # The start of the producer says nothing about the queue.
        if failure is None:
            self._wake.set()
        return 0, failure

    async def run(self) -> None:
        """Keep up the backlog until the faults begin, verify the jobs after them, and then wait until cancelled."""
        async with self._tracker:
            while not self._assignment.is_due:
                await self._wake.wait()
                self._wake.clear()
                if self._spec.backlog and self._may_fill_backlog():
                    with contextlib.suppress(JobLedgerError):  # The tracker keeps the failure for the next report.
                        await self._audit.fill_backlog(self._may_fill_backlog)
            self._findings = await self._audit.verify(
                self._faults_ended_at(), self._assignment.recovery_seconds, self._spec.settle_seconds or 0.0
            )
            await asyncio.Event().wait()

    def _faults_ended_at(self) -> float:
        """Return the end of the last fault on the tracker's clock.

        A hook or an election may have delayed the news for any length of time. The time comes from the leader's clock,
        so it is limited to the period in which the faults can have ended.
        """
        now = self._tracker.now()
        seconds_ago = time.time() - self._assignment.faults_ended_ms / 1000
        return min(max(self._before_faults_at, now - seconds_ago), now)

    def _may_fill_backlog(self) -> bool:
        return self._has_lease() and not self._assignment.have_faults_begun
