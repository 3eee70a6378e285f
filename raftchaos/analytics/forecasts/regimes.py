"""Finds the latest structural break of a series, after which a forecast should disregard the earlier readings.

An ARIMA model assumes that a series always behaves alike. Fitted to an hour of calm and five minutes of steep rise, it
predicts that the rise stops. A *regime* is a stretch of the series without such a break.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from raftchaos.analytics.forecasts.outliers import SUSTAINED_READINGS, level_shifts
from raftchaos.analytics.forecasts.seasonality import detrended
from raftchaos.analytics.series import Floats
from raftchaos.analytics.trends.autocorrelation import estimate_autocorrelation, whiten
from raftchaos.analytics.trends.changepoints import best_split

MAX_READINGS: Final = 1_000
"""A regime has at most this many readings. More would slow down a fit without improving the estimates."""
_BREAK_PENALTY: Final = 4.0  # in units of log n: a level, a slope, and a position that counts twice
_MAX_RHO: Final = 0.6  # a series that wanders more than this around its lines has apparent breaks everywhere
_MAX_SHIFTS: Final = 3  # more jumps are normal for the series, and its intervals should allow for the next one
_MIN_REMAINING_READINGS: Final = 40  # the search ends here, since two lines fit a short part of any smooth curve
_ROUNDING_ERROR: Final = 1e-9  # relative to the largest reading


def regime_start(values: Floats) -> int:
    """Return the index at which the latest regime begins, found by binary segmentation (Scott & Knott 1974).

    `values` has the shape (n,), no seasons, and NaN for gaps and outliers. A break is a rare level shift, or
    improves the Bayesian information criterion of a line with AR(1) errors. At least `SUSTAINED_READINGS` readings
    follow it.
    """
    positions = np.flatnonzero(np.isfinite(values))[-MAX_READINGS:]
    jumps = np.flatnonzero(np.diff(level_shifts(values)[positions[: 1 - SUSTAINED_READINGS]])) + 1
    if 0 < len(jumps) <= _MAX_SHIFTS:
        positions = positions[jumps[-1] :]
    penalty = _BREAK_PENALTY * np.log(len(positions))
    noise_floor = max((_ROUNDING_ERROR * np.nanmax(np.abs(values))) ** 2, np.finfo(float).tiny)
    start = int(positions[0])
    min_length = np.clip(len(positions), 3 * SUSTAINED_READINGS, _MIN_REMAINING_READINGS)
    while len(positions) >= min_length:
        index = best_split(positions.astype(np.float64), values[positions], SUSTAINED_READINGS)
        whole = values[positions[0] :]
        parts = np.split(whole, [positions[index] - positions[0]])
        residuals = np.concatenate([detrended(part) for part in parts])
        variance_ratio = (_innovation_variance(detrended(whole)) + noise_floor) / (
            _innovation_variance(residuals) + noise_floor
        )
        is_significant = len(positions) * np.log(variance_ratio) > penalty
        is_exact = np.nanvar(residuals) <= noise_floor
        if is_significant and (is_exact or estimate_autocorrelation(residuals).rho < _MAX_RHO):
            start = int(positions[index])
        # The search goes on in any case, because several breaks can mask each other.
        positions = positions[index:]
    return start


def _innovation_variance(residuals: Floats) -> float:
    positions = np.flatnonzero(np.isfinite(residuals))
    rho = max(0.0, estimate_autocorrelation(residuals).rho)
    return float(np.mean(whiten(residuals[positions], positions.astype(np.float64), rho) ** 2))
