"""Measures the errors that a model would have made in the past (evaluation on a rolling origin, Tashman 2000).

A *backtest* makes forecasts from past moments, the *origins*, and compares them with the readings that followed, the
*targets*. A *score* is the error of such a forecast divided by its predicted standard deviation.

The level and the drift at an origin come from the readings before it, and the seasons from the cycles before the
target. The order of the model, its few coefficients, and the smooth trend around which the seasons are measured come
from the whole series: estimating them at every origin would take hundreds of fits.

With few cycles, STL absorbs much of the noise into the seasons. The intervals are therefore too narrow if the backtest
uses the seasons of STL, and also if it takes them from all other cycles instead of the earlier ones.

The model ignores outliers, but its intervals must not: a third of the hourly orders of a shop count as outliers,
because its nights are so calm. Only the outliers that do not recur are left out, so one outage widens nothing.
"""

from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt
lazy from scipy.ndimage import label

from raftchaos.analytics.forecasts.arima import Arima
from raftchaos.analytics.forecasts.decomposition import Components, seasons_from_earlier_cycles
from raftchaos.analytics.forecasts.seasonality import interpolated
from raftchaos.analytics.series import Floats, Mask

_MAX_SCORES: Final = 20_000  # bounds the cost; neighboring origins have nearly the same errors anyway
_MIN_ORIGINS: Final = 40  # even if the horizon is so long that this exceeds `_MAX_SCORES`
_WARM_UP_READINGS: Final = 5  # before the first origin, to determine the level and the slope
_MIN_CYCLES: Final = 3  # a backtest covers this many cycles even if the latest regime is shorter
_MIN_RECURRENCES: Final = 3  # an event that has occurred this often can be expected again
_SIMILAR_SIZE_RATIO: Final = 3.0  # an event up to this many times as large as another is of the same kind


@dataclass(frozen=True, eq=False)
class Backtest:
    """The errors of past forecasts. Both arrays have one row per origin, and one column per step ahead."""

    scores: Floats
    """Positive if the reading was above the forecast; NaN if there is no reading to compare with."""
    targets: npt.NDArray[np.int_]
    """The index of each predicted reading in the series."""


def backtest(
    readings: Floats, outliers: Mask, components: Components | None, arima: Arima, *, start: int, horizon: int
) -> Backtest:
    """Forecast a series from many origins, and return the errors.

    Args:
        readings: The series with its outliers, of shape (n,), on the scale of the model, and with NaN for gaps.
        outliers: The readings that the model ignores. They are still targets if they recur, as an interval has to
            contain its share of all readings.
        components: The decomposition of the series; None if it has no season.
        arima: The model that was fitted to the seasonally adjusted series.
        start: The index at which the latest regime begins. No forecast reaches across it.
        horizon: The number of steps to forecast from each origin.

    Returns:
        Scores for at most `horizon` steps ahead. There are none if the series has no noise, or is too short.
    """
    count = len(readings)
    period = max(components.seasonal) if components else 0
    adjusted = readings - seasons_from_earlier_cycles(components) if components else readings
    known = np.where(outliers, np.nan, adjusted)
    actual = np.where(_exceptional(adjusted, outliers), np.nan, adjusted)

    first = min(start, max(0, count - _MIN_CYCLES * period))
    horizon = min(horizon, count - first)
    origin_count = min(count - first, max(_MIN_ORIGINS, _MAX_SCORES // horizon))
    all_origins = np.linspace(first, count - 1, origin_count).round().astype(int)
    scores = [np.zeros((0, horizon))]
    targets = [np.zeros((0, horizon), dtype=int)]
    for begin, end in ((first, start), (start, count)):
        positions = begin + np.flatnonzero(np.isfinite(known[begin:end]))
        if arima.sigma == 0 or len(positions) <= _WARM_UP_READINGS:
            continue
        first_origin = max(period, positions[_WARM_UP_READINGS])
        origins = all_origins[(all_origins >= first_origin) & (all_origins < end)]
        predicted, deviation = arima.predict_from(known[begin:end], origins - begin, horizon)
        indices = origins[:, None] + np.arange(horizon)
        targets.append(np.minimum(indices, end - 1))
        scores.append(np.where(indices < end, (actual[targets[-1]] - predicted) / deviation, np.nan))
    return Backtest(np.concatenate(scores), np.concatenate(targets))


def _exceptional(adjusted: Floats, outliers: Mask) -> Mask:
    """Return a mask of the runs of outliers that have too few others of a similar size to be expected again.

    The size of a run is its area: the sum of its distances from the neighboring readings.
    """
    is_present = np.isfinite(adjusted)
    distances = np.abs(adjusted - interpolated(np.where(outliers, np.nan, adjusted)))
    runs, run_count = label(outliers[is_present])
    if run_count < _MIN_RECURRENCES:
        return outliers
    sizes = np.bincount(runs, distances[is_present])
    mask = np.zeros_like(outliers)
    mask[is_present] = sizes[runs] > _SIMILAR_SIZE_RATIO * np.sort(sizes[1:])[-_MIN_RECURRENCES]
    return mask & outliers
