"""Streaming statistics of one probe in one window: coverage, errors, outages, bursts and recovery.

`WindowStats` consumes measurements in chronological order. It only describes them;
`raftchaos.verdicts.evaluation.expectations` decides whether they meet an expectation. A window consists of one or more
*intervals*. The module also uses these terms:

A measurement is *served* if at least half of its requests were good, and *unhealthy* if its share of bad requests
exceeds the allowed share.

A served measurement *covers* the time until the next one, up to a limit: the service is assumed to have worked during
that time. At each moment, the service was therefore working, failing or unobserved.

An *outage* is a sequence of consecutive measurements that were not served.

A *burst* is a period whose length equals the longest outage that the expectation tolerates. The *worst burst* is the
one with the most bad requests, and the expectation disregards it. Errors that are scattered over the whole window also
have a worst burst, but only by chance. A pass may therefore disregard only the *tolerated burst*: the worst burst if
its errors are significantly concentrated, and otherwise the worst uninterrupted sequence of errors.

The *healthy streak* is the latest sequence of measurements that is consistent with the expectation. It may contain a
few bad requests.
"""

from collections import deque
from collections.abc import Iterable
from math import sqrt
from typing import Final, NamedTuple

from raftchaos.common.records.record import MAX_INT64
from raftchaos.measurements.probe_failures import ProbeFailure
from raftchaos.verdicts.evaluation.baseline.statuses import NO_STATUS_CHANGE, StatusChange
from raftchaos.verdicts.evaluation.sequential_test import binomial_tail_bound

_STREAK_P_VALUE: Final = 0.1
"""The significance level of the tests that decide whether a bad request ends the healthy streak."""
_BURST_P_VALUE: Final = 0.01
"""The significance level of the test that the errors of a burst are too concentrated to be scattered ones."""
_TIMING_TOLERANCE_MS: Final = 1_000
"""The time by which an outage may appear longer than it was."""
_BURST_ALLOWANCE_SECONDS: Final = 2
"""The seconds added to a burst's length when estimating how many requests it can contain.

The allowance is needed because requests arrive unevenly.
"""
STABLE_STREAK_MS: Final = 20_000
"""The duration of a healthy streak after which the cluster's leader is certain to have noticed the recovery.

A new leader uses this to infer that its predecessor has already seen the service recover.
"""
MIN_HEALTHY_STREAK: Final = 5
"""The number of consecutive good measurements that a healthy service needs. Fewer could hide a partial outage."""
UNBOUNDED_INTERVAL: Final = (0, MAX_INT64)
"""The interval that contains all times."""


class Measurement(NamedTuple):
    """The result of one probe request, or of all requests of one second, with respect to one expectation."""

    begin_ms: int
    end_ms: int
    total: float = 1.0
    """The number of requests, or 0 if the probe could not be run."""
    bad: float = 0.0
    failure: ProbeFailure | None = None
    """How the service failed the probe, if it did."""
    failed: float = 0.0
    """The number of failed requests. The other bad requests were too slow."""
    slowest_ms: int = 0
    """For traffic, the longest response time, which limits how long before this second a request can have been sent."""
    carried_over: int = 0
    """An upper bound on how many of the requests were already pending when the second began."""
    is_pending: bool = False
    """Whether this is a second in which requests were pending and none ended.

    Pending requests affect whether the second was served, but they are added to the totals only when they end.
    """
    status_change: StatusChange = NO_STATUS_CHANGE
    """For traffic, how the statuses differ from the baseline's. `bad` and `failed` include the certain part."""

    @property
    def is_served(self) -> bool:
        """Whether at least half of the requests were good."""
        return self.bad * 2 <= self.total

    @property
    def late_failures(self) -> float:
        """The number of bad requests that may have been pending since an earlier second."""
        return min(self.bad, self.carried_over)

    def shows_hidden_outage(self, baseline_rate: float) -> bool:
        """Return whether the late failures are at least half of the usual number of requests per second."""
        return 0 < baseline_rate <= 2 * self.late_failures


class Outage(NamedTuple):
    """A sequence of consecutive measurements that were not served. The default value means no outage."""

    min_ms: int = 0
    """A lower bound on the length: from the start of the first failed request to partway through the last one."""
    max_ms: int = 0
    """An upper bound on the length: the time between the served measurements before and after the outage."""
    measurements: int = 0
    total: float = 0.0
    bad: float = 0.0
    last_served_ms: int = 0
    """The time of the last served measurement before the outage."""
    first_failure_ms: int = 0
    """The time at which the first failed request began."""
    last_duration_ms: int = 0
    """The duration of the last failed request."""

    @property
    def estimated_ms(self) -> int:
        """The likely length: the mean of the bounds or, for a single measurement, its own duration."""
        return (self.min_ms + self.max_ms) // 2 if self.measurements > 1 else self.last_duration_ms


class Burst(NamedTuple):
    """The requests in a burst. Of two bursts, the one with more bad requests compares as greater."""

    bad: float
    total: float


class WindowStats:
    """The statistics of a sequence of measurements, which must be observed in the order in which they began."""

    def __init__(self, allowed_share: float, max_coverage_ms: int, burst_ms: int, timeout_ms: int = 0) -> None:  # noqa: PLR0915
        """Start with no measurements.

        Args:
            allowed_share: The share of requests that may be bad.
            max_coverage_ms: The longest time that one measurement covers, including `timeout_ms`.
            burst_ms: The length of the burst of bad requests that is tolerated.
            timeout_ms: The timeout of the probe.
        """
        self._allowed_share = allowed_share
        self.max_coverage_ms = max_coverage_ms
        self._burst_ms = burst_ms
        self._timeout_ms = timeout_ms
        self.resolution_ms = 0
        """The time span of one measurement. A burst may begin or end in the middle of such a span."""
        self.baseline_rate = 0.0
        """The number of requests per second before the faults."""

        # Counts
        self.total = 0.0
        self.bad = 0.0
        self.failed = 0.0
        self.status_change = NO_STATUS_CHANGE
        self.measurements = 0
        self._unhealthy = 0
        """The number of unhealthy measurements."""
        self.last_bad_ms = 0
        """The time at which the last measurement with a bad request began."""
        self.last_failure: ProbeFailure | None = None

        # Coverage
        self._interval = UNBOUNDED_INTERVAL
        self.last_begin_ms = 0
        """The time at which the last measurement began, or 0 if that measurement covers no time."""
        self._last_end_ms = 0
        self._last_was_pending = False
        self._covered_ms = [0, 0]
        """The time covered by completed requests and the time covered by pending ones, indexed by `is_pending`."""
        self.first_served_after_ms: int | None = None
        """The time until the first served measurement, from the start of its interval. None if none was served."""
        self.longest_gap_ms = 0
        """The longest time for which measurements are missing."""
        self.initial_gap_ms = MAX_INT64
        """The shortest time from the start of an interval to its first measurement."""

        # Outages
        self._last_served_ms = 0
        self._max_outage_ms = 0
        self._current_outage = Outage()
        self._longest_outage = Outage()
        self.longest_hidden_outage_ms = 0.0
        """The length of the longest *hidden outage*: a period in which most new requests hung and later failed.

        Such requests may end in the same seconds as good ones, so that no single second looks like an outage.
        """
        self._hidden_outage_ms = 0.0

        # Bursts
        self._recent: deque[Measurement] = deque()
        self.worst_burst = Burst(0.0, 0.0)
        """The requests that certainly belong to the worst burst."""
        self._worst_burst_span = 0.0
        """The number of requests from the first to the last bad one of the worst burst."""
        self._worst_uninterrupted_burst = Burst(0.0, 0.0)
        """Like `worst_burst`, but only for the part of a burst in which the service did not work in between."""
        self.widest_burst = Burst(0.0, 0.0)
        """Like `worst_burst`, but including the requests that may belong to the burst, given `resolution_ms`."""

        # Healthy streak
        self.streak_length = 0
        """The number of measurements in the healthy streak."""
        self.streak_start_ms = 0
        self._streak_unhealthy = 0
        self._streak_total = 0.0
        self._streak_bad = 0.0
        self._streaks = 1
        """The number of healthy streaks so far, including the current one."""
        self.last_unhealthy_ms = 0
        """The time of the last measurement that had bad requests and was not accepted into a healthy streak."""
        self.stable_since_ms = 0
        """The start of the first healthy streak that lasted for `STABLE_STREAK_MS`, or 0 if none has."""
        self.recovered_at_ms = 0
        """The time of the first good response after the last sign that the service was unhealthy."""

    def observe(self, measurement: Measurement, interval: tuple[int, int] = UNBOUNDED_INTERVAL) -> None:
        """Record the next measurement, which began in `interval`. The time between intervals is ignored."""
        # Intervals are identified by their start. The end of the current interval may be revised between calls.
        if interval[0] != self._interval[0]:
            self._covered_ms = self._coverage_until(MAX_INT64)
            self.last_begin_ms = 0
            self._end_outage(min(self._interval[1], measurement.begin_ms))
            self._last_served_ms = interval[0]
        self._interval = interval
        self._update_gaps(measurement)
        if self._counts_as_served(measurement):
            self._covered_ms = self._coverage_until(measurement.begin_ms)
        self.last_begin_ms = measurement.begin_ms if measurement.total else 0
        self._last_was_pending = measurement.is_pending
        without_pending = measurement._replace(total=0, bad=0) if measurement.is_pending else measurement
        self.last_failure = measurement.failure or self.last_failure
        if measurement.total:
            self._last_end_ms = max(self._last_end_ms, measurement.end_ms)
            self.add_counts(without_pending)
            self._update_outage(measurement)
        self._update_streak(measurement, without_pending)
        self._update_recovery(measurement)

    def _counts_as_served(self, measurement: Measurement) -> bool:
        # The second condition matters for expectations that allow more than half of the requests to fail.
        return measurement.is_served or measurement.bad < self._allowed_share * measurement.total

    # ---- Coverage

    def covered_ms(self, until_ms: int) -> int:
        """Return for how long the service was observed to serve requests before `until_ms`.

        A slow request appears in the seconds in which it is pending, and again in the second in which it ends, but it
        is evidence about one moment only. To avoid counting it twice, the time covered by pending requests and the time
        covered by completed requests are summed separately, and the larger sum is returned.
        """
        return max(self._coverage_until(until_ms))

    def _coverage_until(self, until_ms: int) -> list[int]:
        """Return `_covered_ms` plus the time that the last measurement covers before `until_ms`."""
        covered_ms = self._covered_ms.copy()
        if self.last_begin_ms and not self._current_outage.measurements:
            elapsed_ms = min(until_ms, self._interval[1]) - self.last_begin_ms
            covered_ms[self._last_was_pending] += max(0, min(elapsed_ms, self.max_coverage_ms))
        return covered_ms

    def _update_gaps(self, measurement: Measurement) -> None:
        """Record a gap if the time since the previous measurement is longer than the probe's schedule allows."""
        begin_ms = measurement.begin_ms
        if begin_ms < self.last_begin_ms:
            # This measurement is older than the previous one. That happens when a new leader receives the samples of
            # the node that previously ran the probe. Those samples fill the gap.
            self.longest_gap_ms = 0
        gap_ms = begin_ms - (max(self._last_end_ms, self._interval[0]) or begin_ms)
        self.initial_gap_ms = min(self.initial_gap_ms, begin_ms - self._interval[0])
        # The tolerance is lower during an outage, which may have continued throughout the gap.
        tolerated_ms = _TIMING_TOLERANCE_MS if self._current_outage.measurements else 2 * _TIMING_TOLERANCE_MS
        if measurement.total:
            tolerated_ms += self.max_coverage_ms - self._timeout_ms
        if gap_ms > tolerated_ms:
            self.longest_gap_ms = max(self.longest_gap_ms, gap_ms)
            self._max_outage_ms = max(self._max_outage_ms, begin_ms - (self._last_served_ms or begin_ms))

    # ---- Outages

    def max_outage_ms(self, until_ms: int) -> int:
        """Return an upper bound on the length of any outage before `until_ms`, including one hidden in a gap."""
        return max(self._max_outage_ms, self.current_outage(until_ms).max_ms)

    def longest_outage(self, until_ms: int) -> Outage:
        """Return the outage with the greatest estimated length before `until_ms`."""
        return max(self._longest_outage, self.current_outage(until_ms), key=lambda outage: outage.estimated_ms)

    def current_outage(self, until_ms: int) -> Outage:
        """Return the outage in progress. It has no measurements if the last measurement was served."""
        outage = self._current_outage
        if not outage.measurements:
            return outage
        until_ms = min(until_ms, self._interval[1])
        return outage._replace(max_ms=max(outage.max_ms, until_ms - outage.last_served_ms))

    def _update_outage(self, measurement: Measurement) -> None:
        """End the current outage if the measurement was served, and otherwise start or extend it."""
        if self._counts_as_served(measurement):
            if self.first_served_after_ms is None:
                self.first_served_after_ms = measurement.begin_ms - self._interval[0]
            self._end_outage(measurement.begin_ms)
            self._last_served_ms = measurement.end_ms
            return
        outage = self._current_outage
        first_failure_ms = outage.first_failure_ms or measurement.begin_ms
        last_served_ms = outage.last_served_ms or self._last_served_ms or measurement.begin_ms
        duration_ms = measurement.end_ms - measurement.begin_ms
        self._current_outage = Outage(
            min_ms=measurement.begin_ms - first_failure_ms + max(0, duration_ms - _TIMING_TOLERANCE_MS) // 2,
            max_ms=measurement.end_ms - last_served_ms,
            measurements=outage.measurements + 1,
            total=outage.total + measurement.total,
            bad=outage.bad + measurement.bad,
            last_served_ms=last_served_ms,
            first_failure_ms=first_failure_ms,
            last_duration_ms=duration_ms,
        )

    def _end_outage(self, at_ms: int) -> None:
        self._max_outage_ms = self.max_outage_ms(at_ms)
        self._longest_outage = self.longest_outage(at_ms)
        self._current_outage = Outage()

    # ---- Healthy streak

    @property
    def streak_meets_expectation(self) -> bool:
        """Whether the healthy streak is long enough, and its share of bad requests is within the allowed share."""
        return self.streak_length >= MIN_HEALTHY_STREAK and self._streak_bad <= self._allowed_share * self._streak_total

    @property
    def counts_before_streak(self) -> tuple[float, float]:
        """The (total, bad) requests before the healthy streak."""
        return self.total - self._streak_total, self.bad - self._streak_bad

    @property
    def streak_p_value(self) -> float:
        """The approximate probability of seeing this healthy streak if the service still failed at its earlier rate.

        The earlier failure rate is estimated with Laplace's rule of succession, and then lowered by one standard
        deviation. The probability is multiplied by the number of streaks so far (a Bonferroni correction), so it may
        exceed 1.
        """
        earlier_measurements = self.measurements - self.streak_length
        if not earlier_measurements:
            return 1.0
        earlier_unhealthy = self._unhealthy - self._streak_unhealthy
        failure_rate = (earlier_unhealthy - sqrt(earlier_unhealthy) + 1) / (earlier_measurements + 2)
        return self.streak_probability(failure_rate) * self._streaks

    def streak_probability(self, failure_rate: float) -> float:
        """Return an upper bound on the probability of the healthy streak if measurements fail at this rate."""
        return binomial_tail_bound(1 - failure_rate, self.streak_length, self.streak_length - self._streak_unhealthy)

    def _update_streak(self, measurement: Measurement, completed: Measurement) -> None:
        """Extend or reset the healthy streak. `completed` is the measurement without its pending requests."""
        # After an unhealthy period, any bad request ends a streak that is still too short to prove a recovery.
        still_unhealthy = bool(measurement.bad and self.last_unhealthy_ms and self.streak_p_value > _STREAK_P_VALUE)
        if measurement.total > 0:
            self.measurements += 1
        if measurement.bad > self._allowed_share * measurement.total:
            self._unhealthy += 1
            self._streak_unhealthy += 1
        self._streak_total += completed.total
        self._streak_bad += completed.bad

        outage_is_tolerated = self._current_outage.estimated_ms <= self._burst_ms + _TIMING_TOLERANCE_MS
        errors_are_plausible = (
            binomial_tail_bound(self._allowed_share, self._streak_total, self._streak_bad) > _STREAK_P_VALUE
        )
        is_consistent = outage_is_tolerated and errors_are_plausible and not still_unhealthy
        if measurement.total and is_consistent and (self.streak_length or self._counts_as_served(measurement)):
            self._extend_streak(measurement)
        else:
            self._reset_streak(measurement)

    def _extend_streak(self, measurement: Measurement) -> None:
        if not self.streak_length:
            self.streak_start_ms = measurement.begin_ms
        self.streak_length += 1
        if (
            not self.stable_since_ms
            and self.streak_meets_expectation
            and measurement.begin_ms - self.streak_start_ms >= STABLE_STREAK_MS
        ):
            self.stable_since_ms = self.streak_start_ms

    def _reset_streak(self, measurement: Measurement) -> None:
        if self.streak_length:
            self._streaks += 1
        self.streak_length = 0
        self._streak_unhealthy = 0
        self._streak_total = 0.0
        self._streak_bad = 0.0
        if measurement.bad:
            self.last_unhealthy_ms = measurement.begin_ms

    def _update_recovery(self, measurement: Measurement) -> None:
        """Update `recovered_at_ms`.

        A bad request resets that time, unless the healthy streak or the window as a whole still meets the expectation.
        """
        is_unhealthy = (
            measurement.bad and not self.streak_meets_expectation and self.bad > self._allowed_share * self.total
        )
        if is_unhealthy or self._current_outage.estimated_ms > _TIMING_TOLERANCE_MS:
            self.recovered_at_ms = 0
        if measurement.total and self._counts_as_served(measurement) and not self.recovered_at_ms:
            if self._unhealthy:
                self.recovered_at_ms = max(measurement.begin_ms, measurement.end_ms - _TIMING_TOLERANCE_MS)
            else:
                # A slow first response does not mean that the service was unhealthy while the request waited.
                self.recovered_at_ms = measurement.begin_ms

    # ---- Counts and bursts

    @property
    def tolerated_burst(self) -> Burst:
        """The numbers of (bad, total) requests that a pass may disregard.

        The test for concentrated errors is a scan statistic: the probability that so many of the window's errors fall
        into one span by chance, multiplied by the number of such spans.
        """
        burst_bad, _ = self.worst_burst
        if not self._worst_burst_span:
            return self.worst_burst
        span_share = self._worst_burst_span / self.total
        is_concentrated = binomial_tail_bound(span_share, self.bad, burst_bad) / span_share < _BURST_P_VALUE
        return self.worst_burst if is_concentrated else self._worst_uninterrupted_burst

    def add_counts(self, measurement: Measurement) -> None:
        """Add the requests of a measurement to the counts and bursts, without treating any time as covered."""
        self.total += measurement.total
        self.bad += measurement.bad
        self.failed += measurement.failed
        self.status_change = self.status_change.plus(measurement.status_change)
        if not measurement.is_pending:
            self._update_hidden_outage(measurement)
        self._update_recent(measurement)
        if measurement.bad:
            self.last_bad_ms = measurement.begin_ms
        if any(recent.bad for recent in self._recent):
            self._update_bursts(measurement)

    def _update_hidden_outage(self, measurement: Measurement) -> None:
        """Extend or end the current hidden outage."""
        if measurement.shows_hidden_outage(self.baseline_rate):
            late_failures = min(measurement.late_failures, max(1, self.baseline_rate))
            self._hidden_outage_ms += 1000 * late_failures / self.baseline_rate
        else:
            self._hidden_outage_ms = 0
        self.longest_hidden_outage_ms = max(self.longest_hidden_outage_ms, self._hidden_outage_ms)

    def _update_recent(self, measurement: Measurement) -> None:
        """Update `_recent`, which holds the measurements that can be in the same burst as this one."""
        # Many requests that hung may end in the same second. Count only as many of them toward a burst as would usually
        # arrive during the burst.
        burst_capacity = (self._burst_ms / 1000 + _BURST_ALLOWANCE_SECONDS) * self.total / (self.measurements + 1)
        excess = max(0.0, measurement.late_failures - burst_capacity)
        # If the probe moved between nodes, a new leader may receive the first node's samples after the second node's.
        while self._recent and self._recent[-1].begin_ms > measurement.begin_ms:
            self._recent.pop()
        if self._burst_ms:
            self._recent.append(measurement._replace(total=measurement.total - excess, bad=measurement.bad - excess))
        while self._recent and self._recent[0].begin_ms <= measurement.begin_ms - self._burst_ms - self.resolution_ms:
            self._recent.popleft()

    def _update_bursts(self, latest: Measurement) -> None:
        """Update the worst bursts if the burst that ends with the latest measurement is worse."""
        burst = [recent for recent in self._recent if recent.begin_ms > latest.begin_ms - self._burst_ms]
        bad = sum(measurement.bad for measurement in burst)
        total = sum(measurement.total for measurement in burst)
        if (bad, total) > self.worst_burst:
            self.worst_burst = Burst(bad, total)
            bad_indexes = [index for index, measurement in enumerate(burst) if measurement.bad]
            span = burst[bad_indexes[0] : bad_indexes[-1] + 1] if bad_indexes else []
            self._worst_burst_span = sum(measurement.total for measurement in span)
        error_sequence = _longest_error_sequence(burst, self.baseline_rate)
        self._worst_uninterrupted_burst = max(self._worst_uninterrupted_burst, error_sequence)
        if latest.bad:
            # A burst may begin in the middle of a second, and then includes only parts of its first and last seconds.
            # Together, these two parts have no more requests than one whole second.
            first_second_capacity = max(recent.total for recent in self._recent) - self._recent[-1].bad
            first_second_bad = min(first_second_capacity, sum(recent.bad for recent in self._recent) - bad)
            self.widest_burst = max(self.widest_burst, Burst(bad + first_second_bad, total + first_second_bad))


def _longest_error_sequence(measurements: Iterable[Measurement], baseline_rate: float) -> Burst:
    """Return the requests of the worst outage, including the partly served seconds at both its ends.

    Good requests do not interrupt a hidden outage, because they were sent after the bad ones that they end with.
    """
    worst = Burst(0.0, 0.0)
    bad = 0.0
    total = 0.0
    for measurement in measurements:
        if measurement.bad:
            bad += measurement.bad
            total += measurement.total
            worst = max(worst, Burst(bad, total))
        if measurement.total and measurement.is_served and not measurement.shows_hidden_outage(baseline_rate):
            bad = measurement.bad
            total = measurement.total if measurement.bad else 0.0
    return worst
