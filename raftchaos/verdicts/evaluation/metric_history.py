"""The history of the values of one query, on the clock of the replicated log.

`raftchaos.probes.results.metric_timing` defines the terms. In addition:

- A *reading* is the result of one check. Most readings repeat the samples of the previous one.
- An *observation* is a reading that rests on new samples, or whose result has changed.
- An *excursion* is a sequence of readings that are out of range.
- A *gap* is a period that no reading within range covers.

Times are in milliseconds.
"""

from collections import deque
from dataclasses import dataclass
from typing import Final, Literal, NamedTuple

from raftchaos.common.records.record import MAX_INT64
from raftchaos.experiments.reasons.observations import (
    FailedChecks,
    MetricsBehind,
    MetricsIncomplete,
    MetricsNotUpdated,
    Observation,
    OutageTooLong,
    OutOfRangeNearFault,
    ResultsMissing,
    WindowOutOfRange,
)
from raftchaos.measurements.probe_failures import ProbeFailure
from raftchaos.probes.results.metric_timing import MetricReading, QueryTiming, SeriesCounts
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.evaluation.active_intervals import Interval
from raftchaos.verdicts.evaluation.expectation_status import ExpectationStatus
from raftchaos.verdicts.evaluation.metric_resolution import (
    TIMING_TOLERANCE_MS,
    find_coarseness,
    is_outage,
    sampling_interval_ms,
)
from raftchaos.verdicts.evaluation.samples import ProbeSample
from raftchaos.verdicts.evaluation.window_stats import MIN_HEALTHY_STREAK

_MAX_EVENTS: Final = 10_000
"""The number of excursions, of gaps and of discontinuities that are kept."""
_MAX_STREAK: Final = 100
"""The highest `successThreshold`."""
_NEW_SAMPLE_SHARE: Final = 0.9
"""The share of the interval after which samples count as new. Scrapes are not evenly spaced."""
_OVERDUE_INTERVALS: Final = 3
_OVERDUE_MARGIN_MS: Final = 10_000
"""A sample is overdue after `_OVERDUE_INTERVALS` and this margin, which is the default timeout of a scrape."""
MAX_WAIT_MS: Final = 900_000
"""The longest wait for a query to catch up. A window of hours must not keep a task open for that long."""
_HEALTHY_BEFORE_MS: Final = 7_000
_HEALTHY_AFTER_MS: Final = 10_000
"""For how long a service must be seen healthy before and after the faults. These are the times of other probes."""
_MAX_STREAK_WAIT_MS: Final = 30_000
"""If `MIN_HEALTHY_STREAK` good samples of a gauge would take longer than this, fewer are enough, but at least two."""

DiscontinuityCause = Literal["targetLost", "counterReset", "newCounter"]


class Reading(NamedTuple):
    """The result of one check. `MetricReading` describes the times, and has them on the server's clock."""

    checked_ms: int
    begin_ms: int
    complete_until_ms: int
    newest_ms: int
    failure: ProbeFailure | None
    original: MetricReading

    @classmethod
    def of(cls, sample: ProbeSample, original: MetricReading) -> Reading:
        """Convert the times of a sample's reading to the clock of the replicated log."""
        offset_ms = sample.at_ms - original.now_ms
        return cls(
            checked_ms=sample.at_ms,
            begin_ms=original.begin_ms + offset_ms,
            complete_until_ms=original.complete_until_ms + offset_ms,
            newest_ms=original.newest_ms + offset_ms,
            failure=sample.failure,
            original=original,
        )


@dataclass
class Excursion:
    """A sequence of readings that are out of range."""

    last_good_ms: int | None
    """The time up to which the preceding reading had shown the service to be healthy, or None if there was none."""
    first_ms: int
    """The time of the first observation."""
    last_ms: int
    last_begin_ms: int
    """The start of the period that the last reading describes. The service was unhealthy at or after this time."""
    failure: ProbeFailure
    observations: int = 0
    ended_ms: int = MAX_INT64
    """The time of the first observation after the excursion."""
    healthy_since_ms: int = MAX_INT64
    """The time from which that observation shows the service to be healthy."""


class _Discontinuity(NamedTuple):
    """An event between two readings because of which the query may have missed failures."""

    after_ms: int
    before_ms: int
    cause: DiscontinuityCause


class MetricHistory:
    """The readings of one probe from one vantage point, reduced to what matters for a verdict."""

    def __init__(self, probe: ResolvedProbe, first_reading: Reading) -> None:
        """Start a history. The first reading must also be passed to `add`."""
        self._probe = probe
        self._first_checked_ms = first_reading.checked_ms
        self.latest = first_reading
        self._last_observation_ms: int | None = None
        self._last_observation_server_ms = 0
        self._last_advance = first_reading
        """The first reading that was complete until the same time as the latest one."""
        self._good_until_ms: int | None = None
        self._streak: deque[int] = deque(maxlen=_MAX_STREAK)
        """The times of the latest consecutive observations within range."""
        self._streak_start_ms = 0
        self._excursions: deque[Excursion] = deque(maxlen=_MAX_EVENTS)
        self._gaps: deque[Interval] = deque(maxlen=_MAX_EVENTS)
        self._discontinuities: deque[_Discontinuity] = deque(maxlen=_MAX_EVENTS)
        self.baseline_targets = 0
        """The number of targets before the first fault. The owner sets this."""

    @property
    def timing(self) -> QueryTiming:
        """The timing of the query."""
        return self.latest.original.timing

    @property
    def interval_ms(self) -> int:
        """The time between two observations."""
        return sampling_interval_ms(self._probe, self.timing)

    @property
    def max_lag_ms(self) -> int:
        """The time within which readings should be complete until a given moment."""
        age_ms = self._last_advance.checked_ms - self._last_advance.complete_until_ms
        return min(max(0, age_ms) + self._overdue_ms, MAX_WAIT_MS)

    @property
    def _overdue_ms(self) -> int:
        return _OVERDUE_INTERVALS * self.interval_ms + _OVERDUE_MARGIN_MS

    @property
    def _max_gap_ms(self) -> int:
        return max(1000 * self._probe.max_outage_seconds, TIMING_TOLERANCE_MS) + TIMING_TOLERANCE_MS

    # ---- Recording

    def add(self, reading: Reading) -> int | None:
        """Record the next reading. Return the time that it describes if it is an observation, and otherwise None."""
        previous = self.latest
        self.latest = reading
        if reading.original.complete_until_ms != previous.original.complete_until_ms:
            self._last_advance = reading
        if cause := _find_discontinuity(previous.original.counts, reading.original.counts):
            self._discontinuities.append(_Discontinuity(previous.complete_until_ms, reading.checked_ms, cause))
        observed_ms = self._observation_time(previous, reading)
        if observed_ms is not None:
            self._last_observation_ms = observed_ms
            self._last_observation_server_ms = observed_ms - reading.checked_ms + reading.original.now_ms
        if reading.failure is None:
            self._add_good(reading, observed_ms)
        else:
            self._add_bad(reading, reading.failure, observed_ms)
        return observed_ms

    def add_lost_targets(self, checked_ms: int) -> None:
        """Record that a check has found no current sample at all."""
        after_ms = self.latest.complete_until_ms
        if not self._discontinuities or self._discontinuities[-1].after_ms != after_ms:
            self._discontinuities.append(_Discontinuity(after_ms, checked_ms, "targetLost"))

    def _observation_time(self, previous: Reading, reading: Reading) -> int | None:
        if self._last_observation_ms is None:
            return reading.complete_until_ms
        if (previous.failure is None) != (reading.failure is None):
            # The newest sample has changed the result. Without one, the cause is a window that has moved on, or a
            # scrape that ended during the check.
            has_new_sample = reading.original.newest_ms > previous.original.newest_ms
            is_later = reading.failure is not None and not has_new_sample
            evaluated_ms = reading.checked_ms - self.timing.lag_ms
            return max(self._last_observation_ms, evaluated_ms if is_later else reading.newest_ms)
        advance_ms = reading.original.complete_until_ms - self._last_observation_server_ms
        if advance_ms > 0 and advance_ms >= _NEW_SAMPLE_SHARE * self.timing.interval_ms:
            return max(self._last_observation_ms, reading.complete_until_ms)
        return None

    def _add_good(self, reading: Reading, observed_ms: int | None) -> None:
        covered_from_ms = reading.complete_until_ms - self.timing.covered_ms
        good_until_ms = self._good_until_ms or 0
        if covered_from_ms - good_until_ms > self._max_gap_ms:
            self._gaps.append((good_until_ms, covered_from_ms))
        self._good_until_ms = max(good_until_ms, reading.complete_until_ms)
        if observed_ms is None:
            return
        if not self._streak:
            self._streak_start_ms = observed_ms
        self._streak.append(observed_ms)
        if self._excursions and self._excursions[-1].ended_ms == MAX_INT64:
            excursion = self._excursions[-1]
            excursion.ended_ms = observed_ms
            # The first sample in a window is at most one interval after its start.
            first_sample_ms = reading.begin_ms + self.timing.interval_ms if self.timing.window_ms else observed_ms
            excursion.healthy_since_ms = min(observed_ms, first_sample_ms)

    def _add_bad(self, reading: Reading, failure: ProbeFailure, observed_ms: int | None) -> None:
        self._streak.clear()
        if not self._excursions or self._excursions[-1].ended_ms != MAX_INT64:
            assert observed_ms is not None  # A changed result is always an observation.
            self._excursions.append(Excursion(self._good_until_ms, observed_ms, observed_ms, reading.begin_ms, failure))
        excursion = self._excursions[-1]
        excursion.last_begin_ms = max(excursion.last_begin_ms, reading.begin_ms)
        excursion.failure = failure
        if observed_ms is not None:
            excursion.last_ms = observed_ms
            excursion.observations += 1

    # ---- Fault windows

    def excursion_at(self, at_ms: int) -> Excursion | None:
        """Return the excursion that had begun and not ended at a given time, or None."""
        for excursion in reversed(self._excursions):
            if excursion.first_ms <= at_ms:
                return excursion if at_ms <= excursion.last_ms or at_ms < excursion.ended_ms else None
        return None

    def has_cause_since(self, observed_ms: int, since_ms: int) -> bool:
        """Return whether a bad observation is due to events since `since_ms`, and not to older ones in its window."""
        if observed_ms - self.timing.window_ms >= since_ms:
            return True
        excursion = self.excursion_at(observed_ms)
        return excursion is not None and excursion.last_good_ms is not None and excursion.first_ms >= since_ms

    def inconclusive_reason(self, intervals: list[Interval], faults_ms: int) -> Observation | None:
        """Return why the readings do not show that the service was healthy throughout these intervals, or None.

        Args:
            faults_ms: The time for which faults were active in the intervals.
        """
        name = self._probe.name
        for from_ms, until_ms in intervals:
            if excursion := self._find_excursion_near(from_ms, until_ms):
                return OutOfRangeNearFault(name, excursion.failure, excursion.first_ms < until_ms, self.interval_ms)
        if coarseness := find_coarseness(self._probe, self.timing, faults_ms):
            return coarseness
        for from_ms, until_ms in intervals:
            for discontinuity in self._discontinuities:
                if discontinuity.after_ms < until_ms and discontinuity.before_ms > from_ms:
                    return MetricsIncomplete(name, discontinuity.cause)
            if self.latest.complete_until_ms < until_ms:
                return self.overdue_reason() or MetricsBehind(name, self.interval_ms, self.timing.window_ms)
        return None

    def find_gap(self, intervals: list[Interval]) -> ResultsMissing | None:
        """Return a part of these intervals that is not covered, and long enough to hide an outage, or None."""
        open_gap = (self._good_until_ms or 0, MAX_INT64)
        for from_ms, until_ms in intervals:
            for gap_from_ms, gap_until_ms in (*self._gaps, open_gap):
                overlap_ms = min(until_ms, gap_until_ms) - max(from_ms, gap_from_ms)
                if overlap_ms > self._max_gap_ms:
                    return ResultsMissing(self._probe.name, overlap_ms)
        return None

    def _find_excursion_near(self, from_ms: int, until_ms: int) -> Excursion | None:
        """Return an excursion of a query with a window that may stem from this interval, or may hide one that does."""
        if not self.timing.window_ms:
            return None
        for excursion in self._excursions:
            overlaps = (excursion.last_good_ms or 0) < until_ms + TIMING_TOLERANCE_MS and excursion.ended_ms > from_ms
            if overlaps and self._is_outage(excursion):
                return excursion
        return None

    def _is_outage(self, excursion: Excursion) -> bool:
        return is_outage(self._probe, self.timing, excursion.last_ms - excursion.first_ms)

    # ---- Current health

    def overdue_reason(self) -> MetricsNotUpdated | None:
        """Return the evidence that a series is no longer updated, or None."""
        unchanged_ms = self.latest.checked_ms - self._last_advance.checked_ms
        if unchanged_ms <= self._overdue_ms:
            return None
        return MetricsNotUpdated(self._probe.name, unchanged_ms / 1000, self.timing.interval_ms)

    def undecided_status(self, observation: Observation | None = None) -> ExpectationStatus:
        """Return the status for the time in which newer readings are awaited."""
        behind = MetricsBehind(self._probe.name, self.interval_ms, self.timing.window_ms, self.latest.failure)
        return ExpectationStatus(None, observation or behind, is_measurable=False, lag_ms=self._health_lag_ms)

    @property
    def _health_lag_ms(self) -> int:
        return min(self.timing.window_ms + self.max_lag_ms, MAX_WAIT_MS)

    def baseline_status(self, since_ms: int) -> ExpectationStatus:
        """Return whether the service is healthy before the first fault.

        That takes a scrape after `since_ms`, but earlier samples count toward the length of the healthy period.
        """
        since_ms = max(since_ms, self._first_checked_ms)
        if self.latest.failure is not None:
            return self._status_out_of_range(since_ms)
        complete_until_ms = self.latest.complete_until_ms
        healthy_ms = complete_until_ms - self._streak_start_ms + self.timing.window_ms
        if complete_until_ms < since_ms or healthy_ms < _HEALTHY_BEFORE_MS or len(self._streak) < self._min_streak:
            return self.undecided_status(self.overdue_reason())
        return ExpectationStatus(True, healthy_since_ms=self._streak_start_ms, lag_ms=self._health_lag_ms)

    def recovery_status(self, since_ms: int) -> ExpectationStatus:
        """Return whether the service is healthy after the faults that ended at `since_ms`.

        Only a reading whose whole window lies after the faults can tell. An earlier one may be out of range because of
        the faults, or within range because of the time before them.
        """
        latest = self.latest
        if latest.failure is not None:
            return self._status_out_of_range(since_ms)
        if latest.original.counts.targets < self.baseline_targets:
            return self.undecided_status(MetricsIncomplete(self._probe.name, "targetLost"))
        healthy_ms = latest.complete_until_ms - max(since_ms, self._streak_start_ms - self.timing.window_ms)
        streak_length = sum(observed_ms >= since_ms for observed_ms in self._streak)
        overdue = self.overdue_reason()
        if overdue or latest.begin_ms < since_ms or healthy_ms < _HEALTHY_AFTER_MS or streak_length < self._min_streak:
            return self.undecided_status(overdue)

        healthy_since_ms = next((until_ms for from_ms, until_ms in self._gaps if from_ms <= since_ms < until_ms), 0)
        last_unhealthy_ms = 0
        outage = next((excursion for excursion in reversed(self._excursions) if self._is_outage(excursion)), None)
        if outage is not None and outage.ended_ms > since_ms:
            healthy_since_ms = outage.healthy_since_ms
            last_unhealthy_ms = outage.last_begin_ms if outage.last_begin_ms >= since_ms else 0
        return ExpectationStatus(
            True, healthy_since_ms=healthy_since_ms, last_unhealthy_ms=last_unhealthy_ms, lag_ms=self._health_lag_ms
        )

    @property
    def _min_streak(self) -> int:
        if self.timing.window_ms:
            return self._probe.success_threshold
        affordable = min(MIN_HEALTHY_STREAK, _MAX_STREAK_WAIT_MS // self.interval_ms)
        return max(2, affordable, self._probe.success_threshold)

    def _status_out_of_range(self, since_ms: int) -> ExpectationStatus:
        excursion = self._excursions[-1]
        if excursion.last_begin_ms < since_ms or not self._is_outage(excursion):
            return self.undecided_status()
        errors = FailedChecks(self._probe.name, excursion.observations, excursion.observations, excursion.failure)
        observation: Observation = OutageTooLong(errors, excursion.last_ms - excursion.first_ms)
        if self.timing.window_ms:
            observation = WindowOutOfRange(errors, self.timing.window_ms)
        # The cause can lie anywhere in the window of the first bad value, even before the faults had ended.
        cause_since_ms = max(0, (excursion.last_good_ms or 0) - self.timing.window_ms)
        return ExpectationStatus(
            False,
            observation,
            last_unhealthy_ms=excursion.last_begin_ms,
            breach_interval=(cause_since_ms, excursion.last_ms),
            lag_ms=self._health_lag_ms,
        )


def _find_discontinuity(previous: SeriesCounts, current: SeriesCounts) -> DiscontinuityCause | None:
    if current.resets > previous.resets:
        return "counterReset"
    if current.counters > previous.counters:
        return "newCounter"
    return "targetLost" if current.targets < previous.targets else None
