"""Calibrates prediction intervals with the errors of past forecasts (split conformal prediction).

The intervals of an ARIMA model assume normal errors and ignore that its coefficients and the seasons are estimates, so
on real series they are too narrow. A backtest measures by how much.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from statistics import NormalDist
from typing import Final

import numpy as np

from raftchaos.analytics.forecasts.arima import MAX_READINGS, Arima, FitError, fit_arima
from raftchaos.analytics.forecasts.decomposition import extend_seasons, readings_needed, split
from raftchaos.analytics.series import Floats

MIN_SCORES: Final = 8  # fewer errors say too little to widen an interval
_ORIGINS: Final = 40  # the number of past moments from which a forecast is made
_TRAINING_SHARE: Final = 0.65
_MIN_DEVIATION_SHARE: Final = 0.5
"""The lower bound on a predicted standard deviation, as a fraction of the full model's.

Without it, a constant training part would make every score infinite, and the intervals unbounded.
"""


def backtest(values: Floats, periods: Sequence[int], arima: Arima, horizon: int) -> Floats:
    """Return the scores, |error| / predicted standard deviation, of forecasts within the last third of a series.

    The seasons and the coefficients are estimated again from the readings before that third; only the model order (p,
    d, q) was chosen with the whole series.

    Args:
        values: Shape (n,), without gaps, on the scale of the model. n must exceed `readings_needed` for every period.
        periods: The periods of the model, in steps.
        arima: The model that was fitted to the whole seasonally adjusted series.
        horizon: The number of steps to forecast from each origin.

    Returns:
        A flat array with up to 40 × horizon scores. It is empty if the series has no noise.
    """
    if arima.sigma == 0:
        return np.zeros(0)
    count = len(values)
    training_count = max([int(_TRAINING_SHARE * count), count - MAX_READINGS, *map(readings_needed, periods)])
    adjusted = values
    if periods:
        training = split(values[:training_count], periods)
        later = values[training_count:] - extend_seasons(training.seasonal, count - training_count)
        adjusted = np.concatenate([training.adjusted, later])
    try:
        trained = fit_arima(adjusted[:training_count], arima.order)
    except FitError:
        trained = arima

    origins = np.unique(np.linspace(training_count, count - 1, _ORIGINS).astype(int))
    actual = np.concatenate([adjusted, np.full(horizon, np.nan)])[origins[:, None] + np.arange(horizon)]
    errors = np.abs(actual - trained.predict_from(adjusted, origins, horizon))
    _, trained_deviation = trained.predict(adjusted, horizon)
    _, full_deviation = arima.predict(adjusted, horizon)
    scores = errors / np.maximum(trained_deviation, _MIN_DEVIATION_SHARE * full_deviation)
    return np.asarray(scores[np.isfinite(scores)])


def interval_multiplier(scores: Floats, level: float) -> float:
    """Return how many standard deviations an interval must reach to each side to cover `level` (0 to 1) of readings.

    This is the quantile of the normal distribution or, if it is larger, the conformal quantile of the scores: the
    ⌈(n + 1) × level⌉-th smallest of n (Lei et al. 2018).
    """
    normal = NormalDist().inv_cdf(0.5 + level / 2)
    if len(scores) < MIN_SCORES:
        return normal
    rank = min(math.ceil((len(scores) + 1) * level), len(scores))
    return max(normal, float(np.sort(scores)[rank - 1]))
