"""Puts irregular readings on a grid of equal steps."""

from collections.abc import Sequence
from typing import Final

import numpy as np

from raftchaos.analytics.series import Floats, Series
from raftchaos.common.errors import UsageError

MAX_STEPS: Final = 600_000  # about a year of minutes; a resampled series this long takes 1 GiB to analyze
_ALIGNMENT_MARGIN: Final = 0.01
"""How much better the mean interval between readings must align than the rounded median interval, to be chosen.

The *alignment* of an interval says how well the times of the readings fit a grid with that spacing, from 0 (not at all)
to 1 (exactly). It is the magnitude of `_mean_phase`.
"""
_MIN_ALIGNMENT: Final = 0.5  # below this, the times stray from a grid by about a third of a step or more
_DAY: Final = 86_400
_MAX_START_OFFSET: Final = 0.1
"""If the first reading is within this fraction of a step of a grid point, the grid starts at that reading."""


def resample(times: Sequence[float], values: Sequence[float], step: float | None = None) -> Series:
    """Put readings on a grid of equal steps. Readings that share a step are averaged; a step without any is a gap.

    Each reading's step is computed from its own timestamp, so timing errors do not accumulate. The step boundaries are
    shifted back by half of the usual interval between readings, so that a slightly early reading still falls into its
    intended step.

    Args:
        times: Seconds since the epoch, in any order.
        values: A value for each time; NaN if it is missing.
        step: The length of a step in seconds. The default is the usual interval between the readings.

    Raises:
        UsageError: The grid would have more than `MAX_STEPS` steps.
    """
    distinct_times, distinct_time_index = np.unique(np.asarray(times, dtype=np.float64), return_inverse=True)
    if len(distinct_times) < 2:
        return Series.regular(0.0, step or 1.0, values[:1])
    interval = _sampling_interval(distinct_times)
    step = step or interval
    interval = min(interval, step)
    start = _grid_start(distinct_times, interval)
    positions = np.maximum(0, (distinct_times - start + interval / 2) // step)
    if positions[-1] >= MAX_STEPS:
        raise UsageError(
            f"the readings span more than {MAX_STEPS:,} steps", hint="use a longer step or a shorter time range"
        )
    readings = np.asarray(values, dtype=np.float64)
    is_present = np.isfinite(readings)
    step_indices = positions.astype(int)[distinct_time_index][is_present]
    counts = np.bincount(step_indices)
    sums = np.bincount(step_indices, weights=readings[is_present])
    means = np.divide(sums, counts, out=np.full(len(counts), np.nan), where=counts > 0)
    return Series.regular(start, step, means)


def _sampling_interval(times: Floats) -> float:
    """Return the usual interval between consecutive times, in seconds.

    `times` must hold at least two distinct times, in ascending order. Intervals far from the median are ignored, since
    they come from gaps or from stretches with another sampling rate. The remaining intervals give two estimates:

    - Their median, rounded to whole seconds, suits readings taken by a timer, even with extra readings in between.
    - Their mean suits monthly readings, and readings from a clock that runs slightly fast or slow.

    The estimate with the better alignment is used. If both align poorly, the result is the divisor of 86,400 seconds
    that is nearest to the median, so that a daily season is a whole number of steps.
    """
    intervals = np.diff(times)
    usual_intervals = intervals[np.round(intervals / np.quantile(intervals, 0.5, method="higher")) == 1]
    median = float(np.median(usual_intervals))
    rounded_median = float(round(median)) or median
    mean = float(np.mean(usual_intervals))
    median_alignment = abs(_mean_phase(times, rounded_median))
    mean_alignment = abs(_mean_phase(times, mean))
    if max(median_alignment, mean_alignment) < _MIN_ALIGNMENT and 1 <= median <= _DAY:
        divisors = np.flatnonzero(_DAY % np.arange(1, _DAY + 1) == 0) + 1
        return float(divisors[np.argmin(np.abs(np.log(divisors / median)))])
    if mean_alignment > median_alignment + _ALIGNMENT_MARGIN:
        return mean
    return rounded_median


def _mean_phase(times: Floats, interval: float) -> complex:
    """Return the circular mean of the times modulo `interval`, measured from the first time (Mardia & Jupp 2000).

    The angle of the result is the typical phase of the times. Its magnitude is 1 if the times lie exactly on a grid
    with this interval, and near 0 if they are unrelated to such a grid.
    """
    return complex(np.mean(np.exp(2j * np.pi * (times - times[0]) / interval)))


def _grid_start(times: Floats, interval: float) -> float:
    """Find the grid that most of the times follow, and return its point that is nearest to the first time."""
    center = np.angle(_mean_phase(times, interval)) / (2 * np.pi)
    phases = (times - times[0]) / interval
    offset = float(np.median(phases - np.round(phases - center)))
    offset -= round(offset)
    if abs(offset) <= _MAX_START_OFFSET:
        return float(times[0])
    return float(times[0] + offset * interval)
