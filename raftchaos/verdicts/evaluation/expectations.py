"""Expectations: the rules that decide whether a probe's results in a window are acceptable.

A *measurement* is the result of one probe request or of one second of traffic. A measurement in which the service
served requests *covers* the time until the next measurement, up to a limit: the service counts as healthy during that
time. A *healthy streak* is the latest sequence of measurements that is consistent with the expectation.

An expectation allows a certain share of bad requests. It also allows one outage or burst of errors that lasts up to the
probe's `max_outage_seconds`. In each window, the expectation is met, breached or inconclusive. Both a breach and a pass
have to be proven:

`Expectation.breach` interprets the measurements in the service's favor, and reports only what is statistically
significant.

`Expectation.inconclusive_reason` interprets them against the service, and reports whatever prevents a pass.

The expectation is met only if both return None. The statistics come from
`raftchaos.verdicts.evaluation.window_stats`, and the tests from `raftchaos.verdicts.evaluation.sequential_test`.
"""

from collections.abc import Sequence
from math import ceil
from typing import Final

from raftchaos.common.records.record import MAX_INT64
from raftchaos.experiments.reasons.observations import (
    ErrorCount,
    FailedChecks,
    FailedRequests,
    LowThroughput,
    NoResponseInTime,
    NoSuccessfulCheck,
    Observation,
    OutageMaybeTooLong,
    OutageTooLong,
    ResultsMissing,
    SeenTooBriefly,
    SlowRequests,
    StatusesMayHaveChanged,
    TooFewSuccessfulChecks,
    TooManyErrors,
)
from raftchaos.measurements.probe_failures import is_slowness
from raftchaos.probes.catalog.base import DEFAULT_ERROR_SHARE
from raftchaos.probes.spec.check_schedule import MAX_CHECKS_PER_INTERVAL
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.evaluation.expectation_status import ExpectationStatus
from raftchaos.verdicts.evaluation.sequential_test import (
    ALPHA,
    FULL_WEIGHT_REQUESTS,
    SequentialBreachTest,
    binomial_tail_bound,
)
from raftchaos.verdicts.evaluation.traffic import TrafficProbe
from raftchaos.verdicts.evaluation.window_stats import (
    MIN_HEALTHY_STREAK,
    UNBOUNDED_INTERVAL,
    Burst,
    Measurement,
    Outage,
    WindowStats,
)
from raftchaos.verdicts.evaluation.windows import FaultWindow

_MIN_COVERAGE: Final = 0.5
"""The share of a window in which the service must have been observed to serve requests."""
_BURST_END_STREAK: Final = 2
"""The number of consecutive good measurements that show that a burst has ended."""
_DELIVERY_DELAY_MS: Final = 3_000
"""The time that a sample may take to reach the leader."""
_LATENCY_JITTER_MS: Final = 1_000
"""The time by which a response may be slower than usual without indicating that the service stalled."""
_HANDOVER_GAP_MS: Final = 5_000
"""The time that another node may need to take over a probe. This is allowed in addition to the tolerated outage."""

_ALPHA_RELAXATION: Final = 3
"""The factor by which alpha is multiplied in the tests at the end of a window.

False alarms remain rare despite the larger alpha, because few errors are left once the worst burst is excluded.
"""
_BASELINE_P_VALUE: Final = 0.05
"""The significance level of the test that the baseline had a lower error rate than the window."""

_RECOVERED_P_VALUE: Final = 0.001
"""A healthy streak with a p-value below this proves that the service has recovered."""
_MAYBE_RECOVERED_P_VALUE: Final = 0.1
"""A healthy streak with a p-value of at most this suggests a recovery, so no breach is reported."""
_HALF_DOWN_P_VALUE: Final = 0.05
"""The accepted probability that a service appears healthy although half of its requests fail."""
_MIN_HEALTHY_STREAK_MS: Final = 7_000
"""The minimum duration of a healthy streak before the service counts as healthy.

A shorter streak could occur by chance while half of the service is down.
"""
_CONCLUSIVE_MEASUREMENTS: Final = 100
"""The number of measurements that suffices to judge intermittent failures."""

_MAX_TRAFFIC_COVERAGE_MS: Final = 10_000
"""The longest time that one second of traffic covers if no further requests follow."""
_THROUGHPUT_HEADROOM: Final = 0.1
"""The fraction by which the throughput target exceeds the required minimum.

Throughput between the minimum and the target can compensate for a period with too little throughput.
"""
_THROUGHPUT_BLOCK_SECONDS: Final = 5
"""The number of seconds over which throughput is summed, because sparse requests arrive unevenly."""
_MIN_OUTAGE_MEASUREMENTS: Final = 2
"""The minimum number of failed measurements for an outage to be a breach. A single late response is not enough."""


def worst_status(statuses: Sequence[ExpectationStatus]) -> ExpectationStatus:
    """Combine at least one status: breached if any is, met if all are, and otherwise undecided."""
    unmet = [status for status in statuses if not status.holds]
    if unmet:
        return next((status for status in unmet if status.holds is False), unmet[0])
    return ExpectationStatus(
        True,
        healthy_since_ms=max(status.healthy_since_ms for status in statuses),
        last_unhealthy_ms=max(status.last_unhealthy_ms for status in statuses),
        lag_ms=max(status.lag_ms for status in statuses),
    )


class Expectation:
    """An expectation of a probe, evaluated over the measurements of one window."""

    _early_breach_measurements = 2
    """The number of consecutive failed measurements that can prove a breach before the window has ended."""
    _outage_margin_ms = 1
    """The margin by which an outage must exceed the tolerated length to be a breach."""
    _staleness_ms = MAX_INT64
    """The age at which the last measurement no longer describes the present."""
    _longest_stall_ms = 0
    """The longest time for which the service appears to have stalled.

    This is the amount by which the longest response time exceeds `_baseline_latency_ms + _LATENCY_JITTER_MS`.
    """
    _baseline_latency_ms = 0
    """The longest response time in the baseline."""

    def __init__(
        self,
        probe: ResolvedProbe,
        allowed_share: float,
        max_coverage_ms: int,
        alpha: float = ALPHA,
        timeout_ms: int = 0,
    ) -> None:
        """Start with no measurements.

        Args:
            probe: The probe that the expectation belongs to.
            allowed_share: The share of requests that may be bad.
            max_coverage_ms: The longest time that one measurement covers, not including `timeout_ms`.
            alpha: The accepted probability of reporting a breach although the expectation is met.
            timeout_ms: The timeout of the probe.
        """
        self._probe_name = probe.name
        self.allowed_share = allowed_share
        self._alpha = alpha
        self.tolerated_outage_ms = 1000 * probe.max_outage_seconds
        self._min_streak = max(MIN_HEALTHY_STREAK, probe.success_threshold)
        self.stats = WindowStats(allowed_share, max_coverage_ms + timeout_ms, self.tolerated_outage_ms, timeout_ms)
        self._baseline_counts = (0.0, 0.0)
        """The (total, bad) requests of the baseline."""
        self._faults_started = False

    def set_baseline(self, baseline: Sequence[Measurement]) -> None:
        """Store the measurements from before the faults, and record that the faults have begun."""
        self._faults_started = True
        completed = [measurement for measurement in baseline if not measurement.is_pending]
        total = sum(measurement.total for measurement in completed)
        bad = sum(measurement.bad for measurement in completed)
        self._baseline_counts = (total, bad)

    def observe(self, measurement: Measurement, interval: tuple[int, int] = UNBOUNDED_INTERVAL) -> None:
        """Record the next measurement, which began in `interval`."""
        self.stats.observe(measurement, interval)

    def observe_extra(self, measurement: Measurement) -> None:
        """Record an extra check (see `probes.spec.check_schedule`). Only a polled probe's expectation uses it."""

    def observe_partial(self, measurement: Measurement) -> None:
        """Count requests that lie only partly within the window.

        If any of them is bad, the time since the preceding good measurement no longer counts as observed to be healthy.
        """
        self.stats.add_counts(measurement)
        if measurement.bad:
            # This keeps the preceding measurement from covering any further time.
            self.stats.last_begin_ms = 0

    @property
    def reported_stats(self) -> WindowStats:
        """The statistics that are shown to the user."""
        return self.stats

    def reported_outage_ms(self, until_ms: int) -> int:
        """Return the length of the longest outage that is shown to the user, or 0 if there was none."""
        outage = self.reported_stats.longest_outage(until_ms)
        return outage.estimated_ms if outage.measurements else 0

    # ---- Breaches

    def breach(self, until_ms: int, *, has_ended: bool) -> Observation | None:
        """Return the evidence that the expectation is certainly breached, or None.

        Args:
            until_ms: The time of the evaluation.
            has_ended: Whether the window has ended, so that tests for a fixed sample size may be used.
        """
        if outage := self.outage_breach(until_ms, has_ended=has_ended):
            return outage
        return self._too_many_errors() if self._are_errors_significant(has_ended=has_ended) else None

    def outage_breach(self, until_ms: int, *, has_ended: bool = True) -> Observation | None:
        """Return the evidence that an outage was certainly longer than tolerated, or None."""
        outage = self.stats.longest_outage(until_ms)
        if self._is_outage_significant(outage, has_ended=has_ended):
            return OutageTooLong(self._error_count(), outage.estimated_ms)
        return None

    def blocked_probe_breach(self, window: FaultWindow) -> Observation | None:
        """Return the evidence that a hanging check kept the probe from making others in a window, or None."""
        return None

    def breach_interval(self, until_ms: int) -> tuple[int, int]:
        """Return the start and end of the period in which the breach arose. A start of 0 means the window's start.

        For an outage, the period ends when the outage exceeded the tolerated length. Otherwise it is the whole window.
        """
        outage = self.stats.longest_outage(until_ms)
        if outage.min_ms <= self.tolerated_outage_ms:
            return 0, until_ms
        start_ms = 0 if self.stats.first_served_after_ms is None else outage.last_served_ms
        return start_ms, outage.first_failure_ms + self.tolerated_outage_ms

    def _is_outage_significant(self, outage: Outage, *, has_ended: bool) -> bool:
        """Return whether an outage exceeded the tolerated length and cannot be explained by random errors."""
        min_measurements = _MIN_OUTAGE_MEASUREMENTS if has_ended else self._early_breach_measurements
        if outage.measurements < min_measurements or outage.min_ms < self.tolerated_outage_ms + self._outage_margin_ms:
            return False
        # An outage can begin at any measurement, so each position gets a fraction of alpha (a union bound). Until the
        # window ends, the number of positions is unknown. Position n then gets 1/n², because that series converges.
        alpha_fraction = (
            _ALPHA_RELAXATION * outage.measurements / self.stats.measurements
            if has_ended
            else (1 + self.stats.total) ** -2
        )
        baseline_total, baseline_bad = self._baseline_counts
        baseline_rate = (baseline_bad + 0.5) / (baseline_total + 1)  # The Krichevsky-Trofimov estimator.
        return (
            binomial_tail_bound(min(self.allowed_share, baseline_rate), outage.total, outage.bad)
            < self._alpha * alpha_fraction
        )

    def _are_errors_significant(self, *, has_ended: bool) -> bool:
        """Return whether the errors outside the worst burst significantly exceed the expectation and the baseline."""
        total, bad = _counts_without(self.stats, self.stats.widest_burst)
        return has_ended and self._is_significant_share(total, bad)

    def _is_significant_share(self, total: float, bad: float) -> bool:
        """Return whether these counts of a complete window significantly exceed the expectation and the baseline."""
        baseline_total, baseline_bad = self._baseline_counts
        if binomial_tail_bound(self.allowed_share, total, bad) >= _ALPHA_RELAXATION * self._alpha:
            return False
        # The errors count only if the baseline was significantly better: it had more good requests than would be
        # expected at the window's error rate.
        return (
            not baseline_bad
            or binomial_tail_bound(1 - bad / total, baseline_total, baseline_total - baseline_bad) < _BASELINE_P_VALUE
        )

    # ---- Inconclusive results

    def inconclusive_reason(self, until_ms: int, window_ms: int, *, is_one_shot: bool) -> Observation | None:
        """Return why the expectation is not certain to have been met, or None if it is certain.

        Args:
            until_ms: The time of the evaluation.
            window_ms: The length of the window.
            is_one_shot: Whether the window follows a one-shot fault. A gap in the observations is then excused if it is
                shorter than the tolerated outage.
        """
        stats = self.stats
        if stats.first_served_after_ms is None:
            return NoSuccessfulCheck(self._error_count()) if stats.measurements else NoResponseInTime(self._probe_name)

        covered_ms = stats.covered_ms(until_ms)
        bad_share = stats.bad / max(stats.total, 1)
        # If the share of bad requests is allowed, the required coverage is reduced by that share.
        required_coverage = _MIN_COVERAGE * (1 - bad_share if bad_share <= self.allowed_share else 1)
        excused_ms = self.tolerated_outage_ms if is_one_shot else 0
        if covered_ms < required_coverage * window_ms and window_ms - covered_ms >= excused_ms:
            return self.possible_outage_breach(until_ms, is_one_shot=False) or SeenTooBriefly(
                self._probe_name, covered_ms, window_ms
            )

        # The baseline is lost if the node that ran the probe was lost. The usual interval between measurements is then
        # unknown.
        baseline_total, _ = self._baseline_counts
        baseline_is_lost = not baseline_total
        gap_ms = stats.longest_gap_ms
        if not gap_ms and baseline_is_lost and stats.initial_gap_ms > _DELIVERY_DELAY_MS:
            gap_ms = stats.initial_gap_ms
        exceeds_handover = baseline_is_lost and gap_ms > self.tolerated_outage_ms + _HANDOVER_GAP_MS
        if gap_ms and (stats.bad or exceeds_handover):
            return ResultsMissing(self._probe_name, gap_ms, self._error_count() if stats.bad else None)

        # In a short window, the length of a burst is known only if good measurements followed it.
        burst_has_ended = window_ms > self.tolerated_outage_ms or stats.streak_length >= _BURST_END_STREAK
        possible_outage = self.possible_outage_breach(until_ms, is_one_shot=is_one_shot)
        return possible_outage or self.possible_error_breach(burst_has_ended=burst_has_ended)

    def possible_error_breach(self, *, burst_has_ended: bool = True) -> Observation | None:
        """Return the evidence that the share of bad requests may be too high, or None.

        The tolerated burst is disregarded if it has ended and the window has several good requests.
        """
        return self._too_many_errors() if self._may_exceed_share(burst_has_ended=burst_has_ended) else None

    def _may_exceed_share(self, *, burst_has_ended: bool) -> bool:
        return not self._meets_share(self.stats, burst_has_ended=burst_has_ended)

    def _meets_share(self, stats: WindowStats, *, burst_has_ended: bool) -> bool:
        if not burst_has_ended or stats.total - stats.bad <= _BURST_END_STREAK:
            return self._is_within_share(stats.total, stats.bad)
        # Without the worst burst, its good requests are gone too, so they cannot make up for errors at other times.
        bursts = (stats.worst_burst, stats.tolerated_burst)
        return all(self._is_within_share(*_counts_without(stats, burst)) for burst in bursts)

    def possible_outage_breach(self, until_ms: int, *, is_one_shot: bool = True) -> Observation | None:
        """Return the evidence that an outage may have been longer than tolerated, or None.

        After a one-shot fault, the length of the outage is the only evidence. The upper bound on that length, which is
        the whole time between two good responses, is then used instead of the estimate.
        """
        outage = self.stats.longest_outage(until_ms)
        upper_bound_ms = max(
            self.stats.max_outage_ms(until_ms), self.stats.longest_hidden_outage_ms, self._longest_stall_ms
        )
        outage_ms = upper_bound_ms if is_one_shot else max(outage.estimated_ms, self.stats.longest_hidden_outage_ms)
        if outage_ms <= self.tolerated_outage_ms:
            return None
        return OutageMaybeTooLong(self._probe_name, outage.min_ms, upper_bound_ms, self.tolerated_outage_ms)

    # ---- Current health

    @property
    def is_down(self) -> bool:
        """Whether the service is in an outage, according to the last measurement."""
        return self.stats.current_outage(0).measurements > 0

    def looks_breached(self, now_ms: int) -> bool:
        """Return whether the measurements violate the expectation, without testing for statistical significance."""
        stats = self.stats
        has_long_outage = stats.longest_outage(now_ms).estimated_ms > self.tolerated_outage_ms
        return has_long_outage or stats.bad > max(1, self.allowed_share * stats.total)

    def status(self, now_ms: int) -> ExpectationStatus:
        """Return whether the service is healthy now."""
        stats = self.stats
        is_serving = (
            now_ms - stats.last_begin_ms <= self._staleness_ms and not stats.current_outage(now_ms).measurements
        )
        is_within_share = (
            self._is_within_share(stats.total, stats.bad)
            if self._faults_started
            else stats.bad <= self.allowed_share * stats.total
        )
        has_long_streak = (
            stats.streak_length >= self._min_streak
            and now_ms - stats.streak_start_ms >= _MIN_HEALTHY_STREAK_MS
            and stats.streak_probability(failure_rate=0.5) < _HALF_DOWN_P_VALUE
        )
        if is_serving and has_long_streak and (is_within_share or self._streak_proves_recovery()):
            had_significant_errors = binomial_tail_bound(self.allowed_share, *stats.counts_before_streak) < self._alpha
            if had_significant_errors or stats.longest_outage(now_ms).min_ms > self.tolerated_outage_ms:
                return ExpectationStatus(
                    True,
                    healthy_since_ms=max(stats.streak_start_ms, stats.recovered_at_ms),
                    last_unhealthy_ms=stats.last_unhealthy_ms,
                )
            return ExpectationStatus(True, healthy_since_ms=stats.recovered_at_ms)

        needs_more_samples = stats.measurements < _CONCLUSIVE_MEASUREMENTS
        if stats.streak_p_value > _MAYBE_RECOVERED_P_VALUE and (breach := self.breach(now_ms, has_ended=True)):
            return ExpectationStatus(
                False,
                breach,
                last_unhealthy_ms=stats.last_unhealthy_ms,
                breach_interval=self.breach_interval(now_ms),
                needs_more_samples=needs_more_samples,
            )
        if stats.bad > 1 or (stats.bad and has_long_streak):
            return ExpectationStatus(None, self._too_many_errors(), needs_more_samples=needs_more_samples)
        return ExpectationStatus(
            None, TooFewSuccessfulChecks(self._probe_name, stats.streak_length), needs_more_samples=needs_more_samples
        )

    def _streak_proves_recovery(self) -> bool:
        """Return whether the healthy streak meets the expectation and is very unlikely to have occurred by chance."""
        return self.stats.streak_p_value < _RECOVERED_P_VALUE and self.stats.streak_meets_expectation

    # ---- Counts

    def _is_within_share(self, total: float, bad: float) -> bool:
        """Return whether no request was bad, or the expectation would be met even with one more bad request.

        The margin ensures that a pass never depends on a single request.
        """
        return bad <= 0 or bad + 1 <= self.allowed_share * total

    def _error_count(self) -> ErrorCount:
        """Return the counts on which a breach or an inconclusive result rests."""
        return FailedChecks(self._probe_name, self.stats.total, self.stats.bad, self.stats.last_failure)

    def _too_many_errors(self) -> TooManyErrors:
        within_limit = self.stats.bad <= self.allowed_share * self.stats.total
        return TooManyErrors(self._error_count(), self.allowed_share, too_close_to_tell=within_limit)


def _counts_without(stats: WindowStats, burst: Burst) -> tuple[float, float]:
    """Return the (total, bad) requests outside a burst."""
    return stats.total - burst.total, stats.bad - burst.bad


class PolledExpectation(Expectation):
    """The expectation of a probe that sends one request at a time.

    `stats` holds the regular checks. After a failure, the probe may add extra checks (see
    `probes.spec.check_schedule`). These make the share of errors more precise, but they overrepresent the time after
    failures, and leave out outages. Each use of them therefore guards against the bias that would favor its conclusion.
    """

    def __init__(self, probe: ResolvedProbe, allowed_share: float) -> None:
        # A measurement covers up to two of the probe's intervals, plus the time for which its request may hang.
        super().__init__(
            probe, allowed_share, int(2000 * probe.interval_seconds), timeout_ms=int(1000 * probe.timeout_seconds)
        )
        self._early_breach_measurements = probe.failure_threshold
        self._staleness_ms = int(2000 * probe.interval_seconds) + _DELIVERY_DELAY_MS
        self._all_checks = WindowStats(allowed_share, self.stats.max_coverage_ms, self.tolerated_outage_ms)
        """The counts and bursts of the regular and the extra checks together."""
        self._last_check_was_regular_failure = False
        self._failures_with_extra_checks = 0
        """The number of failed regular checks that were followed by an extra check."""
        self._interval_ms = int(1000 * probe.interval_seconds)
        self._baseline: Sequence[Measurement] = ()
        self._first_late_check: Measurement | None = None

    def set_baseline(self, baseline: Sequence[Measurement]) -> None:
        super().set_baseline(baseline)
        self._baseline = baseline
        self._baseline_latency_ms = max(
            (measurement.end_ms - measurement.begin_ms for measurement in baseline), default=0
        )

    def observe(self, measurement: Measurement, interval: tuple[int, int] = UNBOUNDED_INTERVAL) -> None:
        """Record the next measurement, and update the limits that depend on its response time."""
        super().observe(measurement, interval)
        self._all_checks.add_counts(measurement)
        self._remember_if_late(measurement)
        self._last_check_was_regular_failure = bool(measurement.bad)
        duration_ms = measurement.end_ms - measurement.begin_ms
        self._longest_stall_ms = max(
            self._longest_stall_ms, duration_ms - self._baseline_latency_ms - _LATENCY_JITTER_MS
        )
        if not measurement.bad:
            # A service that responds slowly but correctly produces measurements less often.
            self._staleness_ms = max(self._staleness_ms, 2 * duration_ms + _DELIVERY_DELAY_MS)

    def observe_partial(self, measurement: Measurement) -> None:
        super().observe_partial(measurement)
        self._all_checks.add_counts(measurement)
        self._remember_if_late(measurement)

    def _remember_if_late(self, measurement: Measurement) -> None:
        if self._first_late_check is None and measurement.bad and is_slowness(measurement.failure):
            self._first_late_check = measurement

    def blocked_probe_breach(self, window: FaultWindow) -> Observation | None:
        """Return the evidence that a hanging check kept the probe from making others in a window, or None.

        A probe makes no check while one is pending, so the longer a service hangs, the fewer failures there are to
        count (*coordinated omission*). A check that missed its deadline therefore stands for those that were due while
        it waited, unless anything suggests that they could have passed: a good check in the window, or failures without
        a fault. The window's faults must affect all requests all the time.
        """
        check = self._first_late_check
        if check is None or not window.has_ended:
            return None
        # A check that began just before the fault is also part of the baseline.
        earlier_checks = [earlier for earlier in self._baseline if earlier.begin_ms < check.begin_ms]
        was_healthy = earlier_checks and not any(earlier.bad for earlier in earlier_checks)
        if not was_healthy or self._all_checks.bad < self._all_checks.total:
            return None
        waited_ms = window.active_duration_ms(check.end_ms) - window.active_duration_ms(check.begin_ms)
        if waited_ms <= max(
            self.tolerated_outage_ms + _LATENCY_JITTER_MS, _MIN_OUTAGE_MEASUREMENTS * self._interval_ms
        ):
            return None
        return OutageTooLong(FailedChecks(self._probe_name, self.stats.total, self.stats.bad, check.failure), waited_ms)

    def observe_extra(self, measurement: Measurement) -> None:
        self._all_checks.add_counts(measurement)
        self.stats.last_failure = measurement.failure or self.stats.last_failure
        if self._last_check_was_regular_failure:
            self._failures_with_extra_checks += 1
        self._last_check_was_regular_failure = False

    def _are_errors_significant(self, *, has_ended: bool) -> bool:
        """Return whether the errors of the regular checks, or else those of all checks, are significant."""
        if super()._are_errors_significant(has_ended=has_ended):
            return True
        total, bad = _counts_without(self._all_checks, self._all_checks.widest_burst)
        regular_total, _ = _counts_without(self.stats, self.stats.widest_burst)
        # The share must be too high even if all the extra checks that were not made would have passed.
        exceeds_share = bad > self.allowed_share * MAX_CHECKS_PER_INTERVAL * regular_total
        return has_ended and exceeds_share and self._is_significant_share(total, bad)

    def _may_exceed_share(self, *, burst_has_ended: bool) -> bool:
        regular_checks_pass = self._meets_share(self.stats, burst_has_ended=burst_has_ended)
        if regular_checks_pass and self.stats.total >= _CONCLUSIVE_MEASUREMENTS:
            return False
        if not self._meets_share(self._all_checks, burst_has_ended=burst_has_ended):
            return True
        # Extra checks can make up for regular failures only if they also examined the time after each of those.
        return not regular_checks_pass and self._failures_with_extra_checks < self.stats.bad

    def _too_many_errors(self) -> TooManyErrors:
        """Describe the errors of all checks, unless only those of the regular checks exceed the expectation."""
        stats = self._all_checks
        if stats.bad <= self.allowed_share * stats.total:
            return super()._too_many_errors()
        errors = FailedChecks(self._probe_name, stats.total, stats.bad, self.stats.last_failure)
        return TooManyErrors(errors, self.allowed_share)


class TrafficExpectation(Expectation):
    """The expectation for the errors or the latency of traffic, which is measured in whole seconds.

    Traffic has enough requests for a sequential test, which can prove a breach before the window has ended.
    """

    _outage_margin_ms = 2_000

    def __init__(self, probe: ResolvedProbe, allowed_share: float, alpha: float, latency_limit_ms: float = 0) -> None:
        """Start with no measurements. If `latency_limit_ms` is not 0, requests that take that long are also bad."""
        super().__init__(probe, allowed_share, _MAX_TRAFFIC_COVERAGE_MS // 2, alpha)
        self._latency_limit_ms = latency_limit_ms
        self.stats.resolution_ms = 1000
        self._sequential_test = SequentialBreachTest(allowed_share, alpha, max(1, probe.max_outage_seconds))

    def set_baseline(self, baseline: Sequence[Measurement]) -> None:
        """Store the baseline, and derive from it the usual request rate and the time that a measurement covers."""
        super().set_baseline(baseline)
        nonempty_second_starts_ms = [measurement.begin_ms for measurement in baseline if measurement.total]
        if len(nonempty_second_starts_ms) > 1:
            span_ms = nonempty_second_starts_ms[-1] - nonempty_second_starts_ms[0]
            baseline_total, _ = self._baseline_counts
            self.stats.baseline_rate = 1000 * baseline_total / (span_ms + 1000)
            # A second of traffic covers the time in which two more requests would usually arrive, or in which two more
            # seconds with requests would usually occur, whichever is shorter.
            two_requests_ms = (
                int(1000 + 2000 / self.stats.baseline_rate) if self.stats.baseline_rate else _MAX_TRAFFIC_COVERAGE_MS
            )
            two_nonempty_seconds_ms = 2 * span_ms // (len(nonempty_second_starts_ms) - 1)
            self.stats.max_coverage_ms = min(_MAX_TRAFFIC_COVERAGE_MS, two_nonempty_seconds_ms, two_requests_ms)

    def observe(self, measurement: Measurement, interval: tuple[int, int] = UNBOUNDED_INTERVAL) -> None:
        self._sequential_test.observe(measurement.total, measurement.bad)
        # A second without requests is covered by the previous measurement.
        if measurement.total:
            super().observe(measurement, interval)

    def _are_errors_significant(self, *, has_ended: bool) -> bool:
        """Return whether the errors are significant.

        The end-of-window tests may run early, once the sequential test has rejected its null hypothesis.
        """
        return super()._are_errors_significant(has_ended=has_ended or self._sequential_test.rejected)

    def inconclusive_reason(self, until_ms: int, window_ms: int, *, is_one_shot: bool) -> Observation | None:
        """Return why the expectation is not certain to have been met, which includes a possible change of statuses."""
        if reason := super().inconclusive_reason(until_ms, window_ms, is_one_shot=is_one_shot):
            return reason
        stats = self.reported_stats
        change = stats.status_change
        # The certain part has been judged as errors. If it was a tolerated burst, so was the rest of that burst.
        burst = stats.widest_burst
        tolerated = burst.total if burst.bad * 2 > burst.total else change.certain
        if change.possible - tolerated > self.allowed_share * stats.total:
            return StatusesMayHaveChanged(self._probe_name, stats.total, change.possible, change.status_class)
        return None

    def _error_count(self) -> ErrorCount:
        mostly_slow = self.stats.failed * 2 < self.stats.bad
        if self._latency_limit_ms and mostly_slow:
            return SlowRequests(self._probe_name, self.stats.total, self.stats.bad, self._latency_limit_ms)
        change = self.stats.status_change
        changed_status = change.status_class if change.certain * 2 > self.stats.bad else ""
        return FailedRequests(
            self._probe_name, self.stats.total, self.stats.bad, changed_status, self.stats.last_failure
        )


class ThroughputExpectation(TrafficExpectation):
    """The expectation that more than a minimum number of requests per second succeed.

    Successful requests are summed over blocks of `_THROUGHPUT_BLOCK_SECONDS`. A block's *shortfall* is the fraction by
    which it misses the target, which is the minimum plus `_THROUGHPUT_HEADROOM`. The shortfall is treated as a share of
    bad requests, so that the tests for errors can be reused. Blocks are too coarse to measure outages and request
    counts, so an inner `TrafficExpectation` measures both per second.
    """

    def __init__(self, probe: ResolvedProbe, min_rate: float, alpha: float) -> None:
        # The allowed share is the shortfall of a block whose throughput is exactly `min_rate`.
        super().__init__(probe, _THROUGHPUT_HEADROOM / (1 + _THROUGHPUT_HEADROOM), alpha)
        self._sequential_test = SequentialBreachTest(
            self.allowed_share, alpha, ceil(max(1, probe.max_outage_seconds) / _THROUGHPUT_BLOCK_SECONDS)
        )
        self._min_rate = min_rate
        self._succeeded = 0.0
        self._seconds = 0
        self._block_successes: list[float] = []
        self._per_second = TrafficExpectation(probe, self.allowed_share, alpha)

    @property
    def reported_stats(self) -> WindowStats:
        return self._per_second.stats

    def set_baseline(self, baseline: Sequence[Measurement]) -> None:
        # Skip `TrafficExpectation.set_baseline`, whose adjustments apply to seconds and not to blocks.
        Expectation.set_baseline(self, baseline)
        self._per_second.set_baseline(baseline)

    def outage_breach(self, until_ms: int, *, has_ended: bool = True) -> Observation | None:
        return self._per_second.outage_breach(until_ms, has_ended=has_ended) or super().outage_breach(
            until_ms, has_ended=has_ended
        )

    def possible_outage_breach(self, until_ms: int, *, is_one_shot: bool = True) -> Observation | None:
        possible_outage = self._per_second.possible_outage_breach(until_ms, is_one_shot=is_one_shot)
        return possible_outage or super().possible_outage_breach(until_ms, is_one_shot=is_one_shot)

    def observe(self, measurement: Measurement, interval: tuple[int, int] = UNBOUNDED_INTERVAL) -> None:
        """Record one second of traffic. Whenever a block is complete, record its shortfall as one measurement."""
        self._per_second.observe(measurement, interval)
        self._block_successes.append(measurement.total - measurement.bad)
        if len(self._block_successes) < _THROUGHPUT_BLOCK_SECONDS:
            return
        succeeded = sum(self._block_successes)
        self._block_successes = []
        self._succeeded += succeeded
        shortfall = max(0.0, 1 - succeeded / (self._min_rate * (1 + _THROUGHPUT_HEADROOM) * _THROUGHPUT_BLOCK_SECONDS))
        # A block with any success is not an outage, so at most half of it counts as bad.
        bad_share = min(shortfall, 0.5) if succeeded else 1.0
        begin_ms = measurement.end_ms - 1000 * _THROUGHPUT_BLOCK_SECONDS
        Expectation.observe(
            self,
            Measurement(begin_ms, measurement.end_ms, FULL_WEIGHT_REQUESTS, FULL_WEIGHT_REQUESTS * bad_share),
            interval,
        )
        self._sequential_test.observe(FULL_WEIGHT_REQUESTS, FULL_WEIGHT_REQUESTS * shortfall)
        self._seconds += _THROUGHPUT_BLOCK_SECONDS

    def observe_partial(self, measurement: Measurement) -> None:
        """Count the requests in the per-second statistics only, because the shortfall already includes them."""
        self._per_second.observe_partial(measurement)

    def _error_count(self) -> ErrorCount:
        return LowThroughput(self._probe_name, self._succeeded / max(self._seconds, 1), self._min_rate)

    def _is_within_share(self, total: float, bad: float) -> bool:
        """Return whether the share of bad requests is allowed. `_THROUGHPUT_HEADROOM` already provides a margin."""
        return bad <= self.allowed_share * total


def expectations_for(probe: ResolvedProbe, asserted_share: float | None, alpha: float) -> list[Expectation]:
    """Return new expectations for a probe, in the order of the counts in its samples.

    Args:
        probe: The probe.
        asserted_share: The allowed share of errors, if an assertion specifies one for this probe. It is used only in
            place of the default share.
        alpha: The significance level for a traffic probe. It is divided evenly among the probe's expectations
            (Bonferroni correction).
    """
    if not probe.counts_traffic:
        allowed_share = probe.expect.get("maxErrorRate", DEFAULT_ERROR_SHARE)
        if asserted_share is not None and allowed_share == DEFAULT_ERROR_SHARE:
            allowed_share = asserted_share
        return [PolledExpectation(probe, allowed_share)]
    expect = TrafficProbe.of(probe).expect
    error_share = expect.max_error_rate
    latency = expect.latency
    min_rate = expect.min_requests_per_second
    alpha /= sum(limit is not None for limit in (error_share, latency, min_rate))
    expectations: list[Expectation] = []
    if error_share is not None:
        expectations.append(TrafficExpectation(probe, error_share, alpha))
    if latency is not None:
        expectations.append(TrafficExpectation(probe, 1 - latency.quantile, alpha, latency.max_latency_ms))
    if min_rate is not None:
        expectations.append(ThroughputExpectation(probe, min_rate, alpha))
    return expectations
