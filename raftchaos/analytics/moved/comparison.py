"""Compares series with their own history, and ranks those that moved during faults.

The test is a control chart with a run rule, whose limits come from the range of the history. Metrics are skewed and
have bursts, so a limit in standard deviations would be crossed by some of a thousand series at any time.

Times are in seconds since the epoch.
"""

import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import dropwhile, groupby
from statistics import median
from typing import Final, NamedTuple

from raftchaos.analytics.results.moved import MovedMetric, Quantity, ReturnState

RELIABLE_HISTORY_READINGS: Final = 240
"""With this history, under 2 % of the lists in the benchmark have a series that moved without a fault."""
MIN_HISTORY_READINGS: Final = 8
"""Fewer readings give no range at all."""
MAX_LISTED: Final = 20

_THRESHOLD: Final = 3.0
"""A series has moved at this multiple of its largest earlier distance from the median."""
_MIN_SPREAD_SHARE: Final = 0.1
"""That distance counts as at least this share of the median, or any change of a constant series would be a move."""
_SCORE_WITHOUT_SCALE: Final = 10.0
"""A series that was always zero has no scale, so any change gets this middling score."""
_MAX_SCORE: Final = 1e9  # JSON has no infinity.
_FINE_STEP_SECONDS: Final = 15
"""Below this step, a run needs three readings instead of two, since one short burst often spans two."""
_SETTLING_SECONDS: Final = 60
"""The time that a series gets to return. Closed sockets and the usual timeouts last this long."""
_MAX_FOLLOW_UP_SECONDS: Final = 600
"""For how long after the faults a series is followed."""
_MAX_HISTORY_STEPS: Final = 3 * RELIABLE_HISTORY_READINGS
"""How far back readings without faults are sought."""
_MAX_FAULT_READINGS: Final = 60
"""Longer faults get a longer step, so that the history stays several times as long as they are."""
_MIN_STEP_SECONDS: Final = 2
"""This bounds the number of readings after the faults."""
_MIN_CHART_HISTORY_STEPS: Final = 20
_MAX_PER_NAME: Final = 3
"""Further series of one metric are listed only if there is room, so that fifty pods do not hide all other metrics."""

Period = tuple[float, float]


@dataclass(frozen=True)
class Timeline:
    """The times of the readings that a comparison needs, which are multiples of `step`, and their division."""

    faults: Period
    other_faults: Sequence[Period]
    """The periods of the faults of all other tasks."""
    step: int
    now: float

    @property
    def run_length(self) -> int:
        """The number of readings in a row for which a level must last."""
        return 3 if self.step < _FINE_STEP_SECONDS else 2

    @property
    def run_seconds(self) -> int:
        """The time that a change needs to show in a whole run of readings."""
        return self.run_length * self.step

    @property
    def settled_at(self) -> int:
        """The time of the first reading that can show that a series did not return."""
        return self._round_down(self.faults[1] + _SETTLING_SECONDS + self.run_seconds)

    @cached_property
    def next_fault_at(self) -> float:
        """The time from which another task's faults prevent following the series, or infinity."""
        _, faults_end = self.faults
        return min((max(start, faults_end) for start, end in self.other_faults if end > faults_end), default=math.inf)

    @cached_property
    def start(self) -> int:
        """The time of the first reading."""
        time = self._round_down(self.faults[0])
        missing_readings = RELIABLE_HISTORY_READINGS
        for _ in range(_MAX_HISTORY_STEPS):
            missing_readings -= self._is_fault_free(time)
            time -= self.step  # The last round adds the reading that the first rate needs.
            if not missing_readings:
                break
        return time

    @cached_property
    def end(self) -> int:
        """The time of the last reading."""
        follow_up_end = max(self.faults[1] + _MAX_FOLLOW_UP_SECONDS, self.settled_at)
        return self._round_down(min(self.now, follow_up_end, self.next_fault_at))

    @property
    def times(self) -> range:
        """The times of all readings."""
        return range(self.start, self.end + 1, self.step)

    @cached_property
    def history(self) -> list[slice]:
        """The indexes of the readings before the faults, in the periods between the faults of other tasks."""
        periods = []
        for is_fault_free, group in groupby(self.times[1 : self.during.start], self._is_fault_free):
            if is_fault_free:
                times = list(group)
                periods.append(slice(self.times.index(times[0]), self.index_after(times[-1])))
        return periods

    @cached_property
    def during(self) -> slice:
        """The indexes of the readings during the faults."""
        start, end = self.faults
        return slice(self.index_after(start), self.index_after(end))

    def index_after(self, time: float) -> int:
        """Return the index of the first reading after a time."""
        return int((time - self.start) // self.step) + 1

    def _round_down(self, time: float) -> int:
        return int(time // self.step) * self.step

    def _is_fault_free(self, time: float) -> bool:
        return not any(start < time <= end + self.run_seconds + self.step for start, end in self.other_faults)


def choose_step(scrape_seconds: int, faults: Period) -> int:
    """Return the step in seconds. It is a multiple of the scrape interval, since repeated samples would fake a run."""
    start, end = faults
    min_step = max(_MIN_STEP_SECONDS, (end - start) / _MAX_FAULT_READINGS)
    return scrape_seconds * math.ceil(min_step / scrape_seconds)


class Candidate(NamedTuple):
    """A series with one reading for each time of a `Timeline`, and NaN for gaps."""

    name: str
    labels: Mapping[str, str]
    readings: Sequence[float]
    quantity: Quantity = Quantity.VALUE
    may_be_counter: bool = False


class _Baseline(NamedTuple):
    """The usual level of a series, and its largest usual distances from that level."""

    level: float
    spread_below: float
    spread_above: float

    @classmethod
    def of(cls, history: Sequence[float]) -> _Baseline:
        level = median(history)
        return cls(level, level - min(history), max(history) - level)

    def shifted_to(self, level: float) -> _Baseline:
        """Return the baseline at a new level, from which the way back to the present one is no move."""
        shift = level - self.level
        return _Baseline(level, self.spread_below + max(shift, 0), self.spread_above + max(-shift, 0))

    def score(self, reading: float) -> float:
        distance = reading - self.level
        spread = max(self.spread_above if distance > 0 else self.spread_below, _MIN_SPREAD_SHARE * abs(self.level))
        if not spread:
            return _SCORE_WITHOUT_SCALE if distance else 0.0
        return min(abs(distance) / spread, _MAX_SCORE)

    def is_unusual(self, reading: float) -> bool:
        return self.score(reading) > _THRESHOLD


@dataclass
class Comparison:
    """The accumulated results of comparing series with their history."""

    moved: list[MovedMetric] = field(default_factory=list)
    history_lengths: list[int] = field(default_factory=list)
    """The number of readings of history, for each series that was compared."""
    sparse_series: int = 0
    """The number of series with too few readings to be compared."""

    def extend(self, other: Comparison) -> None:
        """Add the results for other series."""
        self.moved += other.moved
        self.history_lengths += other.history_lengths
        self.sparse_series += other.sparse_series

    def most_notable(self) -> list[MovedMetric]:
        """Return up to `MAX_LISTED` moved series: first those that did not return, and then by their score."""
        states = list(ReturnState)
        ranked = sorted(self.moved, key=lambda metric: (states.index(metric.state), -metric.score))
        counts: Counter[str] = Counter()
        preferred_ranks = []
        other_ranks = []
        for rank, metric in enumerate(ranked):
            counts[metric.name] += 1
            if counts[metric.name] <= _MAX_PER_NAME:
                preferred_ranks.append(rank)
            else:
                other_ranks.append(rank)
        listed_ranks = (preferred_ranks + other_ranks)[:MAX_LISTED]
        return [ranked[rank] for rank in sorted(listed_ranks)]


def compare(candidates: Iterable[Candidate], timeline: Timeline) -> Comparison:
    """Compare the readings of each series during the faults with its history."""
    comparison = Comparison()
    for candidate in candidates:
        history = _history_without_faults(candidate.readings, timeline)
        runs = _runs(_readings_under_faults(candidate.readings, timeline), timeline.run_length)
        if len(history) < MIN_HISTORY_READINGS or not runs:
            comparison.sparse_series += 1
            continue
        comparison.history_lengths.append(len(history))
        baseline = _baseline_at_start(candidate.readings, history, timeline)
        highest = max(baseline.level, *map(min, runs))
        lowest = min(baseline.level, *map(max, runs))
        extreme = max(highest, lowest, key=baseline.score)
        if baseline.is_unusual(extreme):
            comparison.moved.append(_describe_move(candidate, timeline, baseline, extreme, len(history)))
    return comparison


def is_reliable(history_readings: int) -> bool:
    """Return whether a history is long enough. It may lack a tenth of its readings, since a few scrapes always fail."""
    return history_readings >= 0.9 * RELIABLE_HISTORY_READINGS


def _known_readings(readings: Iterable[float]) -> list[float]:
    return list(filter(math.isfinite, readings))


def _runs(readings: Sequence[float], length: int) -> list[Sequence[float]]:
    return [readings[start : start + length] for start in range(len(readings) - length + 1)]


def _readings_under_faults(readings: Sequence[float], timeline: Timeline) -> list[float]:
    """Return the readings of the runs that begin during the faults.

    If the faults were too short for a run, or the service was frozen, a run may begin with the first scrape after them.
    Runs that begin later do not count, since each further reading adds moves by chance.
    """
    during = readings[timeline.during]
    last_run = during[1:][-timeline.run_length :]  # The first reading may be a sample from before the faults.
    was_observed = len(_known_readings(last_run)) == timeline.run_length
    following_count = timeline.run_length - 1 if was_observed else timeline.run_length
    following = _known_readings(readings[timeline.during.stop : timeline.index_after(timeline.settled_at)])
    return _known_readings(during) + following[:following_count]


def _history_without_faults(readings: Sequence[float], timeline: Timeline) -> list[float]:
    """Return the history without earlier faults, and without the time that this series needed to return from them."""
    history: list[float] = []
    for period in timeline.history:
        period_readings = _known_readings(readings[period])
        if len(history) >= MIN_HISTORY_READINGS:
            history += dropwhile(_Baseline.of(history).is_unusual, period_readings)
        else:
            history += period_readings
    return history


def _baseline_at_start(readings: Sequence[float], history: Sequence[float], timeline: Timeline) -> _Baseline:
    """Return the baseline. If an earlier fault has left the series at another level, the comparison starts there.

    A repeated experiment thus shows the second leak, and not the first.
    """
    baseline = _Baseline.of(history)
    latest = _known_readings(readings[: timeline.during.start])[-1]
    return baseline.shifted_to(latest) if baseline.is_unusual(latest) else baseline


def _describe_move(
    candidate: Candidate, timeline: Timeline, baseline: _Baseline, extreme: float, history_readings: int
) -> MovedMetric:
    readings = candidate.readings
    _, faults_end = timeline.faults
    first_after = max(timeline.during.stop, readings.index(extreme, timeline.during.start))
    indexes_after = [index for index in range(first_after, len(readings)) if math.isfinite(readings[index])]
    readings_after = [readings[index] for index in indexes_after]
    observed_until = timeline.times[indexes_after[-1]] if indexes_after else faults_end
    if _has_returned(readings_after, baseline, extreme, timeline.run_length):
        state = ReturnState.RETURNED
    else:
        is_away = not _has_returned(_known_readings(readings)[-1:], baseline, extreme, timeline.run_length)
        state = _state_without_return(candidate, timeline, observed_until, is_away=is_away)
    chart_history_steps = max(_MIN_CHART_HISTORY_STEPS, (len(readings) - timeline.during.start) // 2)
    chart_start = max(0, timeline.during.start - chart_history_steps)
    return MovedMetric(
        name=candidate.name,
        labels=dict(candidate.labels),
        quantity=candidate.quantity,
        score=baseline.score(extreme),
        before=baseline.level,
        during=extreme,
        after=readings_after[-1] if readings_after else None,
        state=state,
        observed_seconds=observed_until - faults_end,
        history_readings=history_readings,
        is_reliable=is_reliable(history_readings),
        start_ms=1000 * timeline.times[chart_start],
        interval_ms=1000 * timeline.step,
        readings=tuple(reading if math.isfinite(reading) else None for reading in readings[chart_start:]),
    )


def _has_returned(readings_after: Sequence[float], baseline: _Baseline, extreme: float, run_length: int) -> bool:
    """Return whether the series is back now, or was back for a whole run. What it did after that is another event."""
    move = extreme - baseline.level

    def is_back(reading: float) -> bool:
        remaining_share = (reading - baseline.level) / move
        # A move just beyond the threshold must also be half undone, or noise would pass for its return.
        return remaining_share < 0.5 and not baseline.is_unusual(reading)

    if readings_after and is_back(readings_after[-1]):
        return True
    return any(all(map(is_back, run)) for run in _runs(readings_after, run_length))


def _state_without_return(
    candidate: Candidate, timeline: Timeline, observed_until: float, *, is_away: bool
) -> ReturnState:
    if observed_until >= timeline.settled_at:
        return ReturnState.MAY_BE_COUNTER if candidate.may_be_counter else ReturnState.NOT_RETURNED
    if timeline.next_fault_at < timeline.settled_at:
        return ReturnState.OTHER_FAULT
    if timeline.now >= timeline.settled_at:
        return ReturnState.NO_READINGS
    return ReturnState.STILL_AWAY if is_away else ReturnState.NOT_KNOWN_YET
