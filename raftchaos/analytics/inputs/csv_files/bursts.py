"""Finds bursts: a few rows that are moments apart, and recur at a much longer, steady interval.

A script writes them if it measures several things in turn, or one thing several times. The interval of such a series
is that between its bursts. A grid with the step of their rows would be almost empty, and slow to analyze.
"""

import itertools
from collections.abc import Sequence
from typing import Final

import numpy as np

_MIN_BURSTS: Final = 10
_MAX_MEAN_ROWS: Final = 10
"""A longer burst is a recording of its own."""
_MIN_PAUSE_RATIO: Final = 10
"""A pause between bursts is this many times as long as the step within one. A weekend is only three days."""
_SHORT_QUANTILE: Final = 0.4  # With two rows in each burst, about half of the intervals are short.
_PAUSE_TOLERANCE: Final = 0.25
_STEADY_SHARE: Final = 0.75


def find_bursts(times: Sequence[float]) -> list[slice] | None:
    """Return the position of each burst among ascending times, or None if the times do not come in bursts."""
    if len(times) < _MIN_BURSTS:
        return None
    intervals = np.diff(times)
    step = np.quantile(intervals, _SHORT_QUANTILE, method="lower")
    is_pause = intervals > _MIN_PAUSE_RATIO * step
    pauses = intervals[is_pause]
    if step == 0 or len(pauses) + 1 < max(_MIN_BURSTS, len(times) / _MAX_MEAN_ROWS):
        return None
    if np.mean(np.abs(pauses / np.median(pauses) - 1) <= _PAUSE_TOLERANCE) < _STEADY_SHARE:
        return None
    bounds = [0, *(np.flatnonzero(is_pause) + 1).tolist(), len(times)]
    return list(itertools.starmap(slice, itertools.pairwise(bounds)))
