"""Streaming statistics of one probe in one window: coverage, errors, outages, bursts and recovery.

`WindowStats` consumes measurements in chronological order. It only describes them; `raftchaos.core.judging.promises`
decides whether they meet an objective. The terms are:

A measurement is *served* if at least half of its requests were good, and *unhealthy* if its share of bad requests
exceeds the allowed share.

A served measurement *covers* the time until the next one, up to a limit. Each moment is therefore served, not served,
or unobserved.

An *outage* is a sequence of consecutive measurements that were not served.

A *burst* is a period of the tolerated length. The objective disregards the burst with the most bad requests.

The *healthy streak* is the latest sequence of measurements that is consistent with the objective. It may contain a few
bad requests.
"""

from __future__ import annotations

from collections import deque
from math import sqrt
from typing import Final, NamedTuple

from raftchaos.core.judging.evidence import chance
from raftchaos.model.probe_failures import ProbeFailure
from raftchaos.records.record import INTEGER

_RARE: Final = 0.1
"""The significance level of the tests that decide whether a bad request ends the healthy streak."""
_LITTLE: Final = 1_000
"""The time by which an outage may appear longer than it was."""
_UNEVEN: Final = 2
"""Requests arrive unevenly, so a burst may contain this many seconds' worth of requests more than usual."""
CALM: Final = 20_000
"""The length of a healthy streak after which any leader would have seen that the service has recovered."""
HEALTHY: Final = 5
"""The number of consecutive good measurements that a healthy service needs. Fewer could hide a partial outage."""
ALWAYS: Final = (0, INTEGER)
"""The interval that contains all times."""


class Answer(NamedTuple):
    """The result of one probe request, or of all requests of one second, with respect to one objective."""

    begin_ms: int
    end_ms: int
    asked: float = 1.0
    """The number of requests, or 0 if the probe could not be run."""
    bad: float = 0.0
    failure: ProbeFailure | None = None
    """How the service failed the probe, if it did."""
    failed: float = 0.0
    """The number of failed requests. The other bad requests were too slow."""
    took_ms: int = 0
    """For traffic, the longest response time. That response is evidence about the time when its request was sent."""
    waited: int = 0
    """An upper bound on how many of the requests were already pending when the second began."""
    open: bool = False
    """Whether requests only waited in this second. They affect its availability, but are counted when they end."""

    @property
    def served(self) -> bool:
        """Whether at least half of the requests were good."""
        return self.bad * 2 <= self.asked


class Outage(NamedTuple):
    """A sequence of consecutive measurements that were not served. The default value means no outage."""

    least_ms: int = 0
    """A lower bound on the length: from the first failed request until the last one had waited for a while."""
    most_ms: int = 0
    """An upper bound on the length: the time between the served measurements before and after the outage."""
    answers: int = 0
    asked: float = 0.0
    bad: float = 0.0
    since_ms: int = 0
    """The time of the last served measurement before the outage."""
    first_ms: int = 0
    """The time at which the first failed request began."""
    hung_ms: int = 0
    """The duration of the last failed request."""

    @property
    def about_ms(self) -> int:
        """The likely length: the mean of the bounds or, for a single measurement, its own duration."""
        return (self.least_ms + self.most_ms) // 2 if self.answers > 1 else self.hung_ms


class Stretch:
    """The statistics of a sequence of measurements, which must be observed in the order in which they began."""

    def __init__(self, allowed_share: float, max_coverage_ms: int, burst_ms: int, timeout_ms: int = 0) -> None:  # noqa: PLR0915
        """Start with no measurements.

        Args:
            allowed_share: The share of requests that may be bad.
            max_coverage_ms: The longest time that one measurement covers, including `timeout_ms`.
            burst_ms: The length of the burst of bad requests that is tolerated.
            timeout_ms: The timeout of the probe.
        """
        self._share = allowed_share
        self.speaks_ms = max_coverage_ms
        self._burst_ms = burst_ms
        self._timeout_ms = timeout_ms
        self.grain_ms = 0
        """The period whose requests form one measurement. A burst may begin and end in the middle of such periods."""
        self.rate = 0.0
        """The number of requests per second before the faults."""

        # Counts
        self.asked = 0.0
        self.bad = 0.0
        self.failed = 0.0
        self.answers = 0
        self._ill = 0
        self.bad_ms = 0
        """The time at which the last measurement with a bad request began."""
        self.last_failure: ProbeFailure | None = None

        # Coverage
        self._window = ALWAYS
        self.last_ms = 0
        """The time at which the last measurement began, or 0 if that measurement covers no time."""
        self._ended_ms = 0
        self._open = False
        self._seen_ms = [0, 0]
        """The time covered by completed requests and the time covered by pending ones, indexed by `is_pending`."""
        self.first_ms: int | None = None
        """The time from the start of its interval to the first served measurement, or None if there was none."""
        self.gap_ms = 0
        """The longest time for which measurements are missing."""
        self.unasked_ms = INTEGER
        """The shortest time from the start of an interval to its first measurement."""

        # Outages
        self._served_ms = 0
        self._most_ms = 0
        self._outage = Outage()
        self._longest = Outage()
        self.failing_ms = 0.0
        """The longest time in which most new requests hung and later failed.

        Such requests may end among good ones, so that no single second looks like an outage.
        """
        self._failing_ms = 0.0

        # Bursts
        self._recent: deque[Answer] = deque()
        self.burst = (0.0, 0.0)
        """The (bad, total) requests that certainly belong to the worst burst."""
        self.widest = (0.0, 0.0)
        """The (bad, total) requests that may belong to the worst burst, given the resolution."""

        # Healthy streak
        self.good = 0
        """The number of measurements in the healthy streak."""
        self.good_ms = 0
        self._good_ill = 0
        self._good_asked = 0.0
        self._good_bad = 0.0
        self._rows = 1
        self.ill_ms = 0
        """The time of the last measurement that had bad requests and was not accepted into a healthy streak."""
        self.calm_ms = 0
        """The start of the first healthy streak that lasted for `STABLE_STREAK_MS`, or 0 if none has."""
        self.back_ms = 0
        """The time of the first good response after the last sign that the service was unhealthy."""

    def take(self, measurement: Answer, interval: tuple[int, int] = ALWAYS) -> None:
        """Record the next measurement, which began in `interval`. The time between intervals is ignored."""
        # An interval with the same start is the same interval, whose end is now known more precisely.
        if interval[0] != self._window[0]:
            self._seen_ms = self._spoken(INTEGER)
            self.last_ms = 0
            self._close(min(self._window[1], measurement.begin_ms))
            self._served_ms = interval[0]
        self._window = interval
        self._update_gaps(measurement)
        if self._served(measurement):
            self._seen_ms = self._spoken(measurement.begin_ms)
        self.last_ms = measurement.begin_ms if measurement.asked else 0
        self._open = measurement.open
        completed = measurement._replace(asked=0, bad=0) if measurement.open else measurement
        self.last_failure = measurement.failure or self.last_failure
        if measurement.asked:
            self._ended_ms = max(self._ended_ms, measurement.end_ms)
            self.count(completed)
            self._see_outage(measurement)
        self._see_good(measurement, completed)
        self._see_back(measurement)

    def _served(self, measurement: Answer) -> bool:
        # The second condition matters for objectives that allow more than half of the requests to fail.
        return measurement.served or measurement.bad < self._share * measurement.asked

    # ---- Coverage

    def seen_ms(self, until_ms: int) -> int:
        """Return for how long the service was observed to serve requests before `until_ms`.

        A slow request is evidence about one moment only. Therefore either the seconds in which requests waited count,
        or the seconds in which they were answered, but not both.
        """
        return max(self._spoken(until_ms))

    def _spoken(self, until_ms: int) -> list[int]:
        """Return `_covered_ms` plus the time that the last measurement covers before `until_ms`."""
        covered_ms = self._seen_ms.copy()
        if self.last_ms and not self._outage.answers:
            elapsed_ms = min(until_ms, self._window[1]) - self.last_ms
            covered_ms[self._open] += max(0, min(elapsed_ms, self.speaks_ms))
        return covered_ms

    def _update_gaps(self, measurement: Answer) -> None:
        """Record the time before a measurement as a gap if it is longer than the probe's schedule explains."""
        begin_ms = measurement.begin_ms
        if begin_ms < self.last_ms:
            # A new leader is receiving the samples of the node that probed earlier, and they fill the gap.
            self.gap_ms = 0
        gap_ms = begin_ms - (max(self._ended_ms, self._window[0]) or begin_ms)
        self.unasked_ms = min(self.unasked_ms, begin_ms - self._window[0])
        # The tolerance is lower during an outage, which may have continued throughout the gap.
        tolerated_ms = _LITTLE if self._outage.answers else 2 * _LITTLE
        if measurement.asked:
            tolerated_ms += self.speaks_ms - self._timeout_ms
        if gap_ms > tolerated_ms:
            self.gap_ms = max(self.gap_ms, gap_ms)
            self._most_ms = max(self._most_ms, begin_ms - (self._served_ms or begin_ms))

    # ---- Outages

    def most_ms(self, until_ms: int) -> int:
        """Return an upper bound on the length of any outage before `until_ms`, including one hidden in a gap."""
        return max(self._most_ms, self.present(until_ms).most_ms)

    def outage(self, until_ms: int) -> Outage:
        """Return the outage with the greatest estimated length before `until_ms`."""
        return max(self._longest, self.present(until_ms), key=lambda outage: outage.about_ms)

    def present(self, until_ms: int) -> Outage:
        """Return the outage in progress. It has no measurements if the last measurement was served."""
        outage = self._outage
        if not outage.answers:
            return outage
        until_ms = min(until_ms, self._window[1])
        return outage._replace(most_ms=max(outage.most_ms, until_ms - outage.since_ms))

    def _see_outage(self, measurement: Answer) -> None:
        """End the current outage if the measurement was served, and otherwise start or extend it."""
        if self._served(measurement):
            if self.first_ms is None:
                self.first_ms = measurement.begin_ms - self._window[0]
            self._close(measurement.begin_ms)
            self._served_ms = measurement.end_ms
            return
        outage = self._outage
        first_failure_ms = outage.first_ms or measurement.begin_ms
        last_served_ms = outage.since_ms or self._served_ms or measurement.begin_ms
        duration_ms = measurement.end_ms - measurement.begin_ms
        self._outage = Outage(
            least_ms=measurement.begin_ms - first_failure_ms + max(0, duration_ms - _LITTLE) // 2,
            most_ms=measurement.end_ms - last_served_ms,
            answers=outage.answers + 1,
            asked=outage.asked + measurement.asked,
            bad=outage.bad + measurement.bad,
            since_ms=last_served_ms,
            first_ms=first_failure_ms,
            hung_ms=duration_ms,
        )

    def _close(self, at_ms: int) -> None:
        self._most_ms = self.most_ms(at_ms)
        self._longest = self.outage(at_ms)
        self._outage = Outage()

    # ---- Healthy streak

    @property
    def as_promised(self) -> bool:
        """Whether the healthy streak is long enough, and its share of bad requests is within the allowed share."""
        return self.good >= HEALTHY and self._good_bad <= self._share * self._good_asked

    @property
    def others(self) -> tuple[float, float]:
        """The (total, bad) requests before the healthy streak."""
        return self.asked - self._good_asked, self.bad - self._good_bad

    @property
    def luck(self) -> float:
        """The approximate probability of the healthy streak if the service still fails as often as it did before.

        The earlier failure rate is estimated with Laplace's rule of succession, lowered by one standard deviation.
        The probability is multiplied by the number of streaks so far (a Bonferroni correction), so it may exceed 1.
        """
        earlier = self.answers - self.good
        if not earlier:
            return 1.0
        earlier_unhealthy = self._ill - self._good_ill
        failure_rate = (earlier_unhealthy - sqrt(earlier_unhealthy) + 1) / (earlier + 2)
        return self.by_chance(failure_rate) * self._rows

    def by_chance(self, failure_rate: float) -> float:
        """Return an upper bound on the probability of the healthy streak if measurements fail at this rate."""
        return chance(1 - failure_rate, self.good, self.good - self._good_ill)

    def _see_good(self, measurement: Answer, completed: Answer) -> None:
        """Extend or reset the healthy streak. `completed` is the measurement without its pending requests."""
        # After an unhealthy period, any bad request ends a streak that is still too short to prove a recovery.
        still_unhealthy = bool(measurement.bad and self.ill_ms and self.luck > _RARE)
        if measurement.asked > 0:
            self.answers += 1
        if measurement.bad > self._share * measurement.asked:
            self._ill += 1
            self._good_ill += 1
        self._good_asked += completed.asked
        self._good_bad += completed.bad

        outage_is_tolerated = self._outage.about_ms <= self._burst_ms + _LITTLE
        errors_are_plausible = chance(self._share, self._good_asked, self._good_bad) > _RARE
        is_consistent = outage_is_tolerated and errors_are_plausible and not still_unhealthy
        if measurement.asked and is_consistent and (self.good or self._served(measurement)):
            self._extend_streak(measurement)
        else:
            self._reset_streak(measurement)

    def _extend_streak(self, measurement: Answer) -> None:
        if not self.good:
            self.good_ms = measurement.begin_ms
        self.good += 1
        if not self.calm_ms and self.as_promised and measurement.begin_ms - self.good_ms >= CALM:
            self.calm_ms = self.good_ms

    def _reset_streak(self, measurement: Answer) -> None:
        if self.good:
            self._rows += 1
        self.good = 0
        self._good_ill = 0
        self._good_asked = 0.0
        self._good_bad = 0.0
        if measurement.bad:
            self.ill_ms = measurement.begin_ms

    def _see_back(self, measurement: Answer) -> None:
        """Update the time of recovery. A bad request is excused only if there are enough good ones around it."""
        is_unhealthy = measurement.bad and not self.as_promised and self.bad > self._share * self.asked
        if is_unhealthy or self._outage.about_ms > _LITTLE:
            self.back_ms = 0
        if measurement.asked and self._served(measurement) and not self.back_ms:
            if self._ill:
                self.back_ms = max(measurement.begin_ms, measurement.end_ms - _LITTLE)
            else:
                # A slow first response does not mean that the service was unhealthy while the request waited.
                self.back_ms = measurement.begin_ms

    # ---- Counts and bursts

    def count(self, measurement: Answer) -> None:
        """Add the requests of a measurement to the counts and bursts, without treating any time as covered."""
        self.asked += measurement.asked
        self.bad += measurement.bad
        self.failed += measurement.failed
        late_failures = min(measurement.bad, measurement.waited)
        if not measurement.open:
            self._update_hidden_outage(late_failures)
        self._update_recent(measurement, late_failures)
        if measurement.bad:
            self.bad_ms = measurement.begin_ms
        if any(recent.bad for recent in self._recent):
            self._see_burst(measurement)

    def _update_hidden_outage(self, late_failures: float) -> None:
        """Extend the hidden outage if at least half of a usual second's requests failed after waiting."""
        if 0 < self.rate <= 2 * late_failures:
            self._failing_ms += 1000 * min(late_failures, max(1, self.rate)) / self.rate
        else:
            self._failing_ms = 0
        self.failing_ms = max(self.failing_ms, self._failing_ms)

    def _update_recent(self, measurement: Answer, late_failures: float) -> None:
        """Slide the window of the measurements that can form one burst with this one."""
        # Requests that hung may all end in the same second. A burst includes only as many as usually arrive in it.
        burst_capacity = (self._burst_ms / 1000 + _UNEVEN) * self.asked / (self.answers + 1)
        excess = max(0.0, late_failures - burst_capacity)
        # A new leader may receive the samples of the node that probed earlier after those of its successor.
        while self._recent and self._recent[-1].begin_ms > measurement.begin_ms:
            self._recent.pop()
        if self._burst_ms:
            self._recent.append(measurement._replace(asked=measurement.asked - excess, bad=measurement.bad - excess))
        while self._recent and self._recent[0].begin_ms <= measurement.begin_ms - self._burst_ms - self.grain_ms:
            self._recent.popleft()

    def _see_burst(self, latest: Answer) -> None:
        """Compare the burst that ends with the latest measurement with the worst burst so far."""
        burst = [recent for recent in self._recent if recent.begin_ms > latest.begin_ms - self._burst_ms]
        bad = sum(measurement.bad for measurement in burst)
        total = sum(measurement.asked for measurement in burst)
        self.burst = max(self.burst, (bad, total))
        if latest.bad:
            # A burst may begin in the middle of a second. Its partial first and last seconds together have no more
            # requests than a whole second.
            first_second_capacity = max(recent.asked for recent in self._recent) - self._recent[-1].bad
            first_second_bad = min(first_second_capacity, sum(recent.bad for recent in self._recent) - bad)
            self.widest = max(self.widest, (bad + first_second_bad, total + first_second_bad))
