"""Detects a steady rise or fall that began recently, and extrapolates it.

A model of the whole history gives such a change almost no weight, because the metric was flat for most of the time.
This module fits a segmented regression to the latest readings: constant until an unknown onset, and linear from there
(Hudson 1966). It is discarded if a sudden shift to a new level, which predicts no further change, fits clearly better.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.analyses import seasonal_at
from raftchaos.analytics.series import MAD_TO_SIGMA, Floats, Mask, Series
from raftchaos.analytics.trends.autocorrelation import estimate_autocorrelation
from raftchaos.model.api.analytics import Decomposition, ForecastPoint

_WINDOW_READINGS: Final = 90
_MIN_TREND_READINGS: Final = 6
_MIN_T_STATISTIC: Final = 3.5  # This is strict because the best of many onsets is chosen.
_LEVEL_SHIFT_MARGIN: Final = 10.0  # In BIC; a difference this large is very strong evidence (Kass & Raftery 1995).
_MAX_RHO: Final = 0.95
_OUTLIER_WINDOW_READINGS: Final = 5
_OUTLIER_SIGMAS: Final = 6.0


def extrapolate_recent_trend(
    series: Series, decomposition: Decomposition, points: Sequence[ForecastPoint], bounds: tuple[float, float]
) -> tuple[ForecastPoint, ...] | None:
    """Return a forecast that continues the recent trend, or None if there is none.

    Args:
        series: The history of a metric.
        decomposition: Its decomposition, whose seasons are removed before the fit and added to the forecast.
        points: Another forecast, which gives the times.
        bounds: The lowest and the highest value that the metric can have.
    """
    from statsmodels.regression.linear_model import OLS

    times = series.times[np.isfinite(series.values)][-_WINDOW_READINGS:]
    values = series.readings[-_WINDOW_READINGS:] - seasonal_at(decomposition, times)
    is_kept = ~_outliers(values)
    times = times[is_kept]
    values = values[is_kept]
    if len(values) < 2 * _MIN_TREND_READINGS or np.ptp(values) == 0:
        return None

    def explained_share(regressor: Floats) -> float:
        return float(np.corrcoef(regressor, values)[0, 1] ** 2)

    onset = max(times[:-_MIN_TREND_READINGS], key=lambda time: explained_share(np.maximum(0, times - time)))

    def design_matrix(at: Floats) -> Floats:
        return np.column_stack([np.ones(len(at)), np.maximum(0, at - onset)])

    fit = OLS(values, design_matrix(times)).fit()
    best_level_shift = max(explained_share((times >= time).astype(np.float64)) for time in times[1:])
    fits_level_shift_better = 1 - fit.rsquared > (1 - best_level_shift) * np.exp(_LEVEL_SHIFT_MARGIN / len(values))
    # An undetected season leaves correlated residuals, which carry less information than the fit assumes.
    rho = np.clip(estimate_autocorrelation(fit.resid).rho, 0.0, _MAX_RHO)
    standard_error = fit.bse[1] * np.sqrt((1 + rho) / (1 - rho))
    if abs(fit.params[1]) < _MIN_T_STATISTIC * standard_error or fits_level_shift_better:
        return None

    future = np.array([point.at for point in points])
    prediction = fit.get_prediction(design_matrix(future))
    columns = np.column_stack(
        [prediction.predicted_mean, prediction.conf_int(obs=True, alpha=0.2), prediction.conf_int(obs=True, alpha=0.05)]
    )
    rows = np.clip(columns + seasonal_at(decomposition, future)[:, np.newaxis], *bounds).tolist()
    return tuple(
        replace(point, value=value, low80=low80, high80=high80, low95=low95, high95=high95)
        for point, (value, low80, high80, low95, high95) in zip(points, rows, strict=True)
    )


def _outliers(values: Floats) -> Mask:
    """Return a mask of the values that are far from their neighbors' median (a Hampel filter)."""
    from scipy.ndimage import median_filter

    deviations = np.abs(values - median_filter(values, _OUTLIER_WINDOW_READINGS, mode="mirror"))
    # A low error ratio is mostly 0, so the deviations of 0 say nothing about its noise.
    scale = MAD_TO_SIGMA * np.median(deviations[deviations > 0]) if deviations.any() else 0.0
    return np.asarray(deviations > _OUTLIER_SIGMAS * scale)
