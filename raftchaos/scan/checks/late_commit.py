"""The late commit check: a job must be done even if its worker is faster than the commit of its data.

A commit that follows a job is held while the workers run. It is a weakness if the job's work is then missing.

Not a finding: work that is done within `--timeout`, as by a worker that retries. Without a worker in the scan, the case
is not tested.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome
from raftchaos.reports.text import format_duration
from raftchaos.scan.checks.framework.check import Judgment
from raftchaos.scan.checks.framework.repetition_check import (
    UNKNOWN_RESULT,
    Anomalies,
    note_on,
    repetition_check,
    weakness_of,
)
from raftchaos.scan.checks.framework.repetition_wording import AFTER_COMMIT_FIX, caveat_of, describe_anomalies
from raftchaos.scan.history.serializability.anomalies import Anomaly, AnomalyKind, Aspect, certain
from raftchaos.scan.history.serializability.comparison import CopyComparison
from raftchaos.scan.history.serializability.runs import Run
from raftchaos.scan.history.totals import Measure, TotalEffect
from raftchaos.scan.history.writes import is_job, resource_of
from raftchaos.scan.model import check_names
from raftchaos.scan.model.cases import GapKind, NotTested
from raftchaos.scan.model.profiles import call_key
from raftchaos.scan.planning import repetitions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import call_label, describe_outcome, paragraph, request_label

NO_WORKER: Final = NotTested(
    "no_worker",
    "a message goes out before a commit, but the scan saw no worker act on it",
    GapKind.NOTE,
    remedy="Let the command start the worker too",
)


def judge(comparison: CopyComparison, knowledge: Knowledge) -> Judgment:
    history = comparison.history
    held = history.affected_calls[0]
    if not history.outcome.is_good or held.outcome is not CallOutcome.ANSWERED:
        return UNKNOWN_RESULT
    assert history.hold is not None, "the trial has taken effect"
    if not any(is_job(call) and call.started_at < history.hold.released_at for call in history.trace):
        return None
    missing = comparison.missing() or _missing_job_writes(comparison, held, history.hold.released_at)
    if certain(missing):
        return replace(weakness_of(comparison, missing, grace_seconds=knowledge.settings.recovery_seconds), call=None)
    has_later_work = any(write.seconds_after_response is not None for write in comparison.baseline.profile.effect)
    return note_on(comparison, missing) if has_later_work else NO_WORKER


def _missing_job_writes(comparison: CopyComparison, held: Call, released_at: float) -> list[Anomaly]:
    """Return the job's missing writes as anomalies, if a worker has looked for its data before the commit.

    A write counts if it has followed the job in any serial run.

    A worker that sometimes overtakes the commit without any fault has no work on which all runs agree.
    """
    baseline = comparison.baseline
    trace = comparison.history.trace
    tables = {resource_of(call) for call in trace if call.id <= held.id and call.kind is CallKind.WRITE}
    early_calls = (call for call in trace if call.started_at < released_at and call.proxy == held.proxy)
    if not any(call.connection != held.connection and resource_of(call) in tables for call in early_calls):
        return []
    made_writes = set(map(call_key, comparison.run.effect.all_writes))
    absent_writes = []
    for run in baseline.runs:
        for write in _writes_after_jobs(run):
            may_be_lost = baseline.classifier.classify(write, baseline.profile).role.may_be_lost
            if not (call_key(write) in made_writes or baseline.is_foreign(write) or may_be_lost):
                absent_writes.append(write)
    anomalies = []
    for quantity in TotalEffect(absent_writes).writes:
        aspect = Aspect.FINAL_VALUE if quantity.measure is Measure.VALUE else Aspect.COUNT
        anomalies.append(Anomaly(AnomalyKind.MISSING, quantity, aspect, count=0, expected_count=1))
    return anomalies


def _writes_after_jobs(serial: Run) -> Iterator[Call]:
    """Yield the writes that have followed a job of the same copy, other than those to its queue."""
    first_writes = serial.first_request.effect.all_writes
    second_writes = [write for write in serial.effect.all_writes if write not in first_writes]
    for writes in (first_writes, second_writes):
        if (job := next(filter(is_job, writes), None)) is not None:
            yield from (write for write in writes if write.id > job.id and write.proxy != job.proxy)


def describe(finding: Finding, dependency: Dependency) -> Description:
    evidence: Anomalies = finding.evidence
    request = request_label(finding.site.request)
    return Description(
        title=f"A job is lost if the commit is slow: {request}",
        text=paragraph(
            f"{request} sends a job before {call_label(finding)}. When that reached {dependency.name} late, the "
            f"request {describe_outcome(evidence.outcomes[0])}, but its work was not done within "
            f"{format_duration(evidence.watched_seconds)}.",
            describe_anomalies(evidence.anomalies),
        ),
        fix=f"The worker can get the job before it can see the data. {AFTER_COMMIT_FIX}",
        problem=Problem.EFFECT_AFTER_COMMIT,
        caveat=caveat_of(evidence.anomalies),
    )


CHECK = repetition_check(
    name=check_names.LATE_COMMIT,
    summary="A job is done even if its worker is faster than the commit of its data.",
    planner=repetitions.late_commits,
    judge=judge,
    describe=describe,
)
