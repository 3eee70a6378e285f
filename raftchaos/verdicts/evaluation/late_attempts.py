"""Judges whether a service has suffered from a *late* attempt, whose faults were not active in time.

A part of those faults may have acted, and it is unknown which or how long. The attempt can therefore neither pass
nor fail. It may only be repeated if nothing happened, because a second attempt that passes would hide what did.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.tasks import Task
from raftchaos.experiments.reasons.observations import FailedChecks, TooManyErrors
from raftchaos.experiments.reasons.steady_state import SteadyStateReason
from raftchaos.verdicts.evaluation.probe_series import ProbeSeries
from raftchaos.verdicts.evaluation.recovery import CONFIRMATION_SECONDS, evaluate_recovery
from raftchaos.verdicts.evaluation.windows import FaultWindow, TaskScope

_USUAL_ERRORS_FACTOR: Final = 2
"""By how much the share of bad requests may exceed that of the baseline. Without errors there, none is usual."""


class LateAttemptOutcome(NamedTuple):
    """The effect of a late attempt on the service."""

    harm: SteadyStateReason | None = None
    """The evidence that the service has or may have suffered, or None if the attempt may be repeated."""


def evaluate_late_attempt(
    now_ms: int, task: Task, runs: Sequence[Run], probe_series: Sequence[ProbeSeries]
) -> LateAttemptOutcome | None:
    """Return the outcome of a late attempt, or None while the service has to be observed for longer.

    `runs` are the late run and those that were stopped with it. All of them must have ended.
    """
    began_ms = min(run.granted_ms or run.ended_ms for run in runs)
    ended_ms = max(run.ended_ms for run in runs)
    if now_ms - ended_ms < 1000 * CONFIRMATION_SECONDS:
        return None
    for series in probe_series:
        if errors := _unusual_errors(series, began_ms, now_ms):
            return LateAttemptOutcome(errors)
    window = FaultWindow(
        TaskScope.TIME_SPAN, tuple(runs), has_ended=True, is_one_shot=False, intervals=((began_ms, ended_ms),)
    )
    if any(series.awaits_responses(now_ms, window) for series in probe_series):
        return None
    recovery = evaluate_recovery(now_ms, task, ended_ms, [series.status(now_ms) for series in probe_series])
    return LateAttemptOutcome(recovery.breach or recovery.inconclusive) if recovery.is_decided else None


def _unusual_errors(series: ProbeSeries, since_ms: int, until_ms: int) -> TooManyErrors | None:
    """Return the bad requests of a probe in a period, or None if they are no more than its baseline explains."""
    baseline = [measurement for measurement in series.baseline_measurements() if measurement.end_ms <= since_ms]
    baseline_total = sum(measurement.total for measurement in baseline)
    baseline_share = sum(measurement.bad for measurement in baseline) / max(baseline_total, 1)
    usual_share = min(_USUAL_ERRORS_FACTOR * baseline_share, series.allowed_share)
    measurements = series.measurements_between(since_ms, until_ms)
    errors = series.count_errors(since_ms, until_ms)
    total = max(errors, sum(measurement.total for measurement in measurements))
    if errors <= usual_share * total:
        return None
    last_failure = next((measurement.failure for measurement in reversed(measurements) if measurement.failure), None)
    return TooManyErrors(FailedChecks(series.probe.name, total, errors, last_failure), usual_share)
