"""The series of a probe that queries metrics, whose results describe the past.

Other probes observe the service at the time of each check. A query instead returns the same samples until the next
scrape, and its value may summarize a window of several minutes. `raftchaos.verdicts.evaluation.metric_history`
therefore keeps only new observations, dates them by their samples, and decides about the service's current health. This
module assigns those observations to the fault windows.
"""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.common.records.record import MAX_INT64
from raftchaos.experiments.reasons.observations import (
    FailedChecks,
    NoResponseInTime,
    NotProbedYet,
    Observation,
    ProbeCouldNotRun,
    WindowOutOfRange,
)
from raftchaos.experiments.reasons.steady_state import FailingBeforeFaults
from raftchaos.measurements.probe_failures import ProbeFailure, ScrapeIntervalUnknown, SeriesNotScraped
from raftchaos.probes.results.metric_timing import MetricReading, QueryTiming
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedProbe
from raftchaos.verdicts.evaluation.active_intervals import Interval
from raftchaos.verdicts.evaluation.expectation_status import ExpectationStatus
from raftchaos.verdicts.evaluation.expectations import Expectation, PolledExpectation, worst_status
from raftchaos.verdicts.evaluation.metric_history import MetricHistory, Reading
from raftchaos.verdicts.evaluation.metric_resolution import (
    MIN_GAUGE_OUTAGE_SAMPLES,
    ONE_SHOT_OBSERVATION_MS,
    TIMING_TOLERANCE_MS,
    early_breach_samples,
    is_outage,
    sampling_interval_ms,
)
from raftchaos.verdicts.evaluation.periodicity import Periodicity
from raftchaos.verdicts.evaluation.probe_series import ExpectationFactory, ExpectationsByWindow, PolledSeries, Vantage
from raftchaos.verdicts.evaluation.samples import ProbeSample
from raftchaos.verdicts.evaluation.window_stats import Measurement, Outage
from raftchaos.verdicts.evaluation.windows import FaultWindow

_DELIVERY_DELAY_MS: Final = 3_000
"""The time that a sample may take to reach the leader."""
_DEFAULT_SCRAPE_INTERVAL_MS: Final = 60_000
"""The lag that is assumed until the first reading."""


class GaugeExpectation(PolledExpectation):
    """The expectation of a query whose value describes the moment of a scrape. Each measurement is one observation."""

    def __init__(self, probe: ResolvedProbe, allowed_share: float, timing: QueryTiming) -> None:
        super().__init__(replace(probe, interval_seconds=sampling_interval_ms(probe, timing) / 1000), allowed_share)
        self._probe = probe
        self._timing = timing

    def _is_outage_significant(self, outage: Outage, *, has_ended: bool) -> bool:
        """Return whether the query was out of range for too long. Unlike a request, a gauge has no chance errors."""
        min_samples = MIN_GAUGE_OUTAGE_SAMPLES if has_ended else early_breach_samples(self._probe, self._timing)
        return outage.measurements >= min_samples and is_outage(self._probe, self._timing, outage.min_ms)


class WindowedExpectation(GaugeExpectation):
    """The expectation of a query whose value summarizes a window.

    The value stays out of range for up to a window after the cause, so the length of an outage is unknown.
    """

    def outage_breach(self, until_ms: int, *, has_ended: bool = True) -> Observation | None:
        stats = self.stats
        # `longest_outage` goes by the estimated length, which is 0 for a single measurement.
        if stats.bad and is_outage(self._probe, self._timing, stats.longest_outage(until_ms).min_ms):
            errors = FailedChecks(self._probe.name, stats.total, stats.bad, stats.last_failure)
            return WindowOutOfRange(errors, self._timing.window_ms)
        return None

    def breach_interval(self, until_ms: int) -> tuple[int, int]:
        return 0, until_ms

    def inconclusive_reason(self, until_ms: int, window_ms: int, *, is_one_shot: bool) -> Observation | None:
        """Return the evidence of too many bad values, or None. `MetricSeries` checks which time the values cover."""
        return self.possible_error_breach()

    def possible_outage_breach(self, until_ms: int, *, is_one_shot: bool = True) -> Observation | None:
        return None

    def reported_outage_ms(self, until_ms: int) -> int:
        return 0


class MetricSeries(PolledSeries):
    """The series of a `prometheus` probe."""

    def __init__(self, probe: ResolvedProbe, new_expectations: ExpectationFactory) -> None:
        super().__init__(probe, self._expectations_for_timing)
        self._allowed_share = max(expectation.allowed_share for expectation in new_expectations())
        self._timing = QueryTiming()
        self._histories: dict[Vantage, MetricHistory] = {}

    def replace_probe(self, probe: ResolvedProbe, new_expectations: ExpectationFactory) -> None:
        super().replace_probe(probe, self._expectations_for_timing)

    @property
    def has_window(self) -> bool:
        return bool(self._timing.window_ms)

    def _expectations_for_timing(self) -> list[Expectation]:
        expectation_type = WindowedExpectation if self.has_window else GaugeExpectation
        return [expectation_type(self.probe, self._allowed_share, self._timing)]

    # ---- Recording

    def _add_check(self, vantage: Vantage, check: Measurement, sample: ProbeSample) -> None:
        """Add a check only if it is a new observation, and with the time that it describes."""
        history = self._histories.get(vantage)
        if not check.total:
            if history is not None and isinstance(sample.failure, SeriesNotScraped):
                history.add_lost_targets(sample.at_ms)
            return
        reading = Reading.of(sample, sample.metric_reading or self._reading_of_unknown_age(sample, history))
        if history is None:
            history = self._histories[vantage] = MetricHistory(self.probe, reading)
        elif reading.checked_ms < history.latest.checked_ms:
            return  # A new leader has first received the samples of a node that took over. This time stays uncovered.
        self._timing = reading.original.timing
        observed_ms = history.add(reading)
        if not self._first_fault_ms or sample.at_ms < self._first_fault_ms:
            history.baseline_targets = reading.original.counts.targets
        if observed_ms is not None:
            super()._add_check(vantage, check._replace(begin_ms=observed_ms, end_ms=observed_ms), sample)

    def _reading_of_unknown_age(self, sample: ProbeSample, history: MetricHistory | None) -> MetricReading:
        """Return a reading for a value that is out of range, but whose age the node could not determine.

        It describes no time that the previous reading did not describe, so it cannot prove a late recovery.
        """
        if history is None:
            return MetricReading(self._timing, sample.at_ms, 0, sample.at_ms, sample.at_ms)
        previous = history.latest
        return replace(previous.original, now_ms=previous.original.now_ms + sample.at_ms - previous.checked_ms)

    def _assign_to_window(
        self,
        by_window: ExpectationsByWindow,
        window: FaultWindow,
        vantage: Vantage,
        measurements: tuple[Measurement, ...],
    ) -> None:
        """Assign an observation to a fault window. A query with a window cannot tell pulses apart."""
        if not self.has_window:
            super()._assign_to_window(by_window, window, vantage, measurements)
            return
        (measurement,) = measurements
        history = self._histories[vantage]
        observed_ms = measurement.begin_ms
        for from_ms, until_ms in window.intervals:
            if measurement.bad:
                belongs = from_ms <= observed_ms < until_ms and history.has_cause_since(observed_ms, from_ms)
            else:
                # The first sample after the faults shows their last part.
                belongs = from_ms <= observed_ms and observed_ms - history.interval_ms < until_ms
            if belongs:
                (expectation,) = self._get_or_create_expectations(by_window, window, vantage)
                expectation.observe(measurement, (from_ms, until_ms))
                return

    # ---- Fault windows

    def awaits_responses(self, now_ms: int, window: FaultWindow) -> bool:
        """Return whether a series has not been scraped since the end of the window, and still has time for that."""
        if self.probe.during == (ProbePhase.BEFORE,):
            return False
        if not self._histories:
            return super().awaits_responses(now_ms, window)
        needed_ms = observed_until_ms(window) + TIMING_TOLERANCE_MS
        return any(
            history.latest.complete_until_ms < needed_ms and now_ms - needed_ms < history.max_lag_ms
            for history in self._histories.values()
        )

    def blind_spot(self, window: FaultWindow) -> Observation | None:
        if not self._histories:
            return NoResponseInTime(self.probe.name)
        end_ms = observed_until_ms(window)
        intervals: list[Interval] = [(from_ms, min(until_ms, end_ms)) for from_ms, until_ms in window.intervals]
        faults_ms = window.active_duration_ms(end_ms)
        for history in self._histories.values():
            if reason := history.inconclusive_reason(intervals, faults_ms):
                return reason
            # The expectation of a gauge finds gaps itself, and can tell whether they are next to failures.
            has_failures = any(expectation.stats.bad for expectation in self.expectations_in(window))
            if (history.timing.window_ms or not has_failures) and (gap := history.find_gap(intervals)):
                return gap
        return None

    def periodicity(self, faults_ended_ms: int) -> Periodicity | None:
        return None if self.has_window else super().periodicity(faults_ended_ms)

    def baseline_failure(self) -> FailingBeforeFaults | None:
        """Return the evidence that the query was out of range when the first fault began, or None."""
        if ProbePhase.BEFORE in self.probe.during:
            return None
        for history in self._histories.values():
            if history.excursion_at(self._first_fault_ms):
                baseline = self.baseline_measurements()
                failed = sum(measurement.bad for measurement in baseline)
                return FailingBeforeFaults(self.probe.name, len(baseline), round(failed))
        return super().baseline_failure()

    # ---- Current health

    def status(self, now_ms: int) -> ExpectationStatus:
        """Return the current health, which is the worst status at any vantage point."""
        if not self._histories:
            return ExpectationStatus(
                None, self._latest_not_run() or NotProbedYet(self.probe.name), lag_ms=_DEFAULT_SCRAPE_INTERVAL_MS
            )
        statuses = [self._status_of(history, now_ms) for history in self._histories.values()]
        status = worst_status(statuses)
        if status.holds is None and not self.has_window:
            # A gauge may also be out of range too often, without any long outage.
            scattered_status = super().status(now_ms)
            if scattered_status.holds is False:
                return scattered_status._replace(lag_ms=status.lag_ms)
        return status

    def _status_of(self, history: MetricHistory, now_ms: int) -> ExpectationStatus:
        max_silence_ms = 1000 * (2 * self.probe.interval_seconds + self.probe.timeout_seconds) + _DELIVERY_DELAY_MS
        if history.latest.failure is None and now_ms - history.latest.checked_ms > max_silence_ms:
            return history.undecided_status(self._latest_not_run())
        if self._first_fault_ms in (0, MAX_INT64):
            return history.baseline_status(self._phase_start_ms)
        return history.recovery_status(self._phase_start_ms)

    def _latest_not_run(self) -> ProbeCouldNotRun | None:
        for node, (streak, failure) in self._not_run_streaks.items():
            if streak:
                return ProbeCouldNotRun(self.probe.name, node, streak, failure)
        return None

    def unobservable_reason(self, now_ms: int, nodes: Sequence[str]) -> Observation | None:
        if reason := super().unobservable_reason(now_ms, nodes):
            return reason
        overdue_reasons = (history.overdue_reason() for history in self._histories.values())
        return next(filter(None, overdue_reasons), None)

    def _delays_first_fault(self, failure: ProbeFailure | None) -> bool:
        return isinstance(failure, ScrapeIntervalUnknown)


def observed_until_ms(window: FaultWindow) -> int:
    """Return the time until which the service must have been observed to judge a fault window that has ended."""
    return window.end_ms + ONE_SHOT_OBSERVATION_MS if window.is_one_shot else window.end_ms
