"""Finds outliers and level shifts in a series without seasons.

*Outliers* are readings that leave the level of a series and return to it: a single spike, or a whole outage. After a
*level shift*, the series does not return. At the end of a series the two look alike, so a departure counts as a level
shift once it has lasted `SUSTAINED_READINGS` readings.

All arrays have the shape (n,), and NaN marks a gap.
"""

from statistics import NormalDist
from typing import Final

import numpy as np
lazy from scipy.ndimage import median_filter

from raftchaos.analytics.series import MAD_TO_SIGMA, Floats, Mask

SUSTAINED_READINGS: Final = 4
_THRESHOLD: Final = 6.0  # in robust standard deviations; far enough to spare the tail of skewed noise
_LONGEST_OUTAGE_SHARE: Final = 1 / 4  # of the readings; anything longer is a pair of level shifts
_WINDOW_RATIO: Final = 2  # between the widths of consecutive running medians
_SCALE_QUANTILE: Final = 0.75  # above the median, because many residuals of a running median are exactly 0
_MIN_CHANGING_SHARE: Final = 0.05  # a series that changes at fewer of its steps has no noise
_RECENT_READINGS: Final = 20  # enough for a rough estimate of the present noise
_ROUNDING_ERROR: Final = 1e-9  # relative to the largest reading


def find_outliers(values: Floats) -> Mask:
    """Return a mask of the readings that are far from a running median (Hampel 1974).

    A running median follows level shifts and ramps, but not an excursion that fills less than half of its window. Wide
    windows therefore find outages, and narrow ones find spikes in a series whose level varies.
    """
    outliers = _far_from_median(values)
    remaining = np.where(outliers, np.nan, values)
    if np.nanmin(remaining) == 0 < np.nanmedian(remaining):
        # A metric cannot fall below 0, so a complete outage of a noisy one stands out only on a log scale.
        logarithms = np.log(remaining + remaining[remaining > 0].min())
        outliers |= _far_from_median(logarithms) & (remaining == 0)
    return outliers & ~_gradual_end(values, outliers)


def _gradual_end(values: Floats, outliers: Mask) -> Mask:
    """Return a mask of the final outliers that the series reached without a jump. They begin a rise or a fall."""
    trusted = np.flatnonzero(np.isfinite(values) & ~outliers)
    positions = trusted[-1] + np.flatnonzero(np.isfinite(values[trusted[-1] :]))
    usual_change = max(typical_change(values[trusted]), typical_change(values[trusted[-_RECENT_READINGS:]]))
    mask = np.zeros_like(outliers)
    previous = positions[0]
    for position in positions[1:]:
        if abs(values[position] - values[previous]) <= _THRESHOLD * usual_change * np.sqrt(position - previous):
            mask[position] = True
            previous = position
    return mask


def _far_from_median(values: Floats) -> Mask:
    is_usable = np.isfinite(values)
    radius = int(_LONGEST_OUTAGE_SHARE * is_usable.sum())
    radii = []
    while radius > SUSTAINED_READINGS:
        radii.append(radius)
        radius //= _WINDOW_RATIO
    for radius in (*radii, SUSTAINED_READINGS):
        readings = values[is_usable]
        level = _running_level(readings, radius)
        distances = np.abs(readings - level)
        # A running median cuts corners, by about as much as the level moves within its window.
        movement = float(np.median(np.abs(level[radius:] - level[:-radius]))) / 2 if len(level) > radius else 0.0
        scale = np.maximum(max(_robust_deviation(distances), movement), _local_noise(readings, radius))
        is_usable[is_usable.copy()] = distances <= _THRESHOLD * scale
    return np.isfinite(values) & ~is_usable


def level_shifts(values: Floats) -> Floats:
    """Return the step function that jumps wherever the readings change far more than usual. It starts at 0.

    `values` must be free of outliers. A steep ramp appears as a run of jumps.
    """
    positions = np.flatnonzero(np.isfinite(values))
    readings = values[positions]
    steps = np.diff(positions)
    changes = np.diff(readings)
    changes -= steps * np.median(changes / steps)
    is_jump = np.abs(changes) > _THRESHOLD * typical_change(readings) * np.sqrt(steps)
    jumps = np.zeros(len(values))
    jumps[positions[1:][is_jump]] = changes[is_jump]
    return np.cumsum(jumps)


def _running_level(readings: Floats, radius: int) -> Floats:
    """Return the running median of the readings, which are continued at the level of each end."""
    # Only the latest readings may begin a lasting change. A brief departure at the start is known to be over.
    first_level = float(np.median(readings[: 2 * radius + 1]))
    last_level = float(np.median(readings[-2 * radius - 1 :])) + _sustained_departure(readings, radius)
    return _running_median(readings, radius, first_level, last_level)


def _sustained_departure(readings: Floats, radius: int) -> float:
    """Return how far all of the last `SUSTAINED_READINGS` readings are above or below the median of the last window."""
    departures = readings[-SUSTAINED_READINGS:] - np.median(readings[-2 * radius - 1 :])
    return float(np.clip(0, departures.min(), departures.max()))


def _local_noise(readings: Floats, radius: int) -> Floats:
    """Return the noise around each reading. It is higher than usual where the series is steep or restless."""
    changes = np.abs(np.diff(readings, prepend=readings[1]))
    # A sustained departure may bring more noise with it, up to its own size.
    departure = abs(_sustained_departure(readings, max(radius, 2 * SUSTAINED_READINGS)))
    last_change = min(float(np.mean(changes[-SUSTAINED_READINGS:])), departure)
    local_change = _running_median(changes, radius, 0.0, last_change)
    # The difference of two independent readings has twice their variance.
    return np.asarray(np.maximum(local_change, typical_change(readings) / np.sqrt(2)))


def typical_change(readings: Floats) -> float:
    """Return the robust standard deviation of the changes between readings.

    If most readings are equal, as those of an error ratio are, it is the typical size of the changes that do occur.
    """
    rounding_error = _ROUNDING_ERROR * float(np.abs(readings).max())
    changes = np.abs(np.diff(readings))
    changes[changes <= rounding_error] = 0
    deviation = _robust_deviation(changes)
    if deviation > rounding_error:
        return deviation
    real_changes = changes[changes > rounding_error]
    if len(real_changes) > _MIN_CHANGING_SHARE * len(changes):
        return float(np.median(real_changes))
    return rounding_error


def _robust_deviation(distances: Floats) -> float:
    """Estimate a standard deviation from absolute distances, of which many may be 0 and up to half may be outliers."""
    nonzero = distances[distances > 0]
    if len(nonzero):
        distances = distances[distances <= _THRESHOLD * MAD_TO_SIGMA * np.median(nonzero)]
    return float(np.quantile(distances, _SCALE_QUANTILE)) / NormalDist().inv_cdf((1 + _SCALE_QUANTILE) / 2)


def _running_median(values: Floats, radius: int, before: float, after: float) -> Floats:
    padded = np.pad(values, radius, constant_values=(before, after))
    return np.asarray(median_filter(padded, size=2 * radius + 1)[radius:-radius])
