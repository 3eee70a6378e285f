"""Finds the latest structural break of a series, after which a forecast should disregard the earlier readings.

An ARIMA model assumes that a series always behaves alike. Fitted to an hour of calm and five minutes of steep rise, it
predicts that the rise stops. A *regime* is a stretch of the series without such a break.
"""

import itertools
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from raftchaos.analytics.forecasts.outliers import SUSTAINED_READINGS, level_shifts
from raftchaos.analytics.forecasts.seasonality import detrended
from raftchaos.analytics.regression.autocorrelation import estimate_autocorrelation, whiten
from raftchaos.analytics.series import Floats, Mask

MAX_READINGS: Final = 1_000
"""A regime has at most this many readings. More would slow down a fit without improving the estimates."""
_MIN_DEVIANCE: Final = 20.0  # the likelihood ratio statistic of a break; high, because its position is chosen to fit
_MIN_DEPARTURE: Final = 4.0  # in standard deviations; ARIMA follows a smaller change well enough
_LINE_PARAMETERS: Final = 5  # two levels, two slopes and the position of the break
_MAX_RHO: Final = 0.6  # a series that wanders more than this around its lines has apparent breaks everywhere
_SHIFT_DEVIATIONS: Final = 8.0  # a series could also have wandered as far as a smaller jump takes it
_MAX_SHIFTS: Final = 3  # more jumps are normal for the series, and its intervals should allow for the next one
_MIN_REMAINING_READINGS: Final = 40  # the search ends here, since two lines fit a short part of any smooth curve
_LEVEL_READINGS: Final = 10  # on each side of an excursion; their means are the levels that are compared
_MIN_LEVEL_CHANGE: Final = 2.0  # in standard deviations of those readings, which is 3.4 standard errors or more
_ROUNDING_ERROR: Final = 1e-9  # relative to the largest reading


def regime_start(values: Floats, excursions: Mask) -> int:
    """Return the index at which the latest regime begins, found by binary segmentation (Scott & Knott 1974).

    `values` has the shape (n,), no seasons, and NaN for gaps and outliers. A break is a rare level shift, a
    significant change of a line with AR(1) errors, or the end of one of the `excursions` at another level than it began
    at. At least `SUSTAINED_READINGS` readings follow it.
    """
    positions = np.flatnonzero(np.isfinite(values))[-MAX_READINGS:]
    positions = positions[_return_to_another_level(values, positions, excursions) :]
    positions = positions[_last_shift(values, positions) :]
    start = int(positions[0])
    min_length = np.clip(len(positions), 3 * SUSTAINED_READINGS, _MIN_REMAINING_READINGS)
    while len(positions) >= min_length:
        index = _best_split(positions.astype(np.float64), values[positions], SUSTAINED_READINGS)
        if _is_break(values[positions[0] : positions[-1] + 1], int(positions[index] - positions[0])):
            start = int(positions[index])
        # The search continues in any case, because several breaks can mask each other.
        positions = positions[index:]
    return start


def _is_break(values: Floats, index: int) -> bool:
    """Test whether the values from `index` on follow another line, which ends far from the earlier one."""
    noise_floor = max((_ROUNDING_ERROR * np.nanmax(np.abs(values))) ** 2, np.finfo(float).tiny)
    residuals = np.concatenate([detrended(part) for part in np.split(values, [index])])
    earlier = np.flatnonzero(np.isfinite(values[:index]))
    departure = values[-1] - residuals[-1] - np.polyval(np.polyfit(earlier, values[earlier], 1), len(values) - 1)
    variance = np.nanvar(residuals)
    if departure**2 < _MIN_DEPARTURE**2 * (variance + noise_floor):
        return False
    if variance <= noise_floor:
        return True
    variance_ratio = _innovation_variance(detrended(values)) / _innovation_variance(residuals)
    deviance = (np.isfinite(values).sum() - _LINE_PARAMETERS) * np.log(variance_ratio)
    return bool(deviance > _MIN_DEVIANCE and estimate_autocorrelation(residuals).rho < _MAX_RHO)


def _return_to_another_level(values: Floats, positions: npt.NDArray[np.int_], excursions: Mask) -> int:
    """Return the index into `positions` at which the last excursion ends if the level has changed across it, or else 0.

    Across the gap that an excursion leaves, a change of the level would look like a drift.
    """
    index = int(np.searchsorted(positions, np.flatnonzero(excursions).max(initial=-1)))
    before = values[positions[:index][-_LEVEL_READINGS:]]
    after = values[positions[index:][:_LEVEL_READINGS]]
    if min(len(before), len(after)) < SUSTAINED_READINGS:
        return 0
    deviation = np.std(np.r_[before - before.mean(), after - after.mean()], ddof=2)
    return index if abs(after.mean() - before.mean()) > _MIN_LEVEL_CHANGE * deviation else 0


def _last_shift(values: Floats, positions: npt.NDArray[np.int_]) -> int:
    """Return the index into `positions` of the last sustained jump that dwarfs the earlier variation, or else 0."""
    jumps = np.diff(level_shifts(values)[positions[: 1 - SUSTAINED_READINGS]])
    bounds = [0, *(np.flatnonzero(jumps) + 1).tolist()]
    if len(bounds) - 1 <= _MAX_SHIFTS:
        for previous, index in reversed(list(itertools.pairwise(bounds))):
            if abs(jumps[index - 1]) > _SHIFT_DEVIATIONS * np.std(detrended(values[positions[previous:index]])):
                return index
    return 0


def _innovation_variance(residuals: Floats) -> float:
    positions = np.flatnonzero(np.isfinite(residuals))
    rho = max(0.0, estimate_autocorrelation(residuals).rho)
    return float(np.mean(whiten(residuals[positions], positions.astype(np.float64), rho) ** 2))


def _best_split(positions: Floats, values: Floats, min_length: int) -> int:
    """Return the index that divides the readings into the two best-fitting lines of at least `min_length` readings."""
    prefix_sums = _prefix_sums(positions - positions.mean(), values - values.mean())
    splits = np.arange(min_length, len(values) - min_length + 1)
    return int(splits[np.argmin(_line_costs(prefix_sums, 0, splits) + _line_costs(prefix_sums, splits, len(values)))])


def _prefix_sums(x: Floats, values: Floats) -> list[Floats]:
    columns = (np.ones(len(x)), x, x**2, values, x * values, values**2)
    return [np.r_[0.0, np.cumsum(column)] for column in columns]


def _line_costs(prefix_sums: list[Floats], starts: Any, end: Any) -> Floats:
    """Return the sum of squared residuals of the least-squares line from each of `starts` to `end`."""
    size, sum_x, sum_xx, sum_y, sum_xy, sum_yy = (column[end] - column[starts] for column in prefix_sums)
    centered_xx = sum_xx - sum_x * sum_x / size
    centered_xy = sum_xy - sum_x * sum_y / size
    explained_squares = np.divide(
        centered_xy**2, centered_xx, out=np.zeros_like(centered_xx), where=centered_xx > 1e-12
    )
    centered_yy: Floats = sum_yy - sum_y * sum_y / size
    residual_squares: Floats = centered_yy - explained_squares
    return np.maximum(0.0, residual_squares)
