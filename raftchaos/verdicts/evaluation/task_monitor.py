"""The samples of one task, and what they show about each of its fault windows.

A `TaskMonitor` passes each sample to the probe series and assertions that use it. A `WindowEvidence` is a view of those
series in one fault window. `raftchaos.verdicts.evaluation.evaluator` defines the terms, and draws the conclusions.
"""

from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple

from raftchaos.cluster.state.evaluation import BreachLocation
from raftchaos.cluster.state.runs import Run, Survival
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.records.record import MAX_INT64
from raftchaos.experiments.probe_summaries import CountsDuringFaults
from raftchaos.experiments.reasons.observations import Observation
from raftchaos.experiments.reasons.steady_state import (
    Confounded,
    DuringFaults,
    PulseWindow,
    SteadyStateReason,
    TargetLost,
)
from raftchaos.experiments.resolved import AssertionKind, ResolvedOrchestration
from raftchaos.probes.catalog.base import SampleKind
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedProbe
from raftchaos.verdicts.evaluation.alert_series import AlertSeries
from raftchaos.verdicts.evaluation.assertions.evaluator import AssertionEvaluator
from raftchaos.verdicts.evaluation.baseline.responses import BaselineCollector
from raftchaos.verdicts.evaluation.causes.confounders import find_kubelet_probes_hit
from raftchaos.verdicts.evaluation.expectations import Expectation, expectations_for
from raftchaos.verdicts.evaluation.exposure import exposures, first_unreplaced_target, may_be_restart
from raftchaos.verdicts.evaluation.metric_series import MetricSeries
from raftchaos.verdicts.evaluation.probe_series import ExpectationFactory, PolledSeries, ProbeSeries, TrafficSeries
from raftchaos.verdicts.evaluation.reach import ReachAnalysis, ReachEvaluator
from raftchaos.verdicts.evaluation.recovery import CONFIRMATION_SECONDS, slowest_probe_seconds
from raftchaos.verdicts.evaluation.samples import ProbeSource, TaskSample
from raftchaos.verdicts.evaluation.sequential_test import ALPHA
from raftchaos.verdicts.evaluation.service.after_restart import RestartSeries
from raftchaos.verdicts.evaluation.service.replaced_pods import ReplacementSeries, is_replaced
from raftchaos.verdicts.evaluation.service.series import ServiceSeries
from raftchaos.verdicts.evaluation.windows import FaultWindow, last_fault_ms, window_since, window_since_one_shot

_MIN_ONE_SHOT_MEASUREMENTS: Final = 5
"""The number of measurements to wait for after a one-shot fault. The wait is subject to a timeout."""
SAMPLE_DELIVERY_SECONDS: Final = 3.0
"""The longest wait for the samples of the nodes to arrive."""


class WindowOutcome(NamedTuple):
    """The result of evaluating one fault window."""

    survival: Survival
    reason: SteadyStateReason | None = None
    """The reason why the service broke or the result is unclear. None if the service survived."""
    probe_counts: tuple[CountsDuringFaults, ...] = ()
    """The counts of each probe in the window."""
    outage_continues: bool = False
    """Whether the service was still down at the end of the window."""
    breach_location: BreachLocation | None = None
    """The step and the time at which the service broke."""

    @property
    def is_confounded(self) -> bool:
        """Whether something other than the faults may have broken the service."""
        return isinstance(self.reason, Confounded)


def current_phase(task: Task, runs: Sequence[Run]) -> tuple[ProbePhase, int]:
    """Return the phase of a task, and the time from which samples are used to assess the service's current health.

    The time between two steps also belongs to `ProbePhase.AFTER`.
    """
    if not task.may_have_injected:
        return ProbePhase.BEFORE, max(task.approved_ms, task.awaiting_health_since_ms, task.baseline_since_ms)
    since_ms = task.recovering_since_ms or max([task.awaiting_health_since_ms, *(run.ended_ms for run in runs)])
    if not task.recovering_since_ms and any(run.live for run in runs):
        return ProbePhase.CHAOS, since_ms
    began_with_end_of_run = any(run.active_ms and run.ended_ms == since_ms for run in runs)
    if began_with_end_of_run:
        return ProbePhase.AFTER, last_fault_ms(task, runs)
    # The phase began when the task was resumed after a pause.
    return ProbePhase.AFTER, since_ms


class TaskMonitor:
    """The probe series and the assertions of one task."""

    def __init__(self, task: Task) -> None:
        orchestration = task.orchestration
        self._allowed_error_shares = {
            assertion.subject: 1 - assertion.threshold
            for assertion in orchestration.assertions
            if assertion.kind is AssertionKind.MIN_SUCCESS_RATE
        }
        # The traffic probes divide the significance level among them (Bonferroni correction).
        self._alpha = ALPHA / max(1, sum(probe.counts_traffic for probe in orchestration.steady_state))
        self.service_series = {
            index: _service_series_for(probe, orchestration)
            for index, probe in enumerate(task.probes)
            if probe.watches_service
        }
        """The series of the `service` probes by index. They keep the baseline from before a redirect, since a new one
        would make work that the redirect has stopped look normal."""
        self.begin_baseline(task)
        self.assertions = AssertionEvaluator(orchestration, task.approved_ms or task.submitted_ms)
        self.reach = ReachEvaluator(orchestration)
        self.reach_analysis: ReachAnalysis | None = None
        """The latest analysis of the data in `reach`, which may still be running."""
        self.one_shot_window = window_since_one_shot(task, ())
        self.parallel_windows: list[FaultWindow] = []
        self.last_healthy_ms = 0
        """The last time at which the service was healthy while no fault was active."""

    def begin_baseline(self, task: Task) -> None:
        """Begin the baseline, and forget any earlier results of the probes."""
        self.baseline_since_ms = task.baseline_since_ms
        self.probe_series: list[ProbeSeries] = [
            self.service_series.get(index) or _series_for(probe, self._expectation_factory(probe))
            for index, probe in enumerate(task.probes)
        ]
        self.baselines = BaselineCollector(task.orchestration)
        self.phase_and_start = current_phase(task, ())
        self.first_fault_ms = MAX_INT64

    def _expectation_factory(self, probe: ResolvedProbe) -> ExpectationFactory:
        return partial(expectations_for, probe, self._allowed_error_shares.get(probe.name), self._alpha)

    def adopt_timeouts(self, task: Task) -> None:
        """Evaluate later windows with the timeouts that the task's probes have derived from the baseline."""
        for series, probe in zip(self.probe_series, task.probes, strict=True):
            if probe.timeout_seconds != series.probe.timeout_seconds:
                series.replace_probe(probe, self._expectation_factory(probe))

    def on_sample(self, now_ms: int, node: str, task_sample: TaskSample) -> None:
        """Pass a sample to the parts of the evaluation that use it."""
        self.assertions.on_sample(node, task_sample)
        if (timings := task_sample.sample.call_timings) is not None:
            self.reach.on_timings(node, timings, now_ms - task_sample.sample.at_ms)
        source = task_sample.source
        if not isinstance(source, ProbeSource) or source.index >= len(self.probe_series):
            return
        # A new leader receives the errors of a redirect's start again.
        if task_sample.sample.at_ms >= self.baseline_since_ms or source.index in self.service_series:
            self.probe_series[source.index].on_sample(now_ms, node, task_sample.sample)
        for series in self.service_series.values():
            series.on_check(self.probe_series[source.index].probe.name, task_sample.sample)

    def series_in_phase(self, phase: ProbePhase) -> list[ProbeSeries]:
        """Return the series of the probes that apply in a phase."""
        return [series for series in self.probe_series if phase in series.probe.during]

    def update(self, now_ms: int, windows: list[FaultWindow], until_ms: int = 0) -> None:
        """Assign the buffered samples to the steps' fault windows, and to additional windows.

        The additional windows are the pulse views (see `WindowEvidence`), the time since the first fault, the time
        since the last one-shot fault, and the combined time of overlapping steps.
        """
        views = [view for window in windows for view in window.pulse_views]
        all_windows = [
            *windows,
            *views,
            window_since(self.first_fault_ms),
            self.one_shot_window,
            *self.parallel_windows,
        ]
        _, phase_start_ms = self.phase_and_start
        for series in self.probe_series:
            series.set_phase(phase_start_ms, self.first_fault_ms)
            series.retain_windows(all_windows)
            series.update(now_ms, all_windows, until_ms)


class WindowEvidence:
    """The results of all probes in one fault window, at one moment.

    A window with pulsing faults is also evaluated in variants called *pulse views*. If all faults pulse together, the
    only view includes the time between the pulses. Otherwise, each view covers only the pulses of one fault.

    If a target was lost, the time after the loss is evaluated too, but can only count against the service.
    """

    def __init__(self, monitor: TaskMonitor, window: FaultWindow, now_ms: int) -> None:
        self._monitor = monitor
        self._window = window
        self._now_ms = now_ms
        self._probe_series = monitor.series_in_phase(ProbePhase.CHAOS)
        self._expectations = [
            expectation for series in self._probe_series for expectation in series.expectations_in(window)
        ]
        self._views = {
            expectation: view
            for view in window.pulse_views
            for series in self._probe_series
            for expectation in series.expectations_in(view)
        }
        self._expectations_after_loss: list[Expectation] = []
        for series in self._probe_series:
            if extended := window.with_time_after_loss(int(1000 * series.probe.max_outage_seconds)):
                self._expectations_after_loss += series.replay(extended)
        self._view_window = PulseWindow.BETWEEN_PULSES if window.pulse else PulseWindow.WITHIN_PULSES
        self._outage_continues = any(
            expectation.stats.current_outage(now_ms).measurements for expectation in self._expectations
        )

    def breaches(self, task: Task) -> Iterator[tuple[Expectation, Observation, PulseWindow | None]]:
        """Yield each expectation that is certainly breached.

        The expectation comes with the evidence and, if a pulse view showed the breach, the kind of that view.
        """
        window = self._window
        step = task.orchestration.steps[window.step_scope.step_index]
        has_constant_faults = not (window.is_one_shot or window.pulse_views or step.affects_calls_unevenly)
        for expectation in [*self._expectations, *self._views]:
            breach = expectation.breach(self._now_ms, has_ended=window.has_ended)
            if breach is None and has_constant_faults:
                breach = expectation.blocked_probe_breach(window)
            if breach:
                yield expectation, breach, self._view_window if expectation in self._views else None
        for expectation in self._expectations_after_loss:
            if breach := expectation.breach(self._now_ms, has_ended=window.has_ended):
                yield expectation, breach, None

    def inconclusive_reason(self, task: Task) -> DuringFaults | TargetLost | None:
        """Return why the service is not certain to have survived the window, which has ended, or None if it is."""
        runs = self._window.runs
        lost_target = first_unreplaced_target(task, runs)
        # Whether a watched service was restarted shows only after the window, so the verdict judges such a loss.
        is_watched = any(probe.watches_service for probe in task.orchestration.steady_state)
        if lost_target and not (is_watched and may_be_restart(lost_target)):
            return lost_target
        if kubelet_probes_hit := find_kubelet_probes_hit(task, runs):
            return DuringFaults(exposures(task, runs, self._now_ms), kubelet_probes_hit)
        for observation, pulse_view in self._inconclusive_observations():
            return DuringFaults(exposures(task, runs, self._now_ms), observation, pulse_view)
        return None

    def _inconclusive_observations(self) -> Iterator[tuple[Observation, PulseWindow | None]]:
        window = self._window
        yield from self._blind_spots()
        window_ms = window.active_duration_ms(window.end_ms)
        for expectation in self._expectations:
            if reason := expectation.inconclusive_reason(self._now_ms, window_ms, is_one_shot=window.is_one_shot):
                yield reason, None
        for expectation, view in self._views.items():
            if window.pulse or expectation.stats.bad:
                view_ms = min(window_ms, view.active_duration_ms(window.end_ms))
                if reason := expectation.inconclusive_reason(self._now_ms, view_ms, is_one_shot=False):
                    yield reason, self._view_window
        for expectation in self._expectations_after_loss:
            if reason := expectation.possible_outage_breach(self._now_ms, is_one_shot=False):
                yield reason, None
        if window.is_one_shot:
            yield from self._reasons_while_targets_were_down(window_ms)

    def _reasons_while_targets_were_down(self, window_ms: int) -> Iterator[tuple[Observation, None]]:
        """Evaluate, as a window of its own, the time during which the target of a one-shot fault was down."""
        window = self._window
        for series in self._probe_series:
            for expectation in series.replay(window.until_targets_returned):
                if window_ms < expectation.tolerated_outage_ms:
                    continue
                if reason := expectation.inconclusive_reason(window.end_ms, window_ms, is_one_shot=True):
                    yield reason, None

    def _blind_spots(self) -> Iterator[tuple[Observation, None]]:
        for series in self._probe_series:
            if blind_spot := series.blind_spot(self._window):
                yield blind_spot, None

    def awaits_responses(self, task: Task, *, is_inconclusive: bool) -> bool:
        """Return whether responses that may change the outcome can still arrive."""
        if self._now_ms - self._window.end_ms < self._grace_seconds(task, is_inconclusive=is_inconclusive) * 1000:
            return True
        return any(series.awaits_responses(self._now_ms, self._window) for series in self._monitor.probe_series)

    def outcome(
        self, survival: Survival, reason: SteadyStateReason | None = None, breach: BreachLocation | None = None
    ) -> WindowOutcome:
        """Return an outcome with the counts of all probes."""
        counts = tuple(counts_in_window(series, self._window, self._now_ms) for series in self._monitor.probe_series)
        return WindowOutcome(survival, reason, counts, self._outage_continues, breach)

    def _grace_seconds(self, task: Task, *, is_inconclusive: bool) -> float:
        """Return for how long after the end of the window its evaluation is postponed."""
        slowest_sample_seconds = SAMPLE_DELIVERY_SECONDS + slowest_probe_seconds(task)
        if not self._window.is_one_shot:
            return slowest_sample_seconds if is_inconclusive else 0.0
        if (
            is_inconclusive
            or self._outage_continues
            or not all(expectation.stats.streak_length for expectation in self._expectations)
        ):
            # The outage might still be in progress, and its length decides the outcome.
            return task.orchestration.recovery_timeout_seconds
        has_few_measurements = any(
            expectation.stats.measurements < _MIN_ONE_SHOT_MEASUREMENTS for expectation in self._expectations
        )
        seconds = slowest_sample_seconds if has_few_measurements else 0.0
        if not self._monitor.series_in_phase(ProbePhase.AFTER):
            # No probe runs during recovery, so the window must stay open long enough to catch delayed effects.
            return max(seconds, CONFIRMATION_SECONDS)
        return seconds


def counts_in_window(series: ProbeSeries, window: FaultWindow, now_ms: int) -> CountsDuringFaults:
    """Return the counts of a probe in a window, taken from the expectation and probing node with the most errors."""
    expectations = series.expectations_in(window)
    if not expectations:
        return CountsDuringFaults()
    worst = max(
        expectations, key=lambda expectation: (expectation.reported_stats.bad, expectation.reported_stats.total)
    )
    stats = worst.reported_stats
    return CountsDuringFaults(int(stats.total), int(stats.bad), worst.reported_outage_ms(now_ms))


def _service_series_for(probe: ResolvedProbe, orchestration: ResolvedOrchestration) -> ServiceSeries:
    """Return an empty series of the kind that a `service` probe needs."""
    if ProbePhase.BEFORE not in probe.during:
        return RestartSeries(probe)
    return ReplacementSeries(probe, orchestration) if is_replaced(probe, orchestration) else ServiceSeries(probe)


def _series_for(probe: ResolvedProbe, new_expectations: ExpectationFactory) -> ProbeSeries:
    """Return an empty series of the kind that the probe needs."""
    if probe.counts_traffic:
        return TrafficSeries(probe, new_expectations)
    if probe.traits.samples is SampleKind.METRIC:
        return MetricSeries(probe, new_expectations)
    if probe.traits.samples is SampleKind.ALERT:
        return AlertSeries(probe, new_expectations)
    return PolledSeries(probe, new_expectations)
