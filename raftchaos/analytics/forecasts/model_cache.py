"""Reuses a fitted model as new readings arrive, since applying a model is far cheaper than fitting one.

A *score* is the error of an earlier forecast divided by its predicted standard deviation. The first scores come from
the *backtest*, which evaluates a newly fitted model on past data. *Live* scores are added as new readings arrive. A
model has *drifted* if its recent live scores are significantly larger than those of its backtest.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from raftchaos.analytics.forecasts.backtest import MIN_SCORES
from raftchaos.analytics.forecasts.imputation import fill_gaps
from raftchaos.analytics.forecasts.model import ForecastModel, Prediction, fit_model
from raftchaos.analytics.series import Floats, Series

_MAX_SCORES: Final = 1_000  # live scores kept; a backtest yields about as many, so both have equal weight
_MAX_PENDING: Final = 64  # the maximum number of forecasts waiting to be scored; this bounds the memory use
_DRIFT_WINDOW: Final = 20  # the number of recent forecasts in the drift test
_DRIFT_ALPHA: Final = 1e-4  # the drift test's significance level; strict, since the test runs at every update
_REFIT_GROWTH: Final = 1.5  # a series that has grown by this factor may support a better model
_REFIT_STEPS: Final = 1_440  # refit after this many new steps (a day of minutes), to update the seasons
_ALIGNMENT_TOLERANCE: Final = 1e-3  # in steps; allows for the rounding error of timestamps


@dataclass(frozen=True, eq=False)
class _PendingForecast:
    """The part of a forecast that has not been compared with readings yet; see `Prediction`."""

    times: Floats
    location: Floats
    deviation: Floats


class CachedModel:
    """The model of one metric for one horizon (the number of steps to forecast).

    Pass the metric's recent readings, the *window*, to `update`. This object also keeps older readings that are no
    longer in the window. It can therefore detect a daily season, which takes more than two days of data, although the
    metric store keeps per-minute data for only two days.

    The model is fitted again when the series has grown substantially or the model has drifted. Between fits, the errors
    of the model's forecasts calibrate its prediction intervals.
    """

    def __init__(self, horizon: int, periods: Sequence[int] | None = None) -> None:
        """Create an empty cache. The arguments are those of `fit_model`."""
        self.horizon = horizon
        self.model: ForecastModel | None = None
        """The current model; None before the first update."""
        self.fit_count = 0
        self._periods = periods
        self._fitted_length = 0
        self._pending: deque[_PendingForecast] = deque(maxlen=_MAX_PENDING)
        self._latest_forecast_start = -math.inf
        self._scores: deque[float] = deque(maxlen=_MAX_SCORES)
        self._drift_scores: deque[float] = deque(maxlen=_DRIFT_WINDOW)

    def update(self, window: Series) -> Prediction:
        """Forecast the steps after the last reading of `window`.

        Raises:
            UsageError: See `fit_model`.
        """
        series = window
        if self.model is not None:
            self._score_pending(window, log_scale=self.model.log_scale)
            series = _prepend_history(self.model.history.series, window)
        if self.model is not None and self._can_reuse(self.model, series):
            self.model = self.model.extended(fill_gaps(series))
        else:
            self.model = self._refit(series)
        prediction = self.model.predict(self.horizon)
        if prediction.times[0] > self._latest_forecast_start:  # a forecast that is requested twice is scored once
            self._pending.append(_PendingForecast(prediction.times, prediction.location, prediction.deviation))
            self._latest_forecast_start = float(prediction.times[0])
        return replace(prediction, scores=np.concatenate([prediction.scores, self._scores]))

    def _refit(self, series: Series) -> ForecastModel:
        model = fit_model(series, self.horizon, self._periods)
        self.fit_count += 1
        self._fitted_length = len(model.history.series)
        self._pending.clear()
        self._latest_forecast_start = -math.inf
        self._scores.clear()
        self._drift_scores.clear()
        return model

    def _can_reuse(self, model: ForecastModel, series: Series) -> bool:
        reading_indices = np.flatnonzero(np.isfinite(series.values))
        history = model.history.series
        if not len(reading_indices) or series.step != history.step:
            return False
        if abs(series.times[reading_indices[0]] - history.times[0]) > _ALIGNMENT_TOLERANCE * history.step:
            return False
        length = reading_indices[-1] - reading_indices[0] + 1
        max_length = min(_REFIT_GROWTH * self._fitted_length, self._fitted_length + _REFIT_STEPS)
        if not self._fitted_length <= length <= max_length:
            return False
        if model.log_scale and series.values[reading_indices].min() <= 0:
            return False
        if model.arima.sigma == 0:  # a noise-free model cannot predict deviations, and is cheap to refit
            return False
        return not self._has_drifted(model)

    def _score_pending(self, series: Series, *, log_scale: bool) -> None:
        """Compare earlier forecasts with the readings that have arrived since."""
        if not len(series):
            return
        values = np.log(np.where(series.values > 0, series.values, np.nan)) if log_scale else series.values
        forecasts = list(self._pending)
        self._pending.clear()
        for forecast in forecasts:
            positions = np.round((forecast.times - series.times[0]) / series.step).astype(int)
            is_future = positions >= len(series)
            is_due = (positions >= 0) & ~is_future & (forecast.deviation > 0)
            scores = np.abs(values[positions[is_due]] - forecast.location[is_due]) / forecast.deviation[is_due]
            scores = scores[np.isfinite(scores)]
            self._scores.extend(scores)
            # The drift test gets only the first of these scores, because the errors of one forecast are correlated.
            self._drift_scores.extend(scores[:1])
            if is_future.any():
                self._pending.append(
                    _PendingForecast(
                        forecast.times[is_future], forecast.location[is_future], forecast.deviation[is_future]
                    )
                )

    def _has_drifted(self, model: ForecastModel) -> bool:
        """Test whether recent errors are larger than those of the backtest, by a χ² test of their sum of squares."""
        from scipy.stats import chi2

        if len(self._drift_scores) < MIN_SCORES:
            return False
        expected_square = max(1.0, float(np.mean(model.scores**2))) if len(model.scores) else 1.0
        statistic = float(np.sum(np.square(self._drift_scores))) / expected_square
        return float(chi2.sf(statistic, len(self._drift_scores))) < _DRIFT_ALPHA


def _prepend_history(history: Series, window: Series) -> Series:
    """Return `window` with the older readings of `history` prepended.

    Return `window` unchanged if it does not continue `history` on the same time grid.
    """
    reading_indices = np.flatnonzero(np.isfinite(window.values))
    if not len(reading_indices) or window.step != history.step:
        return window
    offset = float(window.times[reading_indices[0]] - history.times[0]) / history.step
    if not 0 < offset <= len(history) or abs(offset - round(offset)) > _ALIGNMENT_TOLERANCE:
        return window
    values = np.concatenate([history.values[: round(offset)], window.values[reading_indices[0] :]])
    return Series.regular(float(history.times[0]), history.step, values)
