"""Estimates when a resource runs out, from the trend of its peaks.

This is the only such estimate for disks, memory, connections and other amounts that build up. It fits no model, and
takes about a millisecond for two weeks of readings. Its principle is to expect only what has happened repeatedly.

1. **Only the high-water mark counts**; see the module `peaks`. Its distance to the limit is the headroom.
2. **The pace is the mean rise of the mark without its steepest part** (a trimmed mean). Steady growth and nightly
   imports keep their pace, whereas a single step or a download has none.
3. **The pace is that of the whole history, unless it has changed.** A new regime begins where the mark starts to rise
   faster, or more slowly, than it ever has for that long. So a new leak is judged by its own minutes, and one more
   burst on a disk that grows in bursts by all of them.
4. **No rise is continued for more than three times as long as it has lasted.** A regime that is too young for that can
   lower the pace of those before it, but not raise it.
5. **The range covers the paces of the latest rises of several sizes**, with a margin that real disks have needed.

After changing a constant, run the parts `disks` and `real_disks` of `benchmarks/analytics.py`. The latter has an option
that chooses the constants with each source of disks left out in turn.

Real disks grow at one pace for days and then change it, or grow in bursts. The latest rise would suit only the first
kind, and a fixed window only the second. Their paces also change in ways that no history shows. So the estimate gives
no probability, and even perfectly steady growth gets a range from half to twice the expected time.
"""

import math
from enum import Enum, auto
from typing import Final, NamedTuple

import numpy as np

from raftchaos.analytics.forecasts.peaks import COMPARABLE_RATIO, NEGLIGIBLE_HEADROOM, high_water_marks
from raftchaos.analytics.series import Floats

MIN_RISE: Final = 1 / 3
"""The share of the headroom by which a resource must have risen before that rise is continued.

A third of what is left is a quarter of the way from the start of the rise to the limit.
"""
_MIN_RISE_SECONDS: Final = 180  # A briefer rise may be a program that starts. It must be as large as the headroom.
_MIN_STEPS: Final = 3  # With fewer, nothing is left of a rise without its steepest part.
_REPETITIONS: Final = 2  # A steep rise that has come back this often, at the same size, is a batch job.
_MIN_IDLE_SHARE: Final = 0.05  # Of the history. The rise during a shorter gap says more about noise than about growth.
_RANGE_RISES: Final = (1 / 9, 1 / 3, 1.0)  # The shares of the headroom whose paces the range covers.
_MAX_LEVELS: Final = 2000  # This bounds the cost, and hardly affects the result.


class Calibration(NamedTuple):
    """The constants that were chosen on real disks, by `benchmarks/analytics.py real_disks --hold-out`."""

    trimmed_share: float = 1 / 14
    """The steepest part of a regime, which its pace leaves out, lasts for this share of it."""
    range_margin: float = 2.0
    """The range reaches this factor beyond the times that the latest paces give."""


CALIBRATION: Final = Calibration()


class TimeLeft(NamedTuple):
    """The seconds from the latest reading until a resource runs out, with their 80 % range. All are above 0."""

    earliest: float
    expected: float
    latest: float


class NoEstimate(Enum):
    """The reason why a series has no time left."""

    NOT_RISING = auto()
    """Its high-water mark has not risen far enough, or has stopped."""
    REACHES_LIMIT = auto()
    """It is at its limit, or has repeatedly been there and has come back gradually, as a load does."""


class _Marks(NamedTuple):
    """High-water marks, which never fall, at strictly ascending times in seconds."""

    times: Floats
    levels: Floats

    @property
    def seconds(self) -> float:
        return float(self.times[-1] - self.times[0])

    @property
    def rise(self) -> float:
        return float(self.levels[-1] - self.levels[0])

    @property
    def pace(self) -> float:
        return self.rise / self.seconds

    def part(self, first: int, last: int | None = None) -> _Marks:
        """Return the marks from one position to another, including both."""
        positions = slice(first, None if last is None else last + 1)
        return _Marks(self.times[positions], self.levels[positions])

    def paces(self, seconds: float) -> Floats:
        """Return the rise per second in each window of this length, or in all marks if they are shorter."""
        seconds = min(seconds, self.seconds)
        first = min(int(np.searchsorted(self.times, self.times[0] + seconds)), len(self.times) - 1)
        earlier_levels = np.interp(self.times[first:] - seconds, self.times, self.levels)
        return np.asarray((self.levels[first:] - earlier_levels) / seconds)

    def trimmed_pace(self, trimmed_share: float) -> float:
        """Return the rise per second without the steepest part, as far as that has not been repeated twice."""
        part_seconds = max(trimmed_share * self.seconds, float(np.diff(self.times).min()))
        # A part is extended to whole steps, so that it cannot end in the middle of a jump.
        ends = np.minimum(np.searchsorted(self.times, self.times + 0.999 * part_seconds), len(self.times) - 1)
        rises = self.levels[ends] - self.levels
        first = int(rises.argmax())
        steepest_rise = float(rises[first])
        steepest_seconds = float(self.times[ends[first]] - self.times[first])
        if steepest_rise in (0, self.rise):
            return 0.0
        for _ in range(_REPETITIONS):
            start = int(rises.argmax())
            rises[np.searchsorted(ends, start, side="right") : ends[start]] = 0
        weight = min(1.0, COMPARABLE_RATIO * (1 - float(rises.max()) / steepest_rise))
        return (self.rise - weight * steepest_rise) / (self.seconds - weight * steepest_seconds)


def estimate_time_left(
    times: Floats,
    usages: Floats,
    limit: float,
    *,
    capacity: float | None = None,
    min_rise: float = MIN_RISE,
    calibration: Calibration = CALIBRATION,
) -> TimeLeft | NoEstimate:
    """Return when a resource will run out. For a lower limit, negate the usages and the limit.

    Args:
        times: Ascending seconds, which need not be equally spaced; shape (n,).
        usages: The usage at each time, with NaN for gaps; shape (n,).
        limit: The usage below which the resource should stay.
        capacity: The usage whose time is wanted, if that is not the limit but a higher one.
        min_rise: The share of the headroom by which the resource must have risen, at most 1.
        calibration: Other constants, for a benchmark.
    """
    readings = usages[np.isfinite(usages)]
    if len(readings) <= _MIN_STEPS:
        return NoEstimate.NOT_RISING
    capacity = limit if capacity is None else capacity
    levels = high_water_marks(readings, limit, capacity)
    headroom = capacity - float(levels[-1])
    if headroom <= 0:
        return NoEstimate.REACHES_LIMIT
    # Noise alone sets records. Second differences measure it without the slope.
    noise = COMPARABLE_RATIO * float(np.median(np.abs(np.diff(readings, 2))))
    if levels[-1] - levels[0] < max(min_rise * headroom, noise):
        return NoEstimate.NOT_RISING

    marks = _while_running(times, usages, levels, capacity)
    if len(marks.times) <= _MIN_STEPS:
        return NoEstimate.NOT_RISING
    pace = math.inf
    for regime in reversed(_regimes(marks, max(noise, NEGLIGIBLE_HEADROOM * headroom))):
        pace = min(pace, regime.trimmed_pace(calibration.trimmed_share))
        needed_share = min_rise if regime.seconds >= _MIN_RISE_SECONDS else 1.0
        if pace * regime.seconds >= needed_share * headroom > 0:
            return _with_range(headroom / pace, regime, headroom, calibration.range_margin)
    return NoEstimate.NOT_RISING


def _while_running(times: Floats, usages: Floats, levels: Floats, capacity: float) -> _Marks:
    """Return the marks at all times from the first reading to the last, with the rise during a gap spread over it.

    Nothing grows on a host that is off, or in a resource that is full. So a long period of either kind is shortened to
    the time that its rise takes at the usual pace.
    """
    is_known = np.isfinite(usages)
    positions = np.flatnonzero(is_known)
    covered = slice(positions[0], positions[-1] + 1)
    filled = np.interp(times[covered], times[is_known], levels)
    steps = np.diff(times[covered])
    rises = np.diff(filled)
    is_seen = is_known[covered][1:] & is_known[covered][:-1]
    is_stuck = is_seen & (rises == 0) & (usages[covered][1:] >= capacity)
    # Each reading begins a period, unless the resource is stuck on both sides of it.
    periods = np.cumsum(is_known[covered][:-1] & ~(is_stuck & np.append(False, is_stuck[:-1])))
    period_seconds = np.bincount(periods, steps)[periods]
    is_idle = (is_stuck | ~is_seen) & (period_seconds > _MIN_IDLE_SHARE * steps.sum())
    if usual_rise := rises[~is_idle].sum():
        needed_seconds = np.bincount(periods, rises)[periods] / usual_rise * steps[~is_idle].sum()
        needed_shares: Floats = np.minimum(1, needed_seconds / period_seconds)
        steps = np.where(is_idle, steps * needed_shares, steps)
    elapsed, kept = np.unique(np.append(0.0, np.cumsum(steps)), return_index=True)
    return _Marks(elapsed, filled[kept])


def _regimes(marks: _Marks, tolerance: float) -> list[_Marks]:
    """Return the marks from their start, and from each later change of pace, to the present.

    The candidates are found by binary segmentation: each is the point that is furthest from the straight line between
    the previous one and the present. A change must amount to more than `tolerance`.
    """
    starts = [0]
    candidate = 0
    while len(marks.times) - candidate > _MIN_STEPS + 1:
        rest = marks.part(candidate)
        line = rest.levels[0] + rest.pace * (rest.times - rest.times[0])
        distances = np.abs(rest.levels - line)[:-_MIN_STEPS]
        if distances.max() <= tolerance / COMPARABLE_RATIO:
            break
        candidate += max(1, int(distances.argmax()))
        latest = marks.part(candidate)
        if _has_sped_up(marks.part(starts[-1], candidate), latest, tolerance):
            starts.append(candidate)
        # A rise that has ended was only a burst, unless the earlier regime never had such a lull either.
        while starts[-1] < candidate and _has_slowed(marks.part(starts[-1], candidate), latest, tolerance):
            if len(starts) > 1 and not _has_slowed(marks.part(starts[-2], candidate), latest, tolerance):
                starts.pop()
            else:
                starts.append(candidate)
    return [marks.part(start) for start in starts]


def _has_sped_up(earlier: _Marks, latest: _Marks, tolerance: float) -> bool:
    """Return whether the latest marks rise steadily, and exceed the usual pace far more than any earlier ones did."""
    excess = latest.trimmed_pace(1 / COMPARABLE_RATIO) - earlier.pace
    largest_earlier_excess = float(earlier.paces(latest.seconds).max()) - earlier.pace
    return excess > max(tolerance / latest.seconds, COMPARABLE_RATIO * largest_earlier_excess)


def _has_slowed(earlier: _Marks, latest: _Marks, tolerance: float) -> bool:
    """Return whether the latest marks fall short of the usual pace far more, or far longer, than earlier ones did."""
    shortfall = earlier.pace - latest.pace
    if shortfall * latest.seconds <= tolerance:
        return False
    if COMPARABLE_RATIO * latest.pace < earlier.paces(latest.seconds / COMPARABLE_RATIO).min():
        return True
    # Earlier marks show how the pace varies only for periods of which they have several.
    seconds = min(latest.seconds, earlier.seconds / COMPARABLE_RATIO)
    largest_earlier_shortfall = earlier.pace - float(earlier.paces(seconds).min())
    return shortfall > COMPARABLE_RATIO * largest_earlier_shortfall


def _with_range(seconds: float, regime: _Marks, headroom: float, margin: float) -> TimeLeft:
    """Return the time left with its range, given the `seconds` that the headroom lasts at the regime's pace."""
    spacing = max(NEGLIGIBLE_HEADROOM * headroom, regime.rise / _MAX_LEVELS)
    levels = regime.levels[-1] - spacing * np.arange(max(1, int(regime.rise / spacing)) + 1)
    positions = np.clip(np.searchsorted(regime.levels, levels, side="right") - 1, 0, None)
    # How long ago the mark was last lower than now by 0, 1, 2, … times the spacing.
    ages = regime.times[-1] - regime.times[positions]
    waits = np.diff(ages)
    # However little is left, it lasts until the present pause is as long as the previous one of its kind.
    earlier_pauses = waits[1:][waits[1:] >= waits[0] / COMPARABLE_RATIO]
    expected = max(seconds, float(earlier_pauses[0] - waits[0])) if len(earlier_pauses) else seconds
    estimates = [expected]
    for share in _RANGE_RISES:
        count = min(round(share / NEGLIGIBLE_HEADROOM), len(ages) - 1)
        estimates.append(float(ages[count]) * headroom / (count * spacing))
    return TimeLeft(min(estimates) / margin, expected, max(estimates) * margin)
