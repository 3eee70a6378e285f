"""The check of a queue's workers around a period of faults, for `audit_jobs` of the pytest fixture.

The caller keeps submitting jobs at its own rate. Before the faults, the audit confirms that jobs get done at all, and
can build a backlog. After the faults, it waits until the queue accepts jobs again and nothing is missing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from raftchaos.probes.jobs.tracker import POLL_INTERVAL_SECONDS, JobTracker
from raftchaos.probes.results.job_ledger import JobFindings
from raftchaos.probes.results.probe_failures import (
    BacklogNotReached,
    CompletionsTruncated,
    JobLedgerFailure,
    JobsRepeatedWithoutFault,
    NoJobAccepted,
    NoJobDone,
    ProducerUnresponsive,
)

_FURTHER_JOBS_SECONDS: Final = 2.0
"""For how long after the first accepted job the jobs that follow the faults are also checked.

One job would not be enough, because of several workers only one may have stopped working.
"""


class JobAudit:
    """Checks that the jobs of a tracker are done, once, despite faults."""

    def __init__(self, tracker: JobTracker, *, timeout_seconds: float, backlog: int, allows_duplicates: bool) -> None:
        """Create the audit.

        Args:
            timeout_seconds: The time in which a working producer replies to a job.
            backlog: The number of jobs that should be waiting when the faults begin.
            allows_duplicates: Whether a job may be done more than once.
        """
        self._tracker = tracker
        self._ledger = tracker.ledger
        self._timeout_seconds = timeout_seconds
        self._wanted_backlog = backlog
        self._allows_duplicates = allows_duplicates
        self._reached_backlog = 0

    def not_ready_reason(self) -> JobLedgerFailure | None:
        """Return why the faults should not begin yet, or None if they may."""
        tracker = self._tracker
        summary = self._ledger.summarize(tracker.now())
        if failure := tracker.producer_failure or tracker.read_failure:
            return failure
        if not summary.accepted:
            return self._hung_producer() or NoJobAccepted(tracker.last_refusal)
        if not summary.done:
            return NoJobDone()
        if summary.done_twice.count and not self._allows_duplicates:
            return JobsRepeatedWithoutFault()
        # The workers take jobs while the backlog is being built, so it is rarely complete.
        if 2 * self._reached_backlog < self._wanted_backlog:
            return BacklogNotReached(self._reached_backlog, self._wanted_backlog)
        return None

    async def fill_backlog(self, may_submit: Callable[[], bool]) -> None:
        """Submit as many jobs as the backlog lacks, unless the queue fails or `may_submit` returns false.

        Raises:
            JobLedgerError: The producer does not work.
        """
        for _ in range(self._wanted_backlog - self._ledger.backlog()):
            if not may_submit() or await self._tracker.submit(self._timeout_seconds) is not None:
                break
        await self._tracker.refresh()
        self._reached_backlog = max(self._reached_backlog, self._ledger.backlog())

    async def verify(self, faults_ended_at: float, recovery_seconds: float, settle_seconds: float) -> JobFindings:
        """Wait until nothing is missing, or until the time for the recovery is over, and return what was found.

        Args:
            faults_ended_at: The end of the last fault, on the tracker's clock.
            recovery_seconds: How long after that the queue may refuse jobs, and jobs may remain undone.
            settle_seconds: How long after that to keep looking for repeated jobs, even if nothing is missing.
        """
        tracker = self._tracker
        ledger = self._ledger
        deadline = faults_ended_at + recovery_seconds
        earlier_jobs = range(1, 1 + sum(job.submitted_at <= faults_ended_at for job in ledger.jobs()))

        def later_replies() -> set[str | None]:
            return {job.reply for job in ledger.jobs(range(earlier_jobs.stop, ledger.last_number + 1))}

        await self._wait(lambda: "accepted" in later_replies() or tracker.producer_failure is not None, deadline)
        accepts_jobs_again = "accepted" in later_replies()
        if accepts_jobs_again:
            await asyncio.sleep(_FURTHER_JOBS_SECONDS)
            # One accepted job proves little: a producer may lose its connection just after it, and never reconnect.
            await self._wait(lambda: self._was_last_job_accepted() or tracker.producer_failure is not None, deadline)
            accepts_jobs_again = self._was_last_job_accepted()
        # A job that still awaits its reply could be accepted at the last moment, with no time left to be done.
        numbers = range(1, ledger.last_number + (1 if tracker.unanswered_seconds is None else 0))
        latest_jobs_deadline = max(deadline, tracker.now() + self._timeout_seconds)
        await self._wait(lambda: tracker.read_failure is None and not ledger.backlog(numbers), deadline)
        if not ledger.backlog(earlier_jobs):  # Jobs that were accepted just before the deadline need some time too.
            await self._wait(lambda: not ledger.backlog(numbers), latest_jobs_deadline)
        if not ledger.backlog(numbers):
            await self._wait(lambda: tracker.producer_failure is not None, faults_ended_at + settle_seconds)
        await self._wait_for_pending_reply()
        await tracker.refresh()

        now = tracker.now()
        summary = replace(ledger.summarize(now, numbers), done_twice=ledger.summarize(now).done_twice)
        failure = tracker.read_failure
        has_defects = summary.not_done.count or (summary.done_twice.count and not self._allows_duplicates)
        if has_defects and tracker.reader.has_gaps:
            failure = failure or CompletionsTruncated()
        failure = failure or tracker.producer_failure or self._hung_producer()
        if not accepts_jobs_again and "refused" not in later_replies():
            failure = failure or NoJobAccepted()
        return JobFindings(
            summary,
            waited_seconds=now - faults_ended_at,
            drain_seconds=None if summary.not_done.count else ledger.drain_seconds(faults_ended_at, earlier_jobs),
            lasting_refusal=None if accepts_jobs_again or failure else tracker.last_refusal,
            failure=failure,
        )

    def _was_last_job_accepted(self) -> bool:
        """Return whether the producer's latest reply was an acceptance."""
        return next((job.reply for job in reversed(self._ledger.jobs()) if job.reply), None) == "accepted"

    async def _wait_for_pending_reply(self) -> None:
        """Wait until the producer has answered its current job, has failed, or counts as hung."""
        tracker = self._tracker
        number = self._ledger.last_number

        def is_decided() -> bool:
            is_answered = tracker.unanswered_seconds is None or self._ledger.last_number > number
            return is_answered or self._hung_producer() is not None

        await self._wait(is_decided, tracker.now() + self._timeout_seconds + POLL_INTERVAL_SECONDS)

    def _hung_producer(self) -> ProducerUnresponsive | None:
        seconds = self._tracker.unanswered_seconds
        return ProducerUnresponsive(seconds) if seconds is not None and seconds > self._timeout_seconds else None

    async def _wait(self, is_over: Callable[[], bool], deadline: float) -> None:
        while not is_over() and self._tracker.now() < deadline:  # noqa: ASYNC110 - The ledger changes by polling.
            await asyncio.sleep(min(POLL_INTERVAL_SECONDS, deadline - self._tracker.now()))
