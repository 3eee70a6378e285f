"""The late commit check: a job must be done even if its worker is faster than the commit of its data.

A commit that follows a job is held while the workers run. It is a weakness if the job's work is then missing.

Not a finding: work that is done within `--timeout`, as by a worker that retries. Without a worker in the scan, the case
is not tested.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from raftchaos.experiments.report.text import format_duration
from raftchaos.proxy.results.calls import CallOutcome
from raftchaos.scan.checks.framework.check import Judgment
from raftchaos.scan.checks.framework.repetition_check import (
    UNKNOWN_RESULT,
    RepetitionAnomalies,
    note_on,
    repetition_check,
    weakness_of,
)
from raftchaos.scan.checks.framework.repetition_wording import AFTER_COMMIT_FIX, describe_anomalies
from raftchaos.scan.history.anomalies import Comparison, certain
from raftchaos.scan.history.writes import is_job
from raftchaos.scan.model.cases import GapKind, NotTested
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.planning import repetitions
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import describe_outcome, paragraph, request_label

NO_WORKER: Final = NotTested(
    "no_worker",
    "a message goes out before a commit, but the scan saw no worker act on it. Let the command start the worker too",
    GapKind.NOTE,
)


def judge(comparison: Comparison, settings: ScanSettings) -> Judgment:
    history = comparison.history
    held = history.affected_calls[0]
    if not history.outcome.is_good or held.outcome is not CallOutcome.ANSWERED:
        return UNKNOWN_RESULT
    assert history.hold is not None, "the trial has taken effect"
    if not any(is_job(call) and call.started_at < history.hold.released_at for call in history.trace):
        return None
    missing = comparison.missing() or comparison.missing_job_writes(held, history.hold.released_at)
    if certain(missing):
        return replace(weakness_of(comparison, missing, grace_seconds=settings.recovery_seconds), call=None)
    has_later_work = any(write.seconds_after_response is not None for write in comparison.baseline.profile.effect)
    return note_on(comparison, missing) if has_later_work else NO_WORKER


def describe(finding: Finding, dependency: Dependency) -> Description:
    evidence: RepetitionAnomalies = finding.evidence
    return Description(
        title=f"A job is lost if the commit is slow: {request_label(finding.site.request)}",
        text=paragraph(
            f"The request sends a job before {finding.site.call}. When that reached {dependency.name} late, the "
            f"request {describe_outcome(evidence.outcomes[0])}, but its work was not done within "
            f"{format_duration(evidence.watched_seconds)}.",
            describe_anomalies(evidence.anomalies),
        ),
        fix=f"The worker can get the job before it can see the data. {AFTER_COMMIT_FIX}",
        problem=Problem.EFFECT_AFTER_COMMIT,
    )


CHECK = repetition_check(
    name="late_commit",
    summary="A job is done even if its worker is faster than the commit of its data.",
    planner=repetitions.late_commits,
    judge=judge,
    describe=describe,
)
