"""The consequences of the judgments for a task. The faults get no blame if something else may explain a failure."""

from collections.abc import Collection, Iterable
from functools import reduce
from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.state.damage import MAX_DAMAGED_INSTANCES, StoppedWork
from raftchaos.cluster.state.evaluation import Evaluation, StoredAssertionResult
from raftchaos.cluster.state.execution import ExecutionState
from raftchaos.cluster.state.tasks import Task
from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.experiments.reasons.assertions import AuditReadFailed, JobsNotDone, WritesVerified
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.service import ServiceCause, ServiceFinding, ServiceResult, Suspect
from raftchaos.experiments.reasons.steady_state import Confounded
from raftchaos.experiments.statuses import ReasonCategory
from raftchaos.measurements.probe_failures import NewestRecordsMissing
from raftchaos.verdicts.evaluation.causes.confounders import find_confounder
from raftchaos.verdicts.evaluation.service.series import ServiceSeries, worst_finding

_UNEXPLAINED_SILENCES: Final = (ServiceCause.WORK_NOT_SEEN, ServiceCause.PRODUCER_MAY_HAVE_PAUSED)
"""The causes that leave a result unknown only because the service may have had nothing to do."""


def find_service_failure(state: ExecutionState, task: Task, all_series: Iterable[ServiceSeries]) -> Explanation | None:
    """Return why a task must end because a `service` probe has seen a failure under its faults, or None."""
    for series in all_series:
        for judgment in series.judgments():
            if judgment.failure is None:
                continue
            if confounded := _confound(state, task, judgment.failure, judgment.failed_at_ms):
                return Explanation.of(ReasonCategory.UNKNOWN, confounded)
            return Explanation.of(ReasonCategory.STEADY_STATE, judgment.failure)
    return None


def with_service_finding(
    evaluation: Evaluation, state: ExecutionState, task: Task, all_series: Collection[ServiceSeries], now_ms: int
) -> Evaluation:
    """Add the worst finding of the `service` probes. A failure that is stored already outlives its records."""
    judgments = {judgment.finding: judgment for series in all_series for judgment in series.judgments()}
    if not judgments:
        return evaluation
    finding = worst_finding(list(judgments))
    judgment = judgments[finding]
    damage = [instance_damage for series in all_series for instance_damage in series.damage()]
    worst_series = next(series for series in all_series if series.probe.name == finding.probe)
    evaluation = replace(
        evaluation,
        damage=tuple(damage[:MAX_DAMAGED_INSTANCES]),
        service_requests=_count_requests(task, worst_series),
        service_wait_ms=_longest_wait_ms(task, worst_series),
        connects_for_each_call=judgment.connects_for_each_call,
    )
    is_silent = finding.cause in _UNEXPLAINED_SILENCES or finding.result is ServiceResult.NOT_RECOVERED
    if is_silent and any(isinstance(defect, StoppedWork) for defect in judgment.damage):
        finding, evaluation = _with_waiting_jobs(finding, evaluation)
    stored = task.evaluation.service_finding
    if stored is not None and stored.is_failure and not finding.is_failure:
        return replace(evaluation, service_finding=stored, service_suspect=task.evaluation.service_suspect)
    at_ms = judgment.failed_at_ms or now_ms
    if finding.is_failure and (confounded := _confound(state, task, finding, at_ms)):
        return replace(
            evaluation,
            inconclusive_reason=evaluation.inconclusive_reason or confounded,
            service_finding=replace(finding, result=ServiceResult.UNKNOWN, is_failure=False),
        )
    suspect = judgment.suspect
    suspects = {each.suspect for series in all_series for each in series.judgments()}
    if suspect is Suspect.IDLE_LINK and len(suspects) > 1:
        suspect = None  # The link is in use if any instance calls it.
    return replace(evaluation, service_finding=finding, service_suspect=suspect)


def with_later_exits(stored: ServiceFinding, latest: ServiceFinding | None) -> ServiceFinding:
    """Return a finding from before the end of a redirect, with the crash and the restarts that this end has caused."""
    if latest is None:
        return stored
    finding = worst_finding([stored, latest]) if latest.cause is ServiceCause.CRASHED else stored
    return replace(finding, restarts=max(stored.restarts, latest.restarts))


def _longest_wait_ms(task: Task, series: ServiceSeries) -> int | None:
    """Return the longest wait at any instance, including one that only an earlier leader has seen."""
    waits_ms = (task.evaluation.service_wait_ms, *(judgment.longest_wait_ms for judgment in series.judgments()))
    return max((wait_ms for wait_ms in waits_ms if wait_ms is not None), default=None)


def _count_requests(task: Task, series: ServiceSeries) -> RequestCounts:
    """Return the requests to all instances, or the stored counts if a new leader has fewer records."""
    requests = reduce(RequestCounts.plus, (judgment.requests for judgment in series.judgments()))
    return max(requests, task.evaluation.service_requests, key=lambda counts: counts.total)


def _with_waiting_jobs(finding: ServiceFinding, evaluation: Evaluation) -> tuple[ServiceFinding, Evaluation]:
    """Combine the silence of a worker with the audit. Missing jobs prove that it had work, and may yet be done."""
    results = tuple(map(_as_waiting_jobs, evaluation.assertions))
    if finding.cause in _UNEXPLAINED_SILENCES and any(isinstance(result.reason, JobsNotDone) for result in results):
        finding = replace(finding, cause=ServiceCause.WORK_STOPPED, result=ServiceResult.NOT_RECOVERED, is_failure=True)
    return finding, replace(evaluation, assertions=results)


def _as_waiting_jobs(result: StoredAssertionResult) -> StoredAssertionResult:
    match result.reason:
        case WritesVerified(load=load, lost=lost) if lost is not None:
            return replace(result, reason=JobsNotDone(load, lost.count), passed=None)
        case AuditReadFailed(load=load, failure=NewestRecordsMissing()):
            return replace(result, reason=JobsNotDone(load), passed=None)
        case _:
            return result


def _confound(state: ExecutionState, task: Task, failure: ServiceFinding, at_ms: int) -> Confounded | None:
    """Return a failure with another possible cause since the start of the last fault before `at_ms`, or None."""
    runs = [run for run in state.runs_of(task.id) if 0 < run.active_ms <= at_ms]
    since_ms = max((run.active_ms for run in runs), default=task.started_ms)
    last_runs = [run for run in runs if run.active_ms == since_ms]
    confounder = find_confounder(state, task, last_runs, since_ms, at_ms, probe_names=failure.probe_names())
    return None if confounder is None else Confounded(failure, confounder)
