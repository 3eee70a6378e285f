"""Scores a value by its *surprise*, `-log10 P(X >= x)`, estimated from the values before it.

A surprise of 3 means that one value in a thousand was at least as large. Surprises of different features can be added,
as in Fisher's method of combining p-values (R. A. Fisher, Statistical Methods for Research Workers, 1925). One
threshold therefore works for all metrics, whatever their units.
"""

from __future__ import annotations

import math
from bisect import bisect_left

import numpy as np

from raftchaos.analytics.anomalies.windows import SortedWindow
from raftchaos.analytics.series import Floats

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

    def __call__(self, value: float) -> float:
        """Return the surprise of a number, from 0 to 10, and add the number to the history."""
        history = self._history
        count = len(history.values)
        rank = bisect_left(history.values, value)
        if count < MIN_HISTORY_SIZE:
            surprise = 0.0
        elif rank <= count - max(math.ceil(count * TAIL_FRACTION), MIN_TAIL_SIZE):
            # For a value below the tail, this gives the same result as `score`, without a second binary search.
            surprise = math.log10((count + 1) / (count - rank + 1))
        else:
            surprise = self.score(value)
        history.add(value, rank)
        return surprise

    def learn(self, value: float) -> None:
        """Add a number to the history."""
        self._history.add(value)

    def score(self, value: float) -> float:
        """Return the surprise of a number, from 0 to 10, without adding it to the history."""
        history = self._history.values
        count = len(history)
        if count < MIN_HISTORY_SIZE:
            return 0.0
        tail_start = count - max(math.ceil(count * TAIL_FRACTION), MIN_TAIL_SIZE)
        threshold = history[tail_start]
        if value <= threshold:
            return min(MAX_SURPRISE, math.log10((count + 1) / (count - bisect_left(history, value) + 1)))
        threshold_surprise = math.log10((count + 1) / (count - tail_start + 1))
        excesses = np.frombuffer(history[tail_start:]) - threshold
        tolerance = 1e-12 + 1e-9 * abs(threshold)
        return min(
            MAX_SURPRISE, threshold_surprise + pareto_surprise(excesses, value - threshold, tolerance, self._prior)
        )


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
