"""Decide whether a service recovered in time after the last fault.

A service has recovered if all probes are healthy again within `recoveryTimeoutSeconds`, and remain healthy for
`CONFIRMATION_SECONDS`. After a one-shot fault, such as a killed process, the length of the outage is checked as well.

A run of a one-shot fault lasts until the target is serving again, or until the run times out.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from raftchaos.cluster.state.runs import Run, Survival
from raftchaos.cluster.state.tasks import Task
from raftchaos.experiments.reasons.steady_state import (
    AfterOneShotFault,
    Confounded,
    FirstSeenHealthyLate,
    NotRecovered,
    PeriodicOutage,
    RecoveredLate,
    RecoveryFinding,
    RecoveryUnknown,
    TargetNotBack,
)
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.verdicts.evaluation.expectation_status import ExpectationStatus
from raftchaos.verdicts.evaluation.probe_series import ProbeSeries
from raftchaos.verdicts.evaluation.window_stats import MIN_HEALTHY_STREAK
from raftchaos.verdicts.evaluation.windows import FaultWindow, window_since

CONFIRMATION_SECONDS: Final = 10.0
"""The time for which a service is still observed after it has recovered.

Connection pools and load balancers often fail once more, when they retry a connection or a server that failed earlier.
"""

_SERVICE_CONFIRMATION_SECONDS: Final = 4.0
"""The same time if there are only `service` probes, which ask for more evidence themselves after a relapse."""
_NOTICE_SECONDS: Final = 130
"""The time that a client gets to notice a failover. Heartbeats commonly give up after two intervals of a minute."""
_RECONNECT_MS: Final = 20_000
"""The time that a client gets after its TCP keep-alive has given up."""
_MAX_SAMPLING_SECONDS: Final = 180.0
"""The longest time to wait for further probe results that may still change the outcome."""
_RUN_DURATION_TOLERANCE_MS: Final = 400
"""The time by which a run may appear shorter in the replicated log than it really was."""


class RecoveryEvaluation(NamedTuple):
    """The result of evaluating the time after the faults."""

    is_decided: bool
    """False while the service has to be observed for longer."""
    breach: RecoveryFinding | None = None
    """The evidence that the service did not recover in time."""
    inconclusive: RecoveryFinding | Confounded | None = None
    """The reason why the result is inconclusive."""
    time_to_recovery_ms: int | None = None
    """The time from the end of the faults to the recovery, if the service recovered in time."""
    breach_interval: tuple[int, int] = (0, 0)
    """The start and end of the period in which the breach was observed, in milliseconds."""
    periodic_outage: PeriodicOutage | None = None
    """The evidence that the service also fails without faults."""


def confirmation_seconds(task: Task) -> float:
    """Return for how long the service of a task is still observed after it has recovered."""
    probes = task.orchestration.steady_state
    has_only_service_probes = bool(probes) and all(probe.watches_service for probe in probes)
    usual_seconds = _SERVICE_CONFIRMATION_SECONDS if has_only_service_probes else CONFIRMATION_SECONDS
    return max(usual_seconds, task.orchestration.min_confirmation_seconds)


def evaluate_recovery(
    now_ms: int, task: Task, faults_ended_ms: int, statuses: list[ExpectationStatus]
) -> RecoveryEvaluation:
    """Return whether the service recovered in time and has stayed healthy for long enough.

    Args:
        now_ms: The current time.
        task: The task.
        faults_ended_ms: The time at which the last fault ended.
        statuses: The current status of each probe that applies after the faults. `ExpectationStatus.holds` is True if
            the probe's expectations are met, False if they are breached, and None if that is undecided.
    """
    limit_seconds = task.orchestration.recovery_timeout_seconds
    if not statuses:
        return RecoveryEvaluation(is_decided=True)
    unmet_statuses = [status for status in statuses if not status.holds]
    late_statuses = [status for status in statuses if status.last_unhealthy_ms - faults_ended_ms > limit_seconds * 1000]
    if unmet_statuses:
        breached_statuses = [status for status in unmet_statuses if status.holds is False and status in late_statuses]
        worst_status = breached_statuses[0] if breached_statuses else unmet_statuses[0]
        extra_wait_seconds = (
            slowest_probe_seconds(task) if breached_statuses else decision_timeout_seconds(task, unmet_statuses)
        )
        if now_ms - faults_ended_ms <= (limit_seconds + confirmation_seconds(task) + extra_wait_seconds) * 1000:
            return RecoveryEvaluation(is_decided=False)
        assert worst_status.observation is not None  # `observation` is None only if the expectations are met.
        if breached_statuses:
            return RecoveryEvaluation(
                is_decided=True,
                breach=NotRecovered(limit_seconds, worst_status.observation),
                breach_interval=worst_status.breach_interval,
            )
        return RecoveryEvaluation(
            is_decided=True, inconclusive=RecoveryUnknown(limit_seconds, worst_status.observation)
        )

    time_to_recovery_ms = max([faults_ended_ms, *(status.healthy_since_ms for status in statuses)]) - faults_ended_ms
    if now_ms - faults_ended_ms - time_to_recovery_ms < confirmation_seconds(task) * 1000:
        return RecoveryEvaluation(is_decided=False)
    if late_statuses:
        finding = RecoveredLate(time_to_recovery_ms, limit_seconds)
        return RecoveryEvaluation(
            is_decided=True, breach=finding, breach_interval=(faults_ended_ms, faults_ended_ms + time_to_recovery_ms)
        )
    if time_to_recovery_ms >= limit_seconds * 1000:
        return RecoveryEvaluation(
            is_decided=True, inconclusive=FirstSeenHealthyLate(time_to_recovery_ms, limit_seconds)
        )
    # Only probes that were ever unhealthy contribute to the reported recovery time.
    healthy_since_ms = max(
        [faults_ended_ms, *(status.healthy_since_ms for status in statuses if status.last_unhealthy_ms)]
    )
    return RecoveryEvaluation(is_decided=True, time_to_recovery_ms=healthy_since_ms - faults_ended_ms)


def evaluate_stopped_jobs(
    now_ms: int, task: Task, faults_ended_ms: int, job_statuses: Sequence[ExpectationStatus]
) -> RecoveryEvaluation | None:
    """Return the result if the jobs of an audit have not finished in the time to recover, and otherwise None.

    That is what the users suffer, so it comes before the evidence of any probe, and waits for none of them.
    """
    stopped = next((status for status in job_statuses if status.holds is False), None)
    if stopped is None:
        return None
    limit_seconds = task.orchestration.recovery_timeout_seconds
    if now_ms - faults_ended_ms < (limit_seconds + CONFIRMATION_SECONDS) * 1000:
        return RecoveryEvaluation(is_decided=False)
    assert stopped.observation is not None  # `observation` is None only if the expectations are met.
    breach = NotRecovered(limit_seconds, stopped.observation)
    return RecoveryEvaluation(is_decided=True, breach=breach, breach_interval=stopped.breach_interval)


def evaluate_one_shot_recovery(
    now_ms: int, task: Task, runs: list[Run], probe_series: list[ProbeSeries], window: FaultWindow
) -> RecoveryEvaluation | None:
    """Return a breach or an inconclusive result for the time after a one-shot fault, or None if there is neither.

    The check applies only if the last fault in `runs` was a one-shot fault. An outage in `window` that is longer than
    the probe tolerates is then attributed to that fault, even if the service recovered within `recoveryTimeoutSeconds`.
    """
    steps = task.orchestration.steps
    # The effects of a one-shot fault may appear after its run has ended. If steps run in parallel, the run is therefore
    # treated as ending later when the last run is chosen.
    aftereffect_ms = 1000 * CONFIRMATION_SECONDS if task.orchestration.steps_in_parallel else 0

    def effect_end_ms(run: Run) -> float:
        return run.ended_ms if steps[run.id.step].runs_full_duration else run.ended_ms + aftereffect_ms

    last_run = max(runs, key=effect_end_ms, default=None)
    if last_run is None or steps[last_run.id.step].runs_full_duration or last_run.survival is Survival.BROKE:
        return None
    step_name = steps[last_run.id.step].name
    expectations = [expectation for series in probe_series for expectation in series.expectations_in(window)]
    overlaps_later_step = any(
        run.ended_ms > last_run.ended_ms and steps[run.id.step].runs_full_duration for run in runs
    )
    for expectation in expectations:
        outage = expectation.outage_breach(now_ms)
        if outage and overlaps_later_step:
            return RecoveryEvaluation(
                is_decided=True, inconclusive=AfterOneShotFault(step_name, outage, overlaps_later_step=True)
            )
        if outage:
            return RecoveryEvaluation(
                is_decided=True,
                breach=AfterOneShotFault(step_name, outage),
                breach_interval=expectation.breach_interval(now_ms),
            )

    if task.evaluation.inconclusive_reason:
        # The task is already inconclusive, and later steps may still prove a breach.
        return None
    for expectation in expectations:
        if possible_outage := expectation.possible_outage_breach(now_ms):
            return RecoveryEvaluation(is_decided=True, inconclusive=AfterOneShotFault(step_name, possible_outage))

    # If the run timed out before its target was serving again, the fault may have lasted until the last failed or slow
    # request.
    last_bad_ms = max((expectation.stats.last_bad_ms for expectation in expectations), default=0)
    timed_out = last_run.ended_ms - last_run.active_ms >= 1000 * last_run.duration_seconds - _RUN_DURATION_TOLERANCE_MS
    if timed_out and last_bad_ms >= last_run.ended_ms:
        extended_window = window_since(last_run.active_ms, last_bad_ms + 1)
        replayed_expectations = [
            expectation for series in probe_series for expectation in series.replay(extended_window)
        ]
        for expectation in replayed_expectations:
            if error_evidence := expectation.possible_error_breach():
                return RecoveryEvaluation(is_decided=True, inconclusive=TargetNotBack(step_name, error_evidence))
    return None


def decision_timeout_seconds(task: Task, statuses: Sequence[ExpectationStatus]) -> float:
    """Return how long to wait for undecided statuses before the result counts as inconclusive."""
    lag_seconds = max((status.lag_ms for status in statuses), default=0) / 1000
    if any(status.needs_more_samples for status in statuses):
        return _MAX_SAMPLING_SECONDS + lag_seconds
    return slowest_probe_seconds(task) + lag_seconds


def slowest_probe_seconds(task: Task) -> float:
    """Return the time that the slowest probe needs to determine its status, even if the service never responds."""
    durations = (
        max(MIN_HEALTHY_STREAK, probe.success_threshold) * probe.interval_seconds + 2 * probe.timeout_seconds
        for probe in task.probes
    )
    return max(durations, default=0.0)


def until_recovered_limit_ms(task: Task, step: ResolvedStep, keep_alive_ms: int | None) -> int:
    """Return the time that a service gets under a step with `until: recovered`.

    The time of a TCP keep-alive counts only if the step can wait for it.
    """
    step_ms = int(1000 * step.duration_seconds)
    limit_ms = int(1000 * max(_NOTICE_SECONDS, task.orchestration.recovery_timeout_seconds))
    if keep_alive_ms is not None and keep_alive_ms + _RECONNECT_MS <= step_ms:
        limit_ms = max(limit_ms, keep_alive_ms + _RECONNECT_MS)
    return min(limit_ms, step_ms)
