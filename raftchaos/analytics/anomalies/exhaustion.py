"""Predicts resource exhaustion by extrapolating a significant upward trend to the resource's limit.

Windows of the last 20, 120 and 720 minutes are each reduced to about 40 points by averaging blocks of adjacent values.
The slope of a window's trend is the Theil-Sen estimator, the median of the slopes between all pairs of points (H. Theil
1950; P. Sen, JASA 63, 1968). The trend is significant if Sen's 99.9% confidence interval for the slope lies above 0. A
*crossing* is the predicted moment at which the trend reaches the limit.

That test fails on a rise that bends, however steep it is, because the residuals around a line are then correlated. The
shortest window is therefore also tested as a random walk with drift: by a t-test of its increments, at the same level.

A trend is extrapolated by at most the length of its window. The latest values must also be a *new high*: they must
exceed every value that is older than the window, going back 24 hours. A level that was reached before without harm,
such as a heap's usual peak before garbage collection, is therefore not reported.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from statistics import median
from typing import Final, NamedTuple

import numpy as np

from raftchaos.analytics.anomalies.signal import Signal
from raftchaos.analytics.results.views import AnomalyType
from raftchaos.analytics.series import Floats, Series

MINUTE: Final = 60.0
WINDOW_MINUTES: Final = (20, 120, 720)
TARGET_POINTS: Final = 40
"""The approximate number of points (block means) to which a window is reduced."""
_MIN_POINTS: Final = 10
Z_CRITICAL: Final = 3.29
"""The quantile of the normal distribution for a two-sided 99.9% interval."""
EXHAUSTED_FRACTION: Final = 0.97
"""Above this fraction of its limit, a resource counts as exhausted without a forecast."""
CONFIRMATION_MINUTES: Final = 3
"""A crossing must be predicted in this many consecutive minutes before it is reported."""
DAY_MINUTES: Final = 1_440
_MAX_RHO: Final = 0.9
"""The cap on the lag-1 autocorrelation ρ. It keeps the result of `_variance_inflation` finite."""


@dataclass(frozen=True, slots=True)
class Crossing:
    """The time until a limit is reached, in seconds after the last value.

    `seconds` is the estimate. `earliest` and `latest` are the bounds of its confidence interval.
    """

    seconds: float
    earliest: float
    latest: float


class _Rise(NamedTuple):
    """A significant rise: its latest level, and its slope per point with the bounds of the confidence interval."""

    level: float
    slope: float
    low_slope: float
    high_slope: float


def trend_crossing(series: Series, limit: float) -> Crossing | None:
    """Return when the trend of a series reaches `limit`.

    Return None if the trend does not rise significantly, or if reaching the limit would take longer than the series'
    own duration.
    """
    values = _block_means(series.values[~np.isnan(series.values)])
    if len(values) < _MIN_POINTS:
        return None
    rise = _linear_rise(values)
    if rise is None and len(series) <= WINDOW_MINUTES[0]:
        rise = _drifting_rise(values)
    if rise is None:
        return None
    headroom = max(0.0, limit - rise.level)
    if headroom > rise.slope * len(values):
        return None
    step = len(series) * series.step / len(values)
    return Crossing(*(step * headroom / slope for slope in (rise.slope, rise.high_slope, rise.low_slope)))


def _linear_rise(values: Floats) -> _Rise | None:
    """Return the Theil-Sen line if it rises significantly."""
    count = len(values)
    first, second = np.triu_indices(count, 1)
    slopes = np.sort((values[second] - values[first]) / (second - first))
    slope = float(np.median(slopes))
    # Sen's interval is derived from the variance of Kendall's S, the statistic of the Mann-Kendall trend test. For n
    # independent values, that variance is n (n - 1) (2n + 5) / 18.
    interval_width_in_ranks = Z_CRITICAL * math.sqrt(
        count * (count - 1) * (2 * count + 5) / 18 * _variance_inflation(values, slope)
    )
    lower_rank = int((len(slopes) - interval_width_in_ranks) / 2)
    if lower_rank < 1 or slopes[lower_rank] <= 0:
        return None
    level = float(np.median(values - slope * np.arange(count))) + slope * (count - 1)
    return _Rise(level, slope, float(slopes[lower_rank]), float(slopes[-1 - lower_rank]))


def _drifting_rise(values: Floats) -> _Rise | None:
    """Return the rise if the mean increment is significantly positive. A single jump, however large, is not enough."""
    from scipy.special import ndtr, stdtrit

    increments = np.diff(values)
    mean = float(increments.mean())
    standard_error = float(increments.std(ddof=1)) / math.sqrt(len(increments))
    margin = float(stdtrit(len(increments) - 1, ndtr(Z_CRITICAL))) * standard_error
    if mean <= margin:
        return None
    # The mean understates a rise that began within the window, or that accelerates.
    slope = max(mean, float(np.median(increments[len(increments) // 2 :])))
    return _Rise(float(values[-1]), slope, mean - margin, slope + margin)


def _block_means(values: Floats) -> Floats:
    """Reduce values to about `TARGET_POINTS` means of equal blocks. Leftover values at the start are dropped."""
    block_size = max(1, len(values) // TARGET_POINTS)
    used_count = len(values) // block_size * block_size
    return values[len(values) - used_count :].reshape(-1, block_size).mean(axis=1) if used_count else values


def _variance_inflation(values: Floats, slope: float) -> float:
    """Return (1 + ρ) / (1 - ρ), the factor by which lag-1 autocorrelation ρ inflates the variance of Kendall's S."""
    residuals = values - slope * np.arange(len(values))
    residuals = residuals - residuals.mean()
    sum_of_squares = float(residuals @ residuals)
    if sum_of_squares <= 1e-12 * float(values @ values):
        return 1.0
    # Correct the bias of the sample autocorrelation.
    rho = (len(values) * float(residuals[1:] @ residuals[:-1]) / sum_of_squares + 2) / (len(values) - 4)
    rho = min(max(rho, 0.0), _MAX_RHO)
    return (1 + rho) / (1 - rho)


class ExhaustionDetector:
    """Monitors the usage of a resource against its limit, in steps of `step` seconds. It needs 20 steps of history."""

    def __init__(
        self, metric: str, limit: float = 100.0, *, step: float = MINUTE, exhausted_fraction: float = EXHAUSTED_FRACTION
    ) -> None:
        self.metric = metric
        self._limit = limit
        self._step = step
        self._exhausted_level = exhausted_fraction * limit
        self._window_steps = sorted(
            {max(WINDOW_MINUTES[0], round(minutes * MINUTE / step)) for minutes in WINDOW_MINUTES}
        )
        self._history_steps = max(round(DAY_MINUTES * MINUTE / step), self._window_steps[-1])
        self._buffer = np.zeros(2 * self._history_steps)
        self._count = 0  # The number of values in the buffer.
        self._consecutive_crossings = 0

    def set_history(self, usages: Floats) -> None:
        """Replace the history by these finite values, oldest first, without testing them."""
        recent = usages[-self._history_steps :]
        self._count = len(recent)
        self._buffer[: self._count] = recent

    def update(self, time: float, usage: float) -> Signal | None:
        """Process the step that begins at `time`. `usage` is its mean, in the unit of the limit. NaN is ignored."""
        if not math.isfinite(usage):
            return None
        self._remember(usage)
        if usage >= self._exhausted_level and self._count >= WINDOW_MINUTES[0]:
            return self._signal(time, usage, Crossing(0.0, 0.0, 0.0), 0)
        prediction = self._find_crossing()
        self._consecutive_crossings = self._consecutive_crossings + 1 if prediction is not None else 0
        if prediction is None or self._consecutive_crossings < CONFIRMATION_MINUTES:
            return None
        return self._signal(time, usage, *prediction)

    def _remember(self, usage: float) -> None:
        if self._count == len(self._buffer):
            self.set_history(self._buffer)
        self._buffer[self._count] = usage
        self._count += 1

    def _find_crossing(self) -> tuple[Crossing, int] | None:
        """Return the predicted crossing from the shortest window that has one, and that window's length in minutes."""
        values = self._buffer[max(0, self._count - self._history_steps) : self._count]
        for steps in self._window_steps:
            if len(values) < steps:
                break
            window = values[-steps:]
            earlier_values = values[:-steps]
            end_level = median(window[-5:].tolist())
            start_level = median(window[:5].tolist())
            rise = max(0.0, end_level - start_level)
            # The fit is expensive. Skip it if a further rise of twice this size would not reach the limit, or if the
            # latest values are not a new high.
            is_far_from_limit = end_level + 2 * rise < self._limit
            if is_far_from_limit or end_level <= float(earlier_values.max(initial=-math.inf)):
                continue
            crossing = trend_crossing(Series.regular(0.0, self._step, window), self._limit)
            if crossing is not None:
                return crossing, math.ceil(steps * self._step / MINUTE)
        return None

    def _signal(self, time: float, usage: float, crossing: Crossing, window_minutes: int) -> Signal:
        """Build the signal. `window_minutes` is 0 if the resource is already exhausted and no trend was fitted."""
        evidence: dict[str, float | str] = {
            "used": round(usage, 4),
            "limit": self._limit,
            "secondsLeft": round(crossing.seconds, 1),
            "secondsLeftAtLeast": round(crossing.earliest, 1),
            "secondsLeftAtMost": round(min(crossing.latest, 1e9), 1),
            "minutes": window_minutes,
        }
        horizon = max(window_minutes, 1) * MINUTE
        severity = 0.5 + 0.5 * max(0.0, 1 - crossing.seconds / horizon) if window_minutes else 1.0
        return Signal(
            type=AnomalyType.RESOURCE_EXHAUSTION,
            metric=self.metric,
            time=time + self._step,
            severity=severity,
            evidence=evidence,
        )
