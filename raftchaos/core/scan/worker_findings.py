"""Judges the trials of a worker: which are findings, which have passed, and which say nothing."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from raftchaos.core.scan.settings import WorkerSettings
from raftchaos.core.scan.worker_trials import MIN_BUSY_BACKLOG, RESET_COUNT, not_reached
from raftchaos.model.scan.results import (
    CheckName,
    FailedTrials,
    Finding,
    NotReached,
    NotReachedReason,
    PassedCheck,
    Severity,
)
from raftchaos.model.scan.workers import WorkerFault, WorkerState, WorkerTrial, WorkerTrialResult

_SEVERITIES: Final = {
    CheckName.UNFINISHED_JOBS: Severity.HIGH,
    CheckName.DUPLICATE_JOBS: Severity.HIGH,
    CheckName.WORKER_STALL: Severity.HIGH,
    CheckName.WORKER_EXIT: Severity.MEDIUM,  # A supervisor notices an exit, but not a stall.
}
_INCONCLUSIVE_REASONS: Final[Sequence[NotReachedReason]] = (
    NotReachedReason.FAILS_WITHOUT_FAULT,
    NotReachedReason.NO_BACKLOG,
)
"""The reasons for which a single trial keeps the whole scan from passing."""


class WorkerConclusions(NamedTuple):
    """The parts of a scan's result that follow from its trials."""

    findings: tuple[Finding, ...]
    passed: tuple[PassedCheck, ...]
    not_reached: tuple[NotReached, ...]
    inconclusive_because: NotReachedReason | None


def judge_trials(
    results: Sequence[WorkerTrialResult], settings: WorkerSettings, refused: Sequence[WorkerTrial] = ()
) -> WorkerConclusions:
    """Return the conclusions from the trials. Those with the same check, dependency and fault share a finding.

    Args:
        refused: The trials whose faults the peer has refused to inject.
    """
    failures: dict[tuple[CheckName, str, WorkerFault], list[WorkerTrialResult]] = {}
    passed = []
    unreached = [not_reached(trial, NotReachedReason.FAULT_REFUSED) for trial in refused]
    for result in results:
        trial = result.trial
        reason = _why_not_reached(result)
        if reason is not None:
            unreached.append(not_reached(trial, reason))
        for check, has_failed in _checks(result, settings):
            if has_failed and result.injections:
                failures.setdefault((check, trial.dependency, trial.fault), []).append(result)
            elif not has_failed and reason is None:
                passed.append(PassedCheck(check, trial.name, trial.dependency))
    findings = [_finding(check, failed) for (check, _, _), failed in failures.items()]
    findings.sort(key=lambda finding: list(Severity).index(finding.severity))
    reasons = {entry.reason for entry in unreached}
    inconclusive_because = next((reason for reason in _INCONCLUSIVE_REASONS if reason in reasons), None)
    if inconclusive_because is None and not _has_tested_anything(results, refused):
        inconclusive_because = NotReachedReason.NO_EFFECT
    if inconclusive_because is None and not passed and NotReachedReason.JOB_NOT_HIT in reasons:
        inconclusive_because = NotReachedReason.JOB_NOT_HIT
    return WorkerConclusions(tuple(findings), tuple(passed), tuple(unreached), inconclusive_because)


def _has_tested_anything(results: Sequence[WorkerTrialResult], refused: Sequence[WorkerTrial]) -> bool:
    """Return whether a fault took effect. A kill always does, so it counts only if no other fault was attempted."""
    at_dependencies = [result for result in results if result.trial.dependency]
    relevant_results = at_dependencies if at_dependencies or refused else results
    return any(result.injections for result in relevant_results)


def _why_not_reached(result: WorkerTrialResult) -> NotReachedReason | None:
    """Return why a trial was not the test that it was meant to be, or None."""
    trial = result.trial
    if not result.injections:
        if result.has_damage:
            return NotReachedReason.FAILS_WITHOUT_FAULT
        return NotReachedReason.NO_EFFECT
    if result.has_damage:
        return None
    if trial.fault is WorkerFault.RESETS and result.injections < RESET_COUNT:
        return NotReachedReason.TOO_FEW_RESETS
    if trial.needs_backlog and result.backlog < MIN_BUSY_BACKLOG:
        return NotReachedReason.NO_BACKLOG
    if result.may_have_missed_jobs:
        return NotReachedReason.JOB_NOT_HIT
    return None


def _checks(result: WorkerTrialResult, settings: WorkerSettings) -> Iterator[tuple[CheckName, bool]]:
    """Yield each check about which the trial says something, and whether it has failed."""
    is_stalled = result.worker is WorkerState.STALLED
    has_exited = result.worker is WorkerState.EXITED
    yield CheckName.WORKER_EXIT, has_exited
    if not has_exited:
        yield CheckName.WORKER_STALL, is_stalled
    # The backlog of a stalled worker is a part of that finding, unless even a new worker did not do it.
    if not is_stalled or result.not_done > result.done_later:
        yield CheckName.UNFINISHED_JOBS, result.not_done > 0
    if settings.forbids_duplicates:
        yield CheckName.DUPLICATE_JOBS, result.done_twice > 0


def _finding(check: CheckName, results: Sequence[WorkerTrialResult]) -> Finding:
    trial = results[0].trial
    return Finding(
        fingerprint=":".join(filter(None, (check, trial.dependency, trial.fault))),
        check=check,
        severity=_SEVERITIES[check],
        requests=tuple(result.trial.name for result in results),
        dependency=trial.dependency,
        calls=tuple(result.trial.call for result in results if result.trial.call),
        faults=(),
        evidence=FailedTrials(tuple(results)),
    )
