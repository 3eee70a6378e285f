"""Evaluate a job ledger: whether the workers of a queue did every accepted job, did it once, and did it in time.

A load with a `command` submits jobs, and each node that sends the load keeps its own ledger. Such a load is a kind of
write audit, so the rules of `raftchaos.core.evaluation.write_audit` about lost nodes apply here too.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftchaos.core.evaluation.retry_analysis import AssertionFinding
from raftchaos.core.evaluation.write_audit import WriteAuditEvaluator
from raftchaos.core.stats.job_ledger import JobFindings, JobGroup
from raftchaos.model.reasons.assertions import (
    BacklogDrained,
    BacklogNotDrained,
    DefectiveJobs,
    JobsCounted,
    JobsNotCounted,
    JobsStillRefused,
)
from raftchaos.model.reasons.observations import JobsNotReady
from raftchaos.model.state.probe_failures import CompletionsTruncated, CompletionsUnreadable, ProducerFailure
from raftchaos.records.record import MAX_INT64

READY_TIMEOUT_SECONDS: Final = 30.0
"""The longest wait for the first job to be done and the backlog to be built. It includes the start of the producer."""


def evaluate_jobs(
    load: str, findings: Sequence[JobFindings], *, allows_duplicates: bool, has_lost_ledger: bool = False
) -> AssertionFinding:
    """Evaluate whether every accepted job was done once, and whether the queue accepts jobs again.

    A defect counts even if other evidence is missing, but a pass needs all of it.

    Args:
        findings: The findings of each ledger.
        has_lost_ledger: Whether a node submitted jobs and delivered no findings.
    """
    gap = _evidence_gap(load, findings, has_lost_ledger)
    counted = _count(load, findings)
    if counted.not_done or (counted.done_twice and not allows_duplicates):
        return AssertionFinding(counted, False)
    for ledger in findings:
        if ledger.lasting_refusal is not None:
            return AssertionFinding(JobsStillRefused(load, ledger.waited_seconds, ledger.lasting_refusal), False)
    return AssertionFinding(gap) if gap else AssertionFinding(counted, True)


def evaluate_drain(
    load: str, findings: Sequence[JobFindings], limit_seconds: float, *, has_lost_ledger: bool = False
) -> AssertionFinding:
    """Evaluate whether the backlog was gone within `limit_seconds` of the last fault."""
    counted = _count(load, findings)
    if counted.not_done:
        reason = BacklogNotDrained(load, counted.not_done.count, counted.waited_seconds, limit_seconds)
        return AssertionFinding(reason, False)
    if gap := _evidence_gap(load, findings, has_lost_ledger):
        return AssertionFinding(gap)
    drained = BacklogDrained(load, counted.drain_seconds, limit_seconds)
    return AssertionFinding(drained, counted.drain_seconds <= limit_seconds)


def _evidence_gap(load: str, findings: Sequence[JobFindings], has_lost_ledger: bool) -> JobsNotCounted | None:
    failure = next((ledger.failure for ledger in findings if ledger.failure), None)
    return JobsNotCounted(load, failure) if failure or has_lost_ledger or not findings else None


def _count(load: str, findings: Sequence[JobFindings]) -> JobsCounted:
    """Merge the findings of all ledgers. If the nodes' delays differ, the longest are reported."""
    # A ledger that could not read all completions would report jobs as not done although they are.
    fully_read = [
        ledger for ledger in findings if not isinstance(ledger.failure, CompletionsUnreadable | CompletionsTruncated)
    ]
    # A file that was rewritten may repeat completions that had already been read.
    read_once = [ledger for ledger in findings if not isinstance(ledger.failure, CompletionsTruncated)]
    delays = [ledger.summary.delays for ledger in findings if ledger.summary.delays]
    return JobsCounted(
        load,
        accepted=min(MAX_INT64, sum(ledger.summary.accepted for ledger in findings)),
        refused=min(MAX_INT64, sum(ledger.summary.refused for ledger in findings)),
        waited_seconds=max((ledger.waited_seconds for ledger in findings), default=0.0),
        drain_seconds=max((ledger.drain_seconds or 0.0 for ledger in findings), default=0.0),
        median_delay_seconds=max((delay.median_seconds for delay in delays), default=0.0),
        max_delay_seconds=max((delay.max_seconds for delay in delays), default=0.0),
        not_done=_merge([(ledger.summary.not_done, ledger.waited_seconds) for ledger in fully_read]),
        done_twice=_merge([(ledger.summary.done_twice, ledger.waited_seconds) for ledger in read_once]),
    )


def _merge(groups: Sequence[tuple[JobGroup, float]]) -> DefectiveJobs | None:
    """Merge groups of jobs. Each comes with the time from the end of the faults until it was counted."""
    groups = [(group, waited_seconds) for group, waited_seconds in groups if group.count]
    if not groups:
        return None
    return DefectiveJobs(
        count=min(MAX_INT64, sum(group.count for group, _ in groups)),
        example=next((job_id for group, _ in groups for job_id in group.examples), ""),
        first_submitted_seconds=min(waited_seconds - group.oldest_age_seconds for group, waited_seconds in groups),
        last_submitted_seconds=max(waited_seconds - group.newest_age_seconds for group, waited_seconds in groups),
    )


class JobLedgerEvaluator:
    """Evaluates the reports that a `WriteAuditEvaluator` has collected for a load that submits jobs."""

    def __init__(self, audit: WriteAuditEvaluator) -> None:
        self._audit = audit

    def not_ready_reason(self, now_ms: int) -> tuple[JobsNotReady | None, bool]:
        """Return why the first fault may not begin yet (None if it may), and whether waiting longer is pointless."""
        reports = self._audit.reports
        for report in reports:
            failure = report.status.failure
            if failure is not None:
                has_timed_out = now_ms - report.opened_ms > 1000 * READY_TIMEOUT_SECONDS
                is_hopeless = has_timed_out or isinstance(failure, ProducerFailure)
                return JobsNotReady(self._audit.load, failure), is_hopeless
        if len(reports) < max((report.status.sender_count for report in reports), default=1):
            return JobsNotReady(self._audit.load), False
        return None, False

    def evaluate(self, faults_started_ms: int) -> AssertionFinding:
        """Evaluate the assertion that every load with a ledger implies."""
        return evaluate_jobs(
            self._audit.load,
            self._findings(),
            allows_duplicates="duplicated" in self._audit.allowed_defects,
            has_lost_ledger=self._audit.inconclusive_reason(faults_started_ms) is not None,
        )

    def evaluate_drain(self, faults_started_ms: int, limit_seconds: float) -> AssertionFinding:
        """Evaluate the assertion `maxDrainSeconds`."""
        has_lost_ledger = self._audit.inconclusive_reason(faults_started_ms) is not None
        return evaluate_drain(self._audit.load, self._findings(), limit_seconds, has_lost_ledger=has_lost_ledger)

    def _findings(self) -> list[JobFindings]:
        return [report.status.job_findings for report in self._audit.reports if report.status.job_findings]
