"""Forecasts a series as far as its history supports.

Only `fit_long_range` needs statsmodels. Its `LongRangeForecast` is small enough to keep for hundreds of series.
"""

import itertools
from dataclasses import dataclass
from typing import Final

import numpy as np

from raftchaos.analytics.forecasts.aggregated import AggregatedModel
from raftchaos.analytics.forecasts.blocks import DAY, steps_in
from raftchaos.analytics.forecasts.cleanups import Cleanup
from raftchaos.analytics.forecasts.decomposition import DecomposedSeries, decompose, with_cleanups
from raftchaos.analytics.forecasts.model import ForecastModel, fit_model
from raftchaos.analytics.forecasts.path import ForecastPath, Seasons
from raftchaos.analytics.forecasts.preparation import PreparedSeries, trim_gaps
from raftchaos.analytics.series import Floats, Series

MAX_SECONDS_AHEAD: Final = 30 * DAY
MIN_LONG_HISTORY: Final = 3 * DAY
"""In a shorter history, the flank of a daily season may pass for a trend."""
_HORIZON_PER_HISTORY: Final = 2.2  # two weeks, which Prometheus keeps by default, give the longest forecast
_MAX_CALIBRATED_STEPS: Final = 360  # bounds the cost of a backtest
_BUCKETS: Final = 300  # each ends about 3 % further ahead than the one before, which bounds the error of a time


@dataclass(frozen=True, eq=False, kw_only=True)
class LongRangeForecast:
    """The forecast of a series without further clean-ups."""

    path: ForecastPath
    """Each of the first steps, and of later ones the peaks and troughs. It is not clipped to what the metric can be.

    Hourly means would miss the peak before a nightly job, at which such a disk first fills.
    """
    drift_per_second: float
    """The slope of the forecast without its seasons, or 0 if the model has none."""
    cleanups: tuple[Cleanup, ...]
    seasons: Seasons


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
    decomposed = decomposition_of(model, series)
    prediction = model.predict(steps_in(_supported_seconds(_modeled_part(model, series)), series.step))
    low80, high80 = prediction.interval(0.8)
    low95, high95 = prediction.interval(0.95)
    extremes = _peaks_and_troughs(prediction.median)
    quantiles = np.array([low95, low80, prediction.median, high80, high95])
    seasons = Seasons.of(decomposed)
    forecast = LongRangeForecast(
        path=ForecastPath(prediction.times[extremes], quantiles[:, extremes], seasons),
        drift_per_second=model.drift_per_second,
        cleanups=model.cleanups,
        seasons=seasons,
    )
    return LongRangeFit(forecast=forecast, model=model, decomposed=decomposed)


def decomposition_of(model: ForecastModel, series: Series) -> DecomposedSeries:
    """Return the decomposition of the series to which a model was fitted."""
    recorded = _modeled_part(model, series)
    if not isinstance(model, AggregatedModel):
        return decompose(recorded)
    raw = PreparedSeries(recorded, model.periods, model.history.outliers[: len(recorded)])
    return with_cleanups(raw, model.components, model.cleanups)


def _modeled_part(model: ForecastModel, series: Series) -> Series:
    return trim_gaps(series.between(model.history.series.times[0], series.end))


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
