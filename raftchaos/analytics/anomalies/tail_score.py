"""Scores a value by its *surprise*, `-log10 P(X >= x)`, estimated from the values before it.

A surprise of 3 means that one value in a thousand was at least as large. Surprises of different features can be added,
as in Fisher's method of combining p-values (R. A. Fisher, Statistical Methods for Research Workers, 1925). One
threshold therefore works for all metrics, whatever their units.
"""

import itertools
import math
from bisect import bisect_left
from collections.abc import Iterator
from typing import Any

import numpy as np

from raftchaos.analytics.anomalies.wavelet_matrix import WaveletMatrix
from raftchaos.analytics.anomalies.windows import SortedWindow
from raftchaos.analytics.series import Floats, Indices

DEFAULT_HISTORY_SIZE = 20_000
MAX_SURPRISE = 10.0
"""Beyond this surprise, extrapolating the fitted tail is meaningless."""
MIN_HISTORY_SIZE = 100
"""With a shorter history, every surprise is 0."""
TAIL_FRACTION = 0.05
"""The fraction of the history that forms the *tail*: the largest values, to which a distribution is fitted."""
MIN_TAIL_SIZE = 10
SHAPE_RANGE = (0.0, 0.5)
"""The allowed range of the generalized Pareto distribution's shape parameter.

At 0 the distribution is exponential, and at 0.5 its variance becomes infinite.
"""
_BLOCK_SIZE = 512
"""The number of consecutive windows whose tails are taken from one sorted array."""


class TailSurprise:
    """Computes surprises for a stream of finite numbers, relative to the last `history_size` of them.

    Up to the 95% quantile, the surprise is empirical: `-log10((r + 1) / (m + 1))`, where r of the m stored numbers are
    at least as large as the new one. Above that quantile, the peaks-over-threshold method is used. An *excess* is the
    amount by which a number exceeds the quantile. A generalized Pareto distribution is fitted to the excesses with
    probability-weighted moments (J. Hosking & J. Wallis, Technometrics 29, 1987). The fitted shape parameter is shrunk
    toward 0, as if `prior` additional excesses had come from an exponential distribution.
    """

    __slots__ = ("_history", "_prior")

    def __init__(self, history_size: int = DEFAULT_HISTORY_SIZE, prior: int = 0) -> None:
        self._history = SortedWindow(history_size)
        self._prior = prior

    def learn(self, value: float) -> None:
        """Add a number to the history."""
        self._history.add(value)

    def score(self, value: float) -> float:
        """Return the surprise of a number, from 0 to 10, without adding it to the history."""
        history = self._history.values
        count = len(history)
        if count < MIN_HISTORY_SIZE:
            return 0.0
        tail_size = int(_tail_sizes(count))
        at_least_count = count - bisect_left(history, value)
        if at_least_count >= tail_size:
            return math.log10(_return_period(count, at_least_count))
        return _surprise_in_tail(value, np.frombuffer(history[-tail_size:]), count, self._prior)


def sliding_surprises(values: Floats, first: int, history_size: int) -> Floats:
    """Return the surprise of each of `values[first:]`, relative to the `history_size` values before it.

    The surprise is the one that `TailSurprise` describes. All values must be finite.
    """
    surprises = np.zeros(len(values))
    positions = np.arange(first, len(values))
    positions = positions[np.minimum(positions, history_size) >= MIN_HISTORY_SIZE]
    counts = np.minimum(positions, history_size)
    at_least_counts = counts - WaveletMatrix(values).count_smaller(positions - counts, positions, positions)
    surprises[positions] = np.log10(_return_period(counts, at_least_counts))
    in_tail = positions[at_least_counts < _tail_sizes(counts)]
    for position, tail in _sliding_tails(values, in_tail, history_size):
        surprises[position] = _surprise_in_tail(values.item(position), tail, min(position, history_size))
    return surprises[first:]


def _tail_sizes(counts: int | Indices) -> Indices:
    """Return the size of the tail for each size of a history."""
    exact_sizes = counts * TAIL_FRACTION
    whole_sizes = np.ceil(exact_sizes)
    sizes = np.maximum(whole_sizes, MIN_TAIL_SIZE)
    return np.asarray(sizes, np.intp)


def _return_period(count: Any, at_least_count: Any) -> Any:
    """Return 1 / P(X >= x), if `at_least_count` of `count` numbers are at least x. Both are integers or arrays."""
    return (count + 1) / (at_least_count + 1)


def _sliding_tails(values: Floats, positions: Indices, history_size: int) -> Iterator[tuple[int, Floats]]:
    """Yield each of the ascending `positions` with the sorted tail of the `history_size` values before it.

    Nearby windows share most of their values, so the largest values of a block of windows are sorted only once.
    """
    for _, group in itertools.groupby(positions.tolist(), lambda position: position // _BLOCK_SIZE):
        block = list(group)
        tail_sizes = _tail_sizes(np.minimum(block, history_size)).tolist()
        start = max(0, block[0] - history_size)
        covered = values[start : block[-1]]
        # Each window lacks at most `block[-1] - block[0]` of the covered values.
        needed = min(len(covered), tail_sizes[-1] + block[-1] - block[0])
        largest_at = (covered >= np.partition(covered, -needed)[-needed]).nonzero()[0]
        largest_at = start + largest_at[covered[largest_at].argsort()[-needed:]]
        largest = values[largest_at]
        for position, tail_size in zip(block, tail_sizes, strict=True):
            yield position, largest[(largest_at >= position - history_size) & (largest_at < position)][-tail_size:]


def _surprise_in_tail(value: float, tail: Floats, count: int, prior: int = 0) -> float:
    """Return the surprise of a value that is above the start of the sorted `tail` of `count` numbers."""
    threshold = tail.item(0)
    threshold_surprise = math.log10(_return_period(count, len(tail)))
    tolerance = 1e-12 + 1e-9 * abs(threshold)
    excess_surprise = pareto_surprise(tail - threshold, value - threshold, tolerance, prior)
    return min(MAX_SURPRISE, threshold_surprise + excess_surprise)


def pareto_surprise(excesses: Floats, excess: float, tolerance: float, prior: int = 0) -> float:
    """Return `-log10 P(X >= excess)` under the generalized Pareto distribution fitted to `excesses`.

    `excesses` is sorted in ascending order and starts at 0. Let a be the mean of the excesses. Let b be the mean of the
    products of each excess and the fraction of the other excesses that are larger. The fitted parameters are then
    `shape = 2 - a / (a - 2b)` and `scale = a * (1 - shape)`. See `TailSurprise` for `prior`.

    If all excesses are equal to within `tolerance`, any larger value gets the maximum surprise.
    """
    count = len(excesses)
    mean = float(np.add.reduce(excesses)) / count
    if mean <= tolerance:
        return MAX_SURPRISE if excess > excesses[-1] + tolerance else 0.0
    weighted_mean = float(excesses.dot(np.arange(count - 1.0, -1.0, -1.0))) / (count * (count - 1))
    # The L-scale (second L-moment) is a measure of spread.
    l_scale = mean - 2 * weighted_mean
    shape = 2 - mean / l_scale if l_scale > 1e-12 * mean else SHAPE_RANGE[0]
    shape = min(max(shape, SHAPE_RANGE[0]), SHAPE_RANGE[1]) * count / (count + prior)
    scaled_excess = excess / (mean * (1 - shape))
    return math.log10(1 + shape * scaled_excess) / shape if shape > 1e-6 else scaled_excess * math.log10(math.e)
