"""Reduces the readings of a resource to the course of their peaks, which is what reaches a limit.

The *high-water mark* is the highest level so far. It stands still during noise, daily cycles and routine clean-ups, and
rises if their peaks grow. That is right only for falls that will come again, so the others are taken out first:

| fall | what it is | what happens to it |
|---|---|---|
| sudden, and from the limit, or large and from near it | a kill or a rescue | the rises on both sides are joined |
| any other repeated one, however near the limit | a routine | it stays |
| single and sudden | a clean-up that may not come again | the rises on both sides are joined |
| single and no faster than its rise | a load that has receded | it is cut out together with its rise |

A large, sudden fall from near the limit looks the same whether it was a kill or a rotation. It is never a routine,
however often it comes, because missing a kill is worse.

Expecting only repeated falls has a price. A disk that is cleaned about once in two weeks has only one clean-up in its
history, and then alerts. A large log that rotates can raise a warning in each of its first two cycles.
"""

import math
from typing import Final, NamedTuple

import numpy as np

from raftchaos.analytics.series import Floats

COMPARABLE_RATIO: Final = 3.0
"""A size, a duration or a pace resembles another one that is at most this many times as large."""
NEGLIGIBLE_HEADROOM: Final = 1 / 36
"""A change by less than this share of the distance to the limit does not matter."""

_LARGE_FALL: Final = 1 / 8  # Of the whole resource. A rotation frees a few percent, and a kill most of it.
_NEAR_LIMIT: Final = 0.05  # A fall began near the limit if less than this share of what it freed was still free.
_ALMOST_FULL: Final = 0.03  # So did one that began less than this share of the limit away from it.
_MIN_PEAKS: Final = 4  # Three peaks are in ascending order by chance in one case of six.
_MIN_T_STATISTIC: Final = 3.0  # Peaks grow if their slope is this many standard errors above 0.
_MAX_FALL_SIZES: Final = 4  # This bounds the cost.


class _Fall(NamedTuple):
    """The positions of a peak and of the trough after it."""

    peak: int
    trough: int


def high_water_marks(readings: Floats, limit: float, capacity: float) -> Floats:
    """Return the highest level until each reading, after the falls that are no routine have been taken out.

    The largest falls are judged first. Once they are a routine, the smaller ones no longer matter.

    Args:
        readings: At least three usages without gaps; shape (n,).
        limit: The usage below which the resource should stay.
        capacity: The usage at which it runs out, which is at least `limit`.
    """
    negligible = NEGLIGIBLE_HEADROOM * max(0.0, capacity - float(readings[-1]))
    whole_resource = max(abs(limit), float(np.abs(readings).max()))
    despiked = _without_spikes(readings)
    levels = despiked
    for _ in range(_MAX_FALL_SIZES):
        marks = np.maximum.accumulate(levels)
        largest = float((marks - levels).max())
        if largest <= negligible:
            break
        falls = _find_falls(levels, largest / COMPARABLE_RATIO)
        if kills := [fall for fall in falls if _is_kill(fall, despiked, limit, whole_resource)]:
            levels = _without_falls(levels, kills)
        elif len(falls) > 1:
            return _marks_of_routine(levels, falls, capacity)
        elif not _is_sudden(falls[0], levels):
            trough = falls[0].trough
            before_trough = np.minimum(levels[:trough], levels[trough])
            levels = np.append(before_trough, levels[trough:])
        elif _is_early_reset(falls[0], levels, limit, negligible):
            return marks
        else:
            levels = _without_falls(levels, falls)
    return np.maximum.accumulate(levels)


def _marks_of_routine(levels: Floats, falls: list[_Fall], capacity: float) -> Floats:
    """Return the high-water marks of levels whose falls will come again."""
    positions = np.array([fall.peak for fall in falls])
    marks = np.maximum.accumulate(levels)
    peaks = levels[positions]
    # The first cycles of a routine set records too, but those only show how high its peaks can be.
    if not _is_growing(peaks):
        is_old = positions[0] < len(levels) / 2
        return np.asarray(np.maximum(marks, levels.min() + (marks - levels).max())) if is_old else marks
    peak_before_history = peaks[0] - np.diff(peaks).mean()
    # The true top of a steep rise lies between two readings, on average half a step after the last one.
    last_rises = np.diff(levels[np.maximum(0, positions[:, np.newaxis] + np.arange(-2, 1))])
    unseen_rise = max(0.0, min(float(np.median(last_rises.min(axis=1))), capacity - float(peaks.max()))) / 2
    tops: Floats = np.clip(marks, peak_before_history, peaks.max()) + unseen_rise
    return np.maximum(marks, tops)


def _is_growing(peaks: Floats) -> bool:
    """Return whether the least-squares line through consecutive peaks rises significantly."""
    if len(peaks) < _MIN_PEAKS:
        return False
    positions = np.arange(len(peaks)) - (len(peaks) - 1) / 2
    deviations = peaks - peaks.mean()
    slope = positions @ deviations / (positions @ positions)
    standard_error = np.std(deviations - slope * positions, ddof=2) / math.sqrt(positions @ positions)
    return bool(slope > _MIN_T_STATISTIC * standard_error)


def _is_kill(fall: _Fall, levels: Floats, limit: float, whole_resource: float) -> bool:
    """Return whether a fall was sudden, and either began at the limit, or was large and began near it."""
    headroom = limit - levels[fall.peak]
    size = levels[fall.peak] - levels[fall.trough]
    is_near = headroom < max(_NEAR_LIMIT * size, _ALMOST_FULL * abs(limit))
    return bool(headroom <= 0 or (is_near and size > _LARGE_FALL * whole_resource)) and _is_sudden(fall, levels)


def _is_sudden(fall: _Fall, levels: Floats) -> bool:
    """Return whether a fall was far faster than the rise before it.

    Each is timed over half of the fall's size. For the rise, that is its upper part, since a restarted program first
    grows fast. A plateau at the top counts for neither.
    """
    peak = levels[fall.peak]
    size = peak - levels[fall.trough]
    rising_steps = _steps_between(levels[fall.peak :: -1], peak - 0.1 * size, peak - 0.6 * size)
    falling_steps = _steps_between(levels[fall.peak : fall.trough + 1], peak - 0.25 * size, peak - 0.75 * size)
    return rising_steps > COMPARABLE_RATIO * falling_steps


def _steps_between(flank: Floats, upper: float, lower: float) -> float:
    """Return the steps in which a flank that begins at a peak descends from `upper` to `lower`, or infinity."""
    end = int(np.argmax(flank <= lower))
    if not end:
        return math.inf
    return end - int(np.flatnonzero(flank[:end] >= upper)[-1])


def _is_early_reset(fall: _Fall, levels: Floats, limit: float, tolerance: float) -> bool:
    """Return whether a fall undid the whole rise before that was halfway to the limit, as a log's first rotation does.

    Nothing has built up then. If the fall is not repeated, half of the time is left when the mark rises again.
    """
    peak = levels[fall.peak]
    trough = levels[fall.trough]
    lowest_before = levels[: fall.peak + 1].min()
    is_undone = trough - lowest_before <= max(tolerance, (peak - lowest_before) / COMPARABLE_RATIO)
    return bool(is_undone and limit - peak > peak - trough)


def _without_spikes(readings: Floats) -> Floats:
    """Return readings that lie between their two neighbors, unless they are the top of a rise. The ends are kept."""
    before = readings[:-2]
    after = readings[2:]
    continued = before + COMPARABLE_RATIO * np.diff(before, prepend=before[0])
    levels = readings.copy()
    is_spike = readings[1:-1] > continued
    highest = np.where(is_spike, np.maximum(before, after), np.inf)
    levels[1:-1] = np.clip(readings[1:-1], np.minimum(before, after), highest)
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


def _without_falls(levels: Floats, falls: list[_Fall]) -> Floats:
    """Return levels that stand still during the falls, and end with the same value."""
    changes = np.diff(levels, prepend=levels[0])
    for fall in falls:
        changes[fall.peak + 1 : fall.trough + 1] = 0
    rises = np.cumsum(changes)
    last_level: float = levels[-1]
    total_rise: float = rises[-1]
    return last_level + (rises - total_rise)
