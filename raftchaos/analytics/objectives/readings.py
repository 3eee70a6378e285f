"""The readings of one series of an objective: a long history, and the recent ones at a shorter step."""

import math
from collections.abc import Iterable
from typing import Final

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.forecasts.preparation import MIN_READINGS
from raftchaos.analytics.history import recent_part
from raftchaos.analytics.lifetimes import Lifetime
from raftchaos.analytics.objectives.messages import HISTORY_SECONDS, HISTORY_STEP, RECENT_STEPS
from raftchaos.analytics.recording.faults import AFTER_FAULT_SECONDS, KnownFault
from raftchaos.analytics.series import MAX_MAGNITUDE, Floats, Series

_HISTORY_STEPS: Final = HISTORY_SECONDS // HISTORY_STEP
_GAP_CLOSING_STEPS: Final = (900, 3600)
_MIN_HISTORY_GAIN: Final = 2.0  # A smaller gain is not worth the loss of detail.


class _SlidingWindow:
    """A fixed number of steps that end with the newest reading. Their times are multiples of `step` seconds."""

    def __init__(self, step: int, length: int) -> None:
        self.step = step
        self._values = np.full(length, np.nan)
        self._first_step = -length  # In steps since the epoch.

    def write(self, times: Floats, readings: Floats) -> None:
        """Store those of the ascending readings whose times are on the grid and not too old."""
        is_on_grid = times % self.step == 0
        if not is_on_grid.any():
            return
        steps = (times[is_on_grid] // self.step).astype(int)
        length = len(self._values)
        shift = int(steps[-1]) + 1 - length - self._first_step
        if shift > 0:
            self._values[:-shift] = self._values[shift:]
            self._values[-shift:] = np.nan
            self._first_step += shift
        is_kept = steps >= self._first_step
        self._values[steps[is_kept] - self._first_step] = readings[is_on_grid][is_kept]

    def read(self) -> Series:
        """Return a copy of the steps from the oldest reading to the newest."""
        is_known = np.isfinite(self._values)
        first = int(is_known.argmax()) if is_known.any() else len(is_known)
        return Series.regular((self._first_step + first) * self.step, self.step, self._values[first:].copy())


class Readings:
    """The readings of one series, in 37 KiB. Each is the value of the query at the start of its step."""

    def __init__(self) -> None:
        self._history = _SlidingWindow(HISTORY_STEP, _HISTORY_STEPS)
        self._recent = _SlidingWindow(HISTORY_STEP, RECENT_STEPS)
        self.first_at = math.inf
        """The time of the earliest reading that was ever added, in seconds since the epoch."""
        self.newest_at = -math.inf
        """The time of the newest reading, in seconds since the epoch."""

    @property
    def step(self) -> int:
        """The seconds between two recent readings."""
        return self._recent.step

    @property
    def lifetime(self) -> Lifetime:
        """The times of the earliest and the newest reading."""
        return Lifetime(self.first_at, self.newest_at)

    def add(self, start: int, step: int, values: Floats) -> None:
        """Store `values`, which are `step` seconds apart from `start` on. A gap overwrites nothing."""
        positions = np.flatnonzero(np.abs(values) < MAX_MAGNITUDE)
        if not len(positions):
            return
        if step not in (HISTORY_STEP, self._recent.step):
            self._recent = _SlidingWindow(step, RECENT_STEPS)
        times = start + step * positions.astype(np.float64)
        self._history.write(times, values[positions])
        self._recent.write(times, values[positions])
        self.first_at = min(self.first_at, float(times[0]))
        self.newest_at = max(self.newest_at, float(times[-1]))

    def recent(self) -> Series:
        """Return the recent readings."""
        return self._recent.read()

    def history(self) -> Series:
        """Return all readings, at the step of the history."""
        return self._history.read()

    def since(self, start: float = -math.inf) -> Series:
        """Return the readings from `start` on, at the shortest step that covers them."""
        history = self.history().between(start, math.inf)
        recent = self.recent().between(start, math.inf)
        if len(history) and history.times[0] < recent.times.min(initial=math.inf):
            return history
        return recent


class FaultPeriods:
    """The periods in which the cluster's faults may have affected the readings of one series."""

    def __init__(self, faults: Iterable[KnownFault] = (), window_seconds: float = 0.0) -> None:
        """Extend each fault by the time for a recovery, and by how far the query looks back."""
        self.faults = [
            fault if fault.end is None else replace(fault, end=fault.end + AFTER_FAULT_SECONDS + window_seconds)
            for fault in faults
        ]
        self._starts = np.sort([fault.start for fault in self.faults])
        self._ends = np.sort([fault.end for fault in self.faults if fault.end is not None])

    def removed_from(self, series: Series) -> Series:
        """Return a series with gaps in place of the affected readings."""
        started_counts = np.searchsorted(self._starts, series.times, side="right")
        ended_counts = np.searchsorted(self._ends, series.times, side="left")
        return Series(series.times, np.where(started_counts > ended_counts, np.nan, series.values), series.step)


def at_step(series: Series, step: int | None) -> Series:
    """Return the means of the readings in steps of `step` seconds, unless those are no longer than its own."""
    if step is None or step <= series.step or not series.reading_count:
        return series
    first = series.times[0] // step
    is_known = np.isfinite(series.values)
    positions = (series.times[is_known] // step - first).astype(int)
    counts = np.bincount(positions)
    sums = np.bincount(positions, series.readings)
    divisors = np.where(counts > 0, counts, np.nan)
    means = sums / divisors
    return Series.regular(first * step, step, means)


def usable_part(series: Series) -> Series:
    """Return the latest part of a series that has few enough gaps for a model.

    Frequent faults, or a ratio with little traffic, leave so many short gaps that this would be only the last minutes.
    Longer steps close them, and are used if they keep much more of the history.
    """
    best = recent_part(series)
    for step in _GAP_CLOSING_STEPS:
        coarse = recent_part(at_step(series, step))
        is_much_longer = len(coarse) * coarse.step > _MIN_HISTORY_GAIN * len(best) * best.step
        if is_much_longer and coarse.reading_count > MIN_READINGS:
            best = coarse
    return best
