"""Evaluate a job ledger: whether the workers of a queue did every accepted job, did it once, and did it in time."""

from __future__ import annotations

from raftchaos.experiments.evaluation.retry_analysis import AssertionFinding
from raftchaos.experiments.reasons.assertions import (
    BacklogDrained,
    BacklogNotDrained,
    DefectiveJobs,
    JobsCounted,
    JobsNotCounted,
    JobsStillRefused,
)
from raftchaos.probes.results.job_ledger import JobFindings, JobGroup
from raftchaos.probes.results.probe_failures import CompletionsTruncated, CompletionsUnreadable


def evaluate_jobs(name: str, findings: JobFindings, *, allows_duplicates: bool) -> AssertionFinding:
    """Evaluate whether every accepted job was done once, and whether the queue accepts jobs again.

    A defect counts even if other evidence is missing, but a pass needs all of it. `name` is the name of the producer.
    """
    counted = _count(name, findings)
    if counted.not_done or (counted.done_twice and not allows_duplicates):
        return AssertionFinding(counted, False)
    if findings.lasting_refusal is not None:
        return AssertionFinding(JobsStillRefused(name, findings.waited_seconds, findings.lasting_refusal), False)
    if findings.failure is not None:
        return AssertionFinding(JobsNotCounted(name, findings.failure))
    return AssertionFinding(counted, True)


def evaluate_drain(name: str, findings: JobFindings, limit_seconds: float) -> AssertionFinding:
    """Evaluate whether the backlog was gone within `limit_seconds` of the last fault."""
    counted = _count(name, findings)
    if counted.not_done:
        reason = BacklogNotDrained(name, counted.not_done.count, counted.waited_seconds, limit_seconds)
        return AssertionFinding(reason, False)
    if findings.failure is not None:
        return AssertionFinding(JobsNotCounted(name, findings.failure))
    drained = BacklogDrained(name, counted.drain_seconds, limit_seconds)
    return AssertionFinding(drained, counted.drain_seconds <= limit_seconds)


def _count(name: str, findings: JobFindings) -> JobsCounted:
    summary = findings.summary
    # A ledger that could not read all completions would report jobs as not done although they are.
    is_fully_read = not isinstance(findings.failure, CompletionsUnreadable | CompletionsTruncated)
    # A file that was rewritten may repeat completions that had already been read.
    is_read_once = not isinstance(findings.failure, CompletionsTruncated)
    return JobsCounted(
        name,
        accepted=summary.accepted,
        refused=summary.refused,
        waited_seconds=findings.waited_seconds,
        drain_seconds=findings.drain_seconds or 0.0,
        median_delay_seconds=summary.delays.median_seconds if summary.delays else 0.0,
        max_delay_seconds=summary.delays.max_seconds if summary.delays else 0.0,
        not_done=_defective_jobs(summary.not_done, findings.waited_seconds) if is_fully_read else None,
        done_twice=_defective_jobs(summary.done_twice, findings.waited_seconds) if is_read_once else None,
    )


def _defective_jobs(group: JobGroup, waited_seconds: float) -> DefectiveJobs | None:
    """Describe a group that was counted `waited_seconds` after the faults, or return None if it is empty."""
    if not group.count:
        return None
    return DefectiveJobs(
        count=group.count,
        example=group.examples[0],
        first_submitted_seconds=waited_seconds - group.oldest_age_seconds,
        last_submitted_seconds=waited_seconds - group.newest_age_seconds,
    )
