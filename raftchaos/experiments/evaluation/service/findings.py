"""The consequences of the judgments for a task. The faults get no blame if something else may explain a failure."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from raftchaos.experiments.evaluation.causes.confounders import find_confounder
from raftchaos.experiments.evaluation.service.series import ServiceSeries, worst_finding
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.service import ServiceFinding, ServiceResult
from raftchaos.experiments.reasons.steady_state import Confounded
from raftchaos.experiments.state.evaluation import Evaluation
from raftchaos.experiments.state.execution import ExecutionState
from raftchaos.experiments.state.statuses import ReasonCategory
from raftchaos.experiments.state.tasks import Task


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
    evaluation: Evaluation, state: ExecutionState, task: Task, all_series: Iterable[ServiceSeries], now_ms: int
) -> Evaluation:
    """Add the worst finding of the `service` probes. A failure that is stored already outlives its records."""
    judgments = {judgment.finding: judgment for series in all_series for judgment in series.judgments()}
    if not judgments:
        return evaluation
    finding = worst_finding(list(judgments))
    stored = task.evaluation.service_finding
    if stored is not None and stored.is_failure and not finding.is_failure:
        return replace(evaluation, service_finding=stored)
    at_ms = judgments[finding].failed_at_ms or now_ms
    if finding.is_failure and (confounded := _confound(state, task, finding, at_ms)):
        return replace(
            evaluation,
            inconclusive_reason=evaluation.inconclusive_reason or confounded,
            service_finding=replace(finding, result=ServiceResult.UNKNOWN, is_failure=False),
        )
    return replace(evaluation, service_finding=finding)


def _confound(state: ExecutionState, task: Task, failure: ServiceFinding, at_ms: int) -> Confounded | None:
    """Return a failure with another possible cause since the start of the last fault before `at_ms`, or None."""
    runs = [run for run in state.runs_of(task.id) if 0 < run.active_ms <= at_ms]
    since_ms = max((run.active_ms for run in runs), default=task.started_ms)
    last_runs = [run for run in runs if run.active_ms == since_ms]
    confounder = find_confounder(state, task, last_runs, since_ms, at_ms)
    return None if confounder is None else Confounded(failure, confounder)
