"""Prepares readings for STL, which needs equal steps and no gaps."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt

from raftchaos.analytics.series import LARGEST, Series
from raftchaos.errors import UsageError

MIN_READINGS: Final = 10  # fewer cannot separate a trend from noise
MAX_STEPS: Final = 600_000  # of a resampled series: a year of minutes, which takes about 1 GiB to analyze
_MAX_MISSING_SHARE: Final = 1 / 3  # beyond this, a model would mostly describe the interpolation


@dataclass(frozen=True, eq=False)
class FilledSeries:
    """A series without gaps."""

    series: Series
    interpolated: npt.NDArray[np.bool_]
    """True for each value that was a gap."""


def resample(times: Sequence[float], values: Sequence[float], step: float | None = None) -> Series:
    """Put readings on a grid of equal steps. Readings that share a step are averaged; a step without any is a gap.

    Args:
        times: Seconds since the epoch, in any order.
        values: A value for each time; NaN if it is missing.
        step: Seconds. By default each distance between two times counts as a whole number of median distances, so that
            a clock that is slightly off, or months of different lengths, cause no gaps.

    Raises:
        UsageError: The grid would have more than `MAX_STEPS` steps.
    """
    distinct, index = np.unique(np.asarray(times, dtype=np.float64), return_inverse=True)
    if len(distinct) < 2:
        return Series.regular(0.0, step or 1.0, values[:1])
    if step is None:
        distances = np.diff(distinct)
        positions = np.concatenate([[0], np.cumsum(np.round(distances / np.median(distances)))])
        step = float((distinct[-1] - distinct[0]) / positions[-1])
    else:
        positions = (distinct - distinct[0]) // step
    if positions[-1] >= MAX_STEPS:
        raise UsageError(
            f"the readings span more than {MAX_STEPS:,} steps", hint="use a longer step or a shorter time range"
        )
    numbers = np.asarray(values, dtype=np.float64)
    present = np.isfinite(numbers)
    slots = positions.astype(int)[index][present]
    counts = np.bincount(slots)
    sums = np.bincount(slots, weights=numbers[present])
    means = np.divide(sums, counts, out=np.full(len(counts), np.nan), where=counts > 0)
    return Series.regular(float(distinct[0]), step, means)


def fill_gaps(series: Series) -> FilledSeries:
    """Interpolate the gaps between readings, and drop those before the first reading and after the last.

    Raises:
        UsageError: There are fewer than `MIN_READINGS` readings, more than a third of the steps between them are gaps,
            or a reading is too large to calculate with.
    """
    present = np.flatnonzero(np.isfinite(series.values))
    if len(present) < MIN_READINGS:
        raise UsageError(
            f"the series is too short: it has {len(present)} readings, and at least {MIN_READINGS} are needed",
            hint="use a longer time range or a shorter step",
        )
    if np.abs(series.values[present]).max() > LARGEST:
        raise UsageError(f"the series has readings beyond ±{LARGEST:g}, which are too large to analyze")
    positions = np.arange(present[0], present[-1] + 1)
    missing = len(positions) - len(present)
    if missing > _MAX_MISSING_SHARE * len(positions):
        raise UsageError(
            f"{missing} of the {len(positions)} steps of the series have no reading, and at most a third may be empty",
            hint="use a longer step, or a time range without long gaps",
        )
    values = np.interp(positions, present, series.values[present])
    return FilledSeries(Series(series.times[positions], values, series.step), ~np.isfinite(series.values[positions]))
