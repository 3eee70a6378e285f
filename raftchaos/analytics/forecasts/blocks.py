"""Divides a series with gaps into *blocks* of equal length, such as hours or days, counting back from its end."""

from typing import Final

import numpy as np

from raftchaos.analytics.series import Floats

HOUR: Final = 3_600.0
DAY: Final = 86_400.0


def steps_in(seconds: float, step: float) -> int:
    """Return the whole number of steps that is nearest to a duration, and at least 1."""
    return max(1, round(seconds / step))


def blocks(values: Floats, length: int) -> Floats:
    """Return one row for each block; shape (n // length, length). Values before the first whole block are left out."""
    return values[len(values) % length :].reshape(-1, length)


def block_medians(values: Floats, length: int) -> Floats:
    """Return the median of each block, or NaN if it has no reading; shape (n // length,)."""
    return row_medians(blocks(values, length))


def row_medians(rows: Floats) -> Floats:
    """Return the median of the readings in each row, or NaN if it has none.

    `numpy.nanmedian` is several times slower for short rows, and warns about empty ones.
    """
    ordered = np.sort(rows, axis=1)  # NaN comes last
    counts = np.isfinite(rows).sum(axis=1)
    indices = np.arange(len(rows))
    return np.asarray((ordered[indices, (counts - 1) // 2] + ordered[indices, counts // 2]) / 2)
