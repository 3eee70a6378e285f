"""Calibrates prediction intervals with the errors of past forecasts (split conformal prediction).

The intervals of an ARIMA model are too narrow on real series. They assume normally distributed errors, and they treat
the estimated coefficients and seasons as exact. A *backtest* measures how much wider they need to be: it makes
forecasts from past moments, the *origins*, and compares these forecasts with the actual values. A *score* is the
absolute error of such a forecast divided by its predicted standard deviation.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from statistics import NormalDist
from typing import Final

import numpy as np

from raftchaos.analytics.forecasts.arima import Arima, FitError, fit_arima
from raftchaos.analytics.forecasts.decomposition import extend_seasons, readings_needed, split
from raftchaos.analytics.forecasts.preparation import MIN_READINGS
from raftchaos.analytics.series import Floats

# With fewer scores, intervals are not widened, because the estimate would be unreliable.
MIN_SCORES: Final = 8
_ORIGINS: Final = 40  # the number of past moments from which a forecast is made
_TRAINING_SHARE: Final = 0.65
_MIN_DEVIATION_SHARE: Final = 0.5
"""The lower bound on the standard deviation by which an error is divided.

The bound is this fraction of the standard deviation predicted by the model that was fitted to the whole series. Without
it, constant training data would make every score infinite, and the intervals unbounded.
"""


def backtest(values: Floats, periods: Sequence[int], arima: Arima, horizon: int, start: int) -> Floats:
    """Return the scores, |error| / predicted standard deviation, of forecasts within the last third of a series.

    The seasons and the coefficients are estimated again from the readings before that third. Only the model order (p,
    d, q) is taken from the fit to the whole series.

    Args:
        values: The series, of shape (n,), with NaN for gaps. The values are logarithms if the model was fitted to
            logarithms. n must exceed `readings_needed(period)` for every period.
        periods: The lengths of the model's seasons, in steps.
        arima: The model that was fitted to the seasonally adjusted series.
        horizon: The number of steps to forecast from each origin.
        start: The index of the first value that `arima` describes.

    Returns:
        A flat array with up to 40 × horizon scores. It is empty if the series has no noise, or is too short.
    """
    count = len(values)
    positions = start + np.flatnonzero(np.isfinite(values[start:]))
    training_readings = int(_TRAINING_SHARE * len(positions))
    if arima.sigma == 0 or training_readings < MIN_READINGS:
        return np.zeros(0)
    training_count = max([int(positions[training_readings]), *map(readings_needed, periods)])
    adjusted = values
    if periods:
        training_components = split(values[:training_count], periods)
        adjusted_test_values = values[training_count:] - extend_seasons(
            training_components.seasonal, count - training_count
        )
        adjusted = np.concatenate([training_components.adjusted, adjusted_test_values])
    try:
        trained_model = fit_arima(adjusted[start:training_count], arima.order)
    except FitError:
        trained_model = arima

    origins = np.unique(np.linspace(training_count, count - 1, _ORIGINS).astype(int))
    actual = np.concatenate([adjusted, np.full(horizon, np.nan)])[origins[:, None] + np.arange(horizon)]
    predicted, trained_deviation = trained_model.predict_from(adjusted[start:], origins - start, horizon)
    _, full_deviation = arima.predict(adjusted[start:], horizon)
    scores = np.abs(actual - predicted) / np.maximum(trained_deviation, _MIN_DEVIATION_SHARE * full_deviation)
    return np.asarray(scores[np.isfinite(scores)])


def interval_multiplier(scores: Floats, level: float) -> float:
    """Return the half-width, in standard deviations, of an interval that covers the fraction `level` of readings.

    This is the larger of the normal distribution's quantile and the conformal quantile. The conformal quantile is the
    ⌈(n + 1) × level⌉-th smallest of the n scores (Lei et al. 2018).
    """
    normal_quantile = NormalDist().inv_cdf(0.5 + level / 2)
    if len(scores) < MIN_SCORES:
        return normal_quantile
    rank = min(math.ceil((len(scores) + 1) * level), len(scores))
    return max(normal_quantile, float(np.sort(scores)[rank - 1]))
