"""Forecasts a series as far as its history supports, and finds the time at which a load will cross a limit.

Only `fit_long_range` needs statsmodels. Its `LongRangeForecast` is small enough to keep for hundreds of series.
"""

from __future__ import annotations

import itertools
from dataclasses import dataclass
from statistics import NormalDist
from typing import Final, NamedTuple

import numpy as np

from raftchaos.analytics.forecasts.aggregated import AggregatedModel
from raftchaos.analytics.forecasts.blocks import DAY, blocks, row_medians, steps_in
from raftchaos.analytics.forecasts.cleanups import Cleanup
from raftchaos.analytics.forecasts.decomposition import DecomposedSeries, decompose, with_cleanups
from raftchaos.analytics.forecasts.model import ForecastModel, fit_model
from raftchaos.analytics.forecasts.preparation import PreparedSeries, trim_gaps
from raftchaos.analytics.results.views import Limit
from raftchaos.analytics.series import Floats, Series

MAX_SECONDS_AHEAD: Final = 30 * DAY
MIN_LONG_HISTORY: Final = 3 * DAY
"""In a shorter history, the flank of a daily season may pass for a trend."""
_HORIZON_PER_HISTORY: Final = 2.2  # two weeks, which Prometheus keeps by default, give the longest forecast
_MAX_CALIBRATED_STEPS: Final = 360  # bounds the cost of a backtest
_INTERVAL_LEVEL: Final = 0.95
_WIDTH_80_PER_95: Final = NormalDist().inv_cdf(0.9) / NormalDist().inv_cdf(0.975)  # by a normal approximation
_BUCKETS: Final = 300  # each ends about 3 % further ahead than the one before, which bounds the error of a time


class ForecastRange(NamedTuple):
    """A predicted value with its 95 % prediction interval."""

    value: float
    low: float
    high: float


class TimeToLimit(NamedTuple):
    """The seconds until a forecast, and each bound of its 80 % interval, first reach a limit."""

    expected: float
    earliest: float
    latest: float | None
    """None if that is after the end of the forecast."""


@dataclass(frozen=True, eq=False, kw_only=True)
class LongRangeForecast:
    """The forecast of a series without further clean-ups. Times are in seconds since the epoch.

    `times`, `median`, `low` and `high` have the same shape. They hold each of the first steps, and of later ones only
    the peaks and troughs. The values are not clipped to what the metric can be.
    """

    model: str
    """The name of the model."""
    times: Floats
    median: Floats
    low: Floats
    high: Floats
    drift_per_second: float
    """The slope of the forecast without its seasons, or 0 if the model has none."""
    cleanups: tuple[Cleanup, ...]
    step: float
    cycles: tuple[Floats, ...]
    """One cycle of each season, in steps of `step` seconds from `cycles_start`."""
    cycles_start: float

    @property
    def start(self) -> float:
        """The time of the first predicted step."""
        return float(self.times[0])

    @property
    def end(self) -> float:
        """The time of the last predicted step."""
        return float(self.times[-1])

    def at(self, time: float) -> ForecastRange:
        """Return the forecast for a time. Before `start` and after `end`, it is that of the nearest step."""
        return ForecastRange(*(float(np.interp(time, self.times, path)) for path in (self.median, self.low, self.high)))

    def seasonal_at(self, times: Floats) -> Floats:
        """Return the sum of the seasons at past or future `times`."""
        positions = np.round((times - self.cycles_start) / self.step).astype(int)
        return sum((cycle[positions % len(cycle)] for cycle in self.cycles), np.zeros(len(times)))

    def time_to_limit(self, limit: Limit, now: float) -> TimeToLimit | None:
        """Return how long after `now` a limit will be reached, or None if that is not expected before `end`."""
        low, high = (self.median + _WIDTH_80_PER_95 * (bound - self.median) for bound in (self.low, self.high))
        nearer, farther = (high, low) if limit.side == "upper" else (low, high)
        expected = self._seconds_until(self.median, limit, now)
        earliest = self._seconds_until(nearer, limit, now)
        if expected is None or earliest is None:
            return None
        return TimeToLimit(expected, earliest, self._seconds_until(farther, limit, now))

    def _seconds_until(self, path: Floats, limit: Limit, now: float) -> float | None:
        if now > self.end:
            return None
        times = np.append(now, self.times[self.times > now])
        values = np.interp(times, self.times, path)
        excess = values - limit.value if limit.side == "upper" else limit.value - values
        if excess.max() <= 0:
            return None
        first = int(np.argmax(excess > 0))
        crossing = slice(max(0, first - 1), first + 1)
        return float(np.interp(0.0, excess[crossing], times[crossing])) - now


@dataclass(frozen=True, eq=False, kw_only=True)
class LongRangeFit:
    """All results of one fit. `model` and `decomposed` are several times as large as the series."""

    forecast: LongRangeForecast
    model: ForecastModel
    decomposed: DecomposedSeries


def fit_long_range(series: Series) -> LongRangeFit:
    """Decompose a series, and forecast it for up to 30 days.

    Raises:
        UsageError: See `fit_model`.
    """
    # The intervals of `StlArimaModel` are calibrated for this horizon; those of `AggregatedModel` always for a day.
    model = fit_model(series, int(np.clip(len(series), 1, _MAX_CALIBRATED_STEPS)))
    recorded = trim_gaps(series.between(model.history.series.times[0], series.end))
    if isinstance(model, AggregatedModel):
        raw = PreparedSeries(recorded, model.periods, model.history.outliers[: len(recorded)])
        decomposed = with_cleanups(raw, model.components, model.cleanups)
    else:
        decomposed = decompose(recorded)
    prediction = model.predict(steps_in(_supported_seconds(recorded), series.step))
    low, high = prediction.interval(_INTERVAL_LEVEL)
    extreme_indices = _peaks_and_troughs(prediction.median)
    seasonal = decomposed.components.seasonal
    forecast = LongRangeForecast(
        model=model.name,
        times=prediction.times[extreme_indices],
        median=prediction.median[extreme_indices],
        low=low[extreme_indices],
        high=high[extreme_indices],
        drift_per_second=model.drift_per_second,
        cleanups=model.cleanups,
        step=series.step,
        cycles=tuple(row_medians(blocks(season, period).T) for period, season in seasonal.items()),
        cycles_start=decomposed.prepared.series.end,
    )
    return LongRangeFit(forecast=forecast, model=model, decomposed=decomposed)


def _supported_seconds(history: Series) -> float:
    seconds = len(history) * history.step
    if seconds < MIN_LONG_HISTORY:
        return seconds
    return min(MAX_SECONDS_AHEAD, _HORIZON_PER_HISTORY * seconds)


def _peaks_and_troughs(values: Floats) -> list[int]:
    """Return the indices of both ends, and of the extremes in buckets of growing length (min-max downsampling)."""
    edges = np.unique(np.geomspace(1, len(values), _BUCKETS).round().astype(int)).tolist()
    indices = {0, len(values) - 1}
    for begin, end in itertools.pairwise(edges):
        indices.add(begin + int(values[begin:end].argmin()))
        indices.add(begin + int(values[begin:end].argmax()))
    return sorted(indices)
