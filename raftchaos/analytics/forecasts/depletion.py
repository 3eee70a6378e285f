"""Estimates when a resource runs out, from the time that it took to use up as much before.

This is the only such estimate for disks, memory, connections and other amounts that build up. It fits no model, and
takes less than a millisecond for two weeks of readings. Its principle is to expect only what has happened repeatedly.

1. **Falls that are no routine are taken out of the history.** A sudden fall near the limit was a kill or a rescue, and
   a single fall may never be repeated. The rise before such a fall and the rise after it are joined, unless the fall
   undid all of an early rise.
2. **Only the high-water mark counts**, which is the highest level so far. It stands still during noise, daily cycles
   and routine clean-ups, and rises if their peaks grow. The *headroom* is its distance to the limit.
3. **The rise of the mark is divided into bursts**, at each pause that is comparable to the present one. Steady growth
   has many small bursts, and a nightly import has one a day. A download that has ended is a single burst, and is not
   continued. The largest burst counts only as much as the second largest.
4. **The pace comes from the latest bursts that add up to a third of the headroom**. A crossing in minutes is thus
   estimated from the last minutes, and one in weeks from the last weeks. No rise is continued for more than three
   times as long as it has lasted. If the latest rise by the whole headroom was faster, the two paces are averaged.
5. **The range covers the paces of the latest rises of several sizes**, with a margin that real disks have needed.

After changing a constant, run the parts `disks` and `real_disks` of `benchmarks/analytics.py`.
"""

from __future__ import annotations

import math
from enum import Enum, auto
from typing import Final, NamedTuple

import numpy as np

from raftchaos.analytics.series import Floats

MIN_RISE: Final = 1 / 3
"""The share of the headroom by which a resource must have risen before that rise is continued."""
_MIN_RISE_SECONDS: Final = 180  # A briefer rise may be a program that starts. It must be as large as the headroom.
_MIN_BURSTS: Final = 3  # These have two pauses between them, so that the rise has resumed repeatedly.
_COMPARABLE_RATIO: Final = 3.0  # A fall or a pause resembles another one that is at most this many times as large.
_NEAR_LIMIT: Final = 0.05  # A fall began near the limit if less than this share of what it freed was still free.
_ALMOST_FULL: Final = 0.03  # So did a smaller fall if less than this share of the limit was still free.
_TOP_OF_RISE: Final = 0.25  # Only this share of a rise shows its pace, since a restarted program first grows fast.
_EARLIEST_MARGIN: Final = 1.5
_LATEST_MARGIN: Final = 2.25
"""With these two factors, the true time was earlier in about a tenth of the real cases, and later in another tenth."""
_RANGE_RISES: Final = (1 / 9, 1 / 3, 1.0)  # The shares of the headroom whose paces the range covers.

# The following constants set the precision and the cost, and hardly affect the warnings.
_LEVELS_PER_HEADROOM: Final = 36
_MAX_LEVELS: Final = 2000
_MAX_FALL_SIZES: Final = 4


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


class _Fall(NamedTuple):
    """The positions of a peak and of the trough after it."""

    peak: int
    trough: int


def estimate_time_left(
    times: Floats, usages: Floats, limit: float, *, capacity: float | None = None, min_rise: float = MIN_RISE
) -> TimeLeft | NoEstimate:
    """Return when a resource will run out. For a lower limit, negate the usages and the limit.

    Args:
        times: Ascending seconds, which need not be equally spaced; shape (n,).
        usages: The usage at each time, with NaN for gaps; shape (n,).
        limit: The usage below which the resource should stay.
        capacity: The usage whose time is wanted, if that is not the limit but a higher one.
        min_rise: The share of the headroom by which the resource must have risen, at most 1.
    """
    is_known = np.isfinite(usages)
    reading_times = times[is_known]
    if len(reading_times) <= _MIN_BURSTS:
        return NoEstimate.NOT_RISING
    capacity = limit if capacity is None else capacity
    marks = _high_water_marks(usages[is_known], limit, capacity)
    headroom = capacity - float(marks[-1])
    if headroom <= 0:
        return NoEstimate.REACHES_LIMIT
    total_rise = float(marks[-1] - marks[0])
    # In a short history, noise alone sets records. Second differences measure it without the slope.
    noise = float(np.median(np.abs(np.diff(usages[is_known], 2))))
    if total_rise < max(min_rise * headroom, _COMPARABLE_RATIO * noise):
        return NoEstimate.NOT_RISING

    # Without this interpolation, the growth during a gap would be one burst.
    times = times[(times >= reading_times[0]) & (times <= reading_times[-1])]
    marks = np.interp(times, reading_times, marks)
    level_spacing = max(headroom / _LEVELS_PER_HEADROOM, total_rise / _MAX_LEVELS)
    ages = _ages_of_levels(times, marks, level_spacing)
    expected = _expected_seconds(ages, headroom / level_spacing, min_rise)
    if expected is None:
        return NoEstimate.NOT_RISING
    estimates = [expected]
    for share in _RANGE_RISES:
        level_count = min(round(share * _LEVELS_PER_HEADROOM), len(ages) - 1)
        estimates.append(float(ages[level_count]) * headroom / (level_count * level_spacing))
    return TimeLeft(min(estimates) / _EARLIEST_MARGIN, expected, max(estimates) * _LATEST_MARGIN)


def _high_water_marks(readings: Floats, limit: float, capacity: float) -> Floats:
    """Return the highest level until each reading, after the falls that are no routine have been taken out.

    The largest falls are judged first. Once they are a routine, the smaller ones no longer matter.
    """
    negligible = max(0.0, capacity - float(readings[-1])) / _LEVELS_PER_HEADROOM
    levels = _without_spikes(readings)
    for _ in range(_MAX_FALL_SIZES):
        marks = np.maximum.accumulate(levels)
        largest = float((marks - levels).max())
        if largest <= negligible:
            break
        falls = _find_falls(levels, largest / _COMPARABLE_RATIO)
        rescues = _rescues(falls, readings, limit)
        if len(falls) > 1 and not rescues:
            # The first cycles of an old routine set records too, but those only show how high its peaks can be.
            is_old_routine = falls[0].peak < len(levels) / 2
            return np.maximum(marks, levels.min() + largest) if is_old_routine else marks
        if not rescues and _is_early_reset(falls[0], levels, limit, negligible):
            return marks
        levels = _without_falls(levels, rescues or falls)
    return np.maximum.accumulate(levels)


def _is_early_reset(fall: _Fall, levels: Floats, limit: float, tolerance: float) -> bool:
    """Return whether a fall undid the whole rise before that was halfway to the limit, as a log's first rotation does.

    Nothing has built up then. If the fall is not repeated, half of the time is left when the mark rises again.
    """
    peak = levels[fall.peak]
    trough = levels[fall.trough]
    lowest_before = levels[: fall.peak + 1].min()
    is_undone = trough - lowest_before <= max(tolerance, (peak - lowest_before) / _COMPARABLE_RATIO)
    return bool(is_undone and limit - peak > peak - trough)


def _without_spikes(readings: Floats) -> Floats:
    """Return the median of each reading and its two neighbors. The first and the last reading stay as they are."""
    levels = readings.copy()
    before = readings[:-2]
    after = readings[2:]
    levels[1:-1] = np.clip(readings[1:-1], np.minimum(before, after), np.maximum(before, after))
    return levels


def _find_falls(levels: Floats, min_size: float) -> list[_Fall]:
    """Return the falls by at least `min_size`. Each ends where a rise of that size begins (the zigzag filter)."""
    values = levels.tolist()
    falls = []
    peak = 0
    trough = None
    for position, value in enumerate(values):
        if trough is None:
            if value >= values[peak]:
                peak = position
            elif values[peak] - value >= min_size:
                trough = position
        elif value < values[trough]:
            trough = position
        elif value - values[trough] >= min_size:
            falls.append(_Fall(peak, trough))
            peak = position
            trough = None
    return falls if trough is None else [*falls, _Fall(peak, trough)]


def _rescues(falls: list[_Fall], readings: Floats, limit: float) -> list[_Fall]:
    """Return the falls that began near the limit or beyond it, and were far steeper than the rises before them."""
    near_limit = []
    top = math.inf
    for fall in falls:
        peak = readings[fall.peak : fall.trough].max()
        size = peak - readings[fall.trough]
        if limit - peak < max(_NEAR_LIMIT * size, _ALMOST_FULL * abs(limit)):
            near_limit.append(fall)
            top = min(top, peak - _TOP_OF_RISE * size)
    changes = np.diff(readings)
    # A load that jumps to the limit has such a jump for each fall. A leak has one only where readings are missing.
    steepest_rises = np.sort(changes[readings[1:] > top])[-len(near_limit) :]
    sudden_change = -_COMPARABLE_RATIO * steepest_rises.min(initial=math.inf)
    return [fall for fall in near_limit if changes[fall.peak : fall.trough].min() < sudden_change]


def _without_falls(levels: Floats, falls: list[_Fall]) -> Floats:
    """Return levels that stand still during the falls, and end with the same value."""
    changes = np.diff(levels, prepend=levels[0])
    for fall in falls:
        changes[fall.peak + 1 : fall.trough + 1] = 0
    rises = np.cumsum(changes)
    return np.asarray(levels[-1] + (rises - rises[-1]))


def _ages_of_levels(times: Floats, marks: Floats, spacing: float) -> Floats:
    """Return how many seconds ago the mark was last lower than now by 0, 1, 2, … times `spacing`."""
    levels = marks[-1] - spacing * np.arange(int((marks[-1] - marks[0]) / spacing) + 1)
    positions = np.maximum(0, np.searchsorted(marks, levels, side="right") - 1)
    return np.asarray(times[-1] - times[positions])


def _expected_seconds(ages: Floats, headroom: float, min_rise: float) -> float | None:
    """Return the time for a rise by `headroom` levels, or None if the bursts in `ages` do not add up to enough."""
    waits = np.diff(ages)
    # Going back in time, each burst follows a pause. The first pause is the present one.
    pauses = np.flatnonzero(waits >= waits[0] / _COMPARABLE_RATIO)
    burst_ends = np.append(pauses[1:], len(waits))
    sizes = burst_ends - pauses
    largest = np.maximum.accumulate(sizes)
    second_largest = np.maximum.accumulate(np.minimum(sizes, np.append(0, largest[:-1])))
    rises = (burst_ends - largest + second_largest)[_MIN_BURSTS - 1 :]
    durations = ages[burst_ends][_MIN_BURSTS - 1 :]

    def levels_needed(share: float) -> int:
        return math.floor(round(share * headroom, 6))

    is_large = rises >= levels_needed(1.0)
    is_lasting = (rises >= levels_needed(min_rise)) & (durations >= _MIN_RISE_SECONDS)
    paces = rises / durations
    if not (is_large | is_lasting).any():
        return None
    pace = float(paces[is_large | is_lasting][0])
    if is_large.any():
        # A rise that has sped up keeps its new pace, but one that has slowed down may recover, as after a weekend.
        pace = max(pace, (pace + float(paces[is_large][0])) / 2)
    # However little is left, it lasts until the next burst.
    until_next_burst = float(waits[pauses[1]] - waits[0])
    return max(headroom / pace, until_next_burst)
