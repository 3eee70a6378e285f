"""Finds the clean-ups of a resource that fills up, such as a disk.

A *clean-up* suddenly undoes what has accumulated: used bytes drop, or free bytes jump. A few of them are often about
equally far apart, and would pass for a season, although nothing says that the next one will come in time. They are
therefore removed before a series is analyzed, like the interventions of Box & Tiao 1975. A job that runs at the same
time of most days is not removed, since the daily season predicts it. As a clean-up, such a job would make the forecast
of a healthy disk "full in two days" forever.

A drop counts only if nothing within a day of it rose nearly as much in six hours. That excludes temporary files,
outages and the daily peaks of traffic.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np
lazy from scipy.ndimage import maximum_filter1d, minimum_filter1d

from raftchaos.analytics.forecasts.blocks import DAY, HOUR, block_medians, steps_in
from raftchaos.analytics.forecasts.seasonality import interpolated
from raftchaos.analytics.series import Floats, Series

_MIN_READINGS: Final = 24
_MAX_STEP: Final = 6 * HOUR  # longer steps do not show whether a change was sudden
_USUAL_QUANTILE: Final = 0.9  # of the absolute changes between readings; this is the *usual change*
_FAST_CHANGES: Final = 2.0  # in usual changes; consecutive steps this large are one jump, since deleting takes time
_JUMP_CHANGES: Final = 10.0  # in usual changes
_MIN_RANGE_SHARE: Final = 0.05  # a smaller drop only slows the growth, or comes from rounding
_OPPOSITE_SHARE: Final = 2 / 3  # a drop near a rise of this relative size belongs to a temporary file or an outage
_RISE_SECONDS: Final = 6 * HOUR  # what takes longer to build up has accumulated
_SIMILAR_SHARE: Final = 0.2  # on a calm day, a daily job may free this little of what it does on a busy one
_DAILY_SHARE: Final = 0.6  # of the days; this includes a job that skips weekends
_MAX_PER_DAY: Final = 2.0  # more frequent drops are ordinary fluctuation, as from a garbage collector
_MIN_PARTS: Final = 8  # growth is judged by day, or by this many parts of a shorter series
_STEADY_SHARE: Final = 0.7  # of the parts must rise, and the net rise must be this share of all movement
_MIN_REFILLED_SHARE: Final = 0.2  # of the largest drop; with less growth, that drop is just a level shift


class Cleanup(NamedTuple):
    """A clean-up, with the readings on both sides of it. Times are in seconds since the epoch."""

    at: float
    """The time of the first reading after it."""
    before: float
    after: float
    began_at: float
    """The time of the last reading before it."""

    @property
    def size(self) -> float:
        """The amount that was freed."""
        return abs(self.after - self.before)


def find_cleanups(series: Series) -> tuple[Cleanup, ...]:
    """Return the clean-ups of a series, which may have gaps, in order of time.

    There are none unless the series covers a day, and moves steadily in the opposite direction between them.
    """
    days = len(series) * series.step / DAY
    if days < 1 or series.step > _MAX_STEP or series.reading_count < _MIN_READINGS:
        return ()
    min_size = _MIN_RANGE_SHARE * np.ptp(series.readings)
    for direction in (1, -1):
        jumps = _jumps(series, -direction)
        rises = _largest_nearby_rises(direction * series.values, series.step)
        min_sizes = np.maximum(min_size, rises / _OPPOSITE_SHARE)
        large_jumps = [jump for jump in jumps if jump.size > min_sizes[np.searchsorted(series.times, jump.at)]]
        cleanups = tuple(jump for jump in large_jumps if not _is_daily(jump, jumps, days))
        if 0 < len(cleanups) <= _MAX_PER_DAY * days and _accumulates(series, cleanups, direction):
            return cleanups
    return ()


def cleanup_offsets(series: Series, cleanups: Sequence[Cleanup]) -> Floats:
    """Return how much of each value was later removed by the clean-ups; shape (n,), without gaps."""
    offsets = np.zeros(len(series))
    for cleanup in cleanups:
        offsets[series.times <= cleanup.began_at] += cleanup.before - cleanup.after
        is_during = (series.times > cleanup.began_at) & (series.times < cleanup.at)
        offsets[is_during] += np.nan_to_num(series.values[is_during] - cleanup.after)
    return offsets


def without_cleanups(series: Series, cleanups: Sequence[Cleanup]) -> Series:
    """Shift the readings before each clean-up so that they join those after it. The latest readings are unchanged."""
    return Series(series.times, series.values - cleanup_offsets(series, cleanups), series.step)


def _jumps(series: Series, direction: int) -> list[Cleanup]:
    """Return the sudden rises (`direction` 1) or drops (-1), each of which may be a clean-up."""
    times = series.times[np.isfinite(series.values)]
    readings = series.readings
    # A series may wander further across a gap.
    changes = direction * np.diff(readings) / np.sqrt(np.diff(times) / series.step)
    usual_change = np.quantile(np.abs(changes), _USUAL_QUANTILE)
    is_fast = np.r_[False, changes > _FAST_CHANGES * usual_change, False]
    runs = np.flatnonzero(np.diff(is_fast)).reshape(-1, 2)
    return [
        Cleanup(float(times[last]), float(readings[first]), float(readings[last]), began_at=float(times[first]))
        for first, last in runs
        if abs(readings[last] - readings[first]) > _JUMP_CHANGES * usual_change
    ]


def _largest_nearby_rises(values: Floats, step: float) -> Floats:
    """Return, for each step, the largest rise within `_RISE_SECONDS` that is at most a day away from it."""
    filled = interpolated(values)
    width = steps_in(_RISE_SECONDS, step) + 1
    earlier_lows = minimum_filter1d(filled, width, origin=(width - 1) // 2, mode="nearest")
    return np.asarray(maximum_filter1d(filled - earlier_lows, 2 * steps_in(DAY, step) + 1))


def _is_daily(jump: Cleanup, jumps: Sequence[Cleanup], days: float) -> bool:
    """Return whether most other days have a similar jump within an hour of the same time."""
    matching_days = set()
    for other in jumps:
        day, seconds = divmod(other.at - jump.began_at + HOUR, DAY)
        tolerance = 2 * HOUR + (jump.at - jump.began_at) + (other.at - other.began_at)
        if day and seconds <= tolerance and other.size >= _SIMILAR_SHARE * jump.size:
            matching_days.add(day)
    other_days = int(days) - 1
    return other_days > 0 and len(matching_days) >= _DAILY_SHARE * other_days


def _accumulates(series: Series, cleanups: Sequence[Cleanup], direction: int) -> bool:
    """Return whether a series would have moved steadily in `direction` without the clean-ups."""
    part_length = min(steps_in(DAY, series.step), len(series) // _MIN_PARTS)
    levels = block_medians(without_cleanups(series, cleanups).values, part_length)
    growth = direction * np.diff(levels[np.isfinite(levels)])
    return bool(
        growth.sum() > _MIN_REFILLED_SHARE * max(cleanup.size for cleanup in cleanups)
        and growth.sum() >= _STEADY_SHARE * np.abs(growth).sum()
        and np.mean(growth > 0) >= _STEADY_SHARE
    )
