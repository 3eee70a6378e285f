"""Decides when a step with `until: recovered` is over, and whether the service has recovered under its faults.

Such a fault, like a failover, is one that a sound service gets away from while it lasts. Only what was observed before
the revert counts, because the revert closes the old connections and so repairs a service that has kept them.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.cluster.state.evaluation import BreachLocation
from raftchaos.cluster.state.execution import ExecutionState
from raftchaos.cluster.state.runs import Survival
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.reasons.observations import Observation
from raftchaos.experiments.reasons.steady_state import Confounded, DuringFaults, NotRecoveredUnderFault
from raftchaos.probes.spec.resolved import ProbePhase
from raftchaos.verdicts.evaluation.causes.confounders import find_confounder
from raftchaos.verdicts.evaluation.expectation_status import ExpectationStatus
from raftchaos.verdicts.evaluation.expectations import worst_status
from raftchaos.verdicts.evaluation.exposure import exposures, first_unreplaced_target
from raftchaos.verdicts.evaluation.probe_series import ProbeSeries
from raftchaos.verdicts.evaluation.recovery import until_recovered_limit_ms
from raftchaos.verdicts.evaluation.service.series import ServiceSeries
from raftchaos.verdicts.evaluation.task_monitor import TaskMonitor, WindowEvidence, WindowOutcome
from raftchaos.verdicts.evaluation.windows import FaultWindow

_CONFIRMATION_MS: Final = 5000
"""How long the service must have been well. A pool finds its old connections only as it uses them."""


class _WaitOutcome(NamedTuple):
    """The end of the wait for a recovery under the faults."""

    survival: Survival
    observation: Observation | None = None
    """Why the service is not known to have recovered, or None if it has."""


def outcome_until_recovered(
    state: ExecutionState, task: Task, monitor: TaskMonitor, window: FaultWindow, now_ms: int
) -> WindowOutcome | None:
    """Return the outcome of a step whose faults have been active, or None while it has to go on.

    An outcome ends the step.
    """
    if not (window.has_ended or any(run.status is RunStatus.ACTIVE for run in window.runs)):
        return None
    step_index = window.step_scope.step_index
    step = task.orchestration.steps[step_index]
    start_ms, _ = window.intervals[0]
    until_ms = window.intervals[-1][1] if window.has_ended else now_ms
    keep_alive_times_ms = [series.keep_alive_ms(start_ms) or 0 for series in monitor.service_series.values()]
    limit_ms = until_recovered_limit_ms(task, step, max(keep_alive_times_ms, default=None))
    # A query with a window shows the start of the faults long after the service has recovered.
    statuses = [
        _status_under(series, window, until_ms)
        for series in monitor.series_in_phase(ProbePhase.AFTER)
        if not series.has_window
    ]
    # The worker may finish the jobs that it has when the faults begin, so the silence is shorter than the wait.
    job_statuses = monitor.assertions.job_statuses(until_ms, start_ms, statuses, limit_ms // 2)
    stopped_jobs = [status for status in job_statuses if status.holds is False]
    statuses = stopped_jobs or [*statuses, *job_statuses]
    outcome = _evaluate_wait(statuses, start_ms, until_ms, limit_ms, has_ended=window.has_ended)
    if outcome is None:
        return None

    evidence = WindowEvidence(monitor, window, now_ms)
    if outcome.survival is Survival.SURVIVED:
        runs = tuple(replace(run, ended_ms=run.ended_ms or until_ms) for run in window.runs)
        ended_window = window._replace(runs=runs, has_ended=True)
        reason = WindowEvidence(monitor, ended_window, until_ms).inconclusive_reason(task)
        return evidence.outcome(Survival.UNCLEAR, reason) if reason else evidence.outcome(Survival.SURVIVED)
    assert outcome.observation is not None  # It is None only if the service has recovered.
    if outcome.survival is Survival.UNCLEAR:
        reason = DuringFaults(exposures(task, window.runs, now_ms), outcome.observation)
        return evidence.outcome(Survival.UNCLEAR, first_unreplaced_target(task, window.runs) or reason)
    finding = NotRecoveredUnderFault(step.name, limit_ms / 1000, outcome.observation)
    confounder = find_confounder(state, task, window.runs, start_ms, now_ms, probe_names=finding.probe_names())
    location = BreachLocation(step_index, start_ms + limit_ms, limit_ms)
    return evidence.outcome(Survival.BROKE, Confounded(finding, confounder) if confounder else finding, location)


def _status_under(series: ProbeSeries, window: FaultWindow, until_ms: int) -> ExpectationStatus:
    """Return a probe's status at a time, based only on its results under the faults of a window."""
    if isinstance(series, ServiceSeries):
        return series.status_under(window, until_ms)
    return worst_status([expectation.status(until_ms) for expectation in series.expectations_in(window)])


def _evaluate_wait(
    statuses: Sequence[ExpectationStatus], start_ms: int, now_ms: int, limit_ms: int, *, has_ended: bool
) -> _WaitOutcome | None:
    """Return the outcome of the wait, or None while it goes on.

    Args:
        statuses: The status of each probe that applies after the faults, based on the time under them.
        start_ms: The start of the faults.
        now_ms: The present or, if the faults have ended, their end.
        limit_ms: The time that the service gets.
        has_ended: Whether the faults have ended.
    """
    # The faults end a little before the log says so, and are timed from a little before it records their start.
    is_time_over = now_ms - start_ms >= limit_ms - (1000 if has_ended else 0)
    status = worst_status(statuses) if statuses else ExpectationStatus(True)
    if status.holds:
        is_confirmed = now_ms - max(start_ms, status.healthy_since_ms) >= _CONFIRMATION_MS
        return _WaitOutcome(Survival.SURVIVED) if is_confirmed or is_time_over or has_ended else None
    if not (is_time_over or has_ended):
        return None
    is_broken = is_time_over and status.holds is False
    return _WaitOutcome(Survival.BROKE if is_broken else Survival.UNCLEAR, status.observation)
