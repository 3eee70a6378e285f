"""Finds the excursions of a series that have ended, which a forecast should neither continue nor learn from.

In an *excursion*, a series leaves a steady level, goes far from it, and returns: a degradation that was repaired, for
example. `outliers` finds those that are brief and abrupt. It misses one that builds up gradually or fills much of the
series, and it takes the first readings after the return for the outliers. A model that is fitted to such an excursion
is a random walk with huge steps.
"""

from typing import Final

import numpy as np

from raftchaos.analytics.forecasts.outliers import SUSTAINED_READINGS, typical_change
from raftchaos.analytics.forecasts.preparation import MIN_READINGS
from raftchaos.analytics.forecasts.regimes import MAX_READINGS
from raftchaos.analytics.series import Floats, Mask

_MIN_HEIGHT: Final = 8.0  # in standard deviations of the steady readings; a series that wanders rarely gets so far
_RETURNED_READINGS: Final = 2  # one reading could be at the earlier level by accident
_STEADY_SHARE: Final = 0.5  # the level must have been steady for this fraction of the excursion's length
_MAX_EXCURSIONS: Final = 3  # a series with more peaks of a similar height normally has them
_MAX_VARIANCE_SHARE: Final = 0.5  # if more remains without the excursions, they are part of how the series varies
_LOW_QUANTILE: Final = 0.2  # of the readings before a peak; at the earlier level even if most of them rise


def ended_excursions(values: Floats, outliers: Mask) -> Mask:
    """Return a mask of the readings in excursions that have ended, apart from those that are all `outliers` already.

    `values` has the shape (n,), no seasons, and NaN for gaps. It includes its outliers.
    """
    positions = np.flatnonzero(np.isfinite(values))[-MAX_READINGS:]
    readings = values[positions]
    mask = np.zeros(len(values), dtype=bool)
    noise = typical_change(readings) / np.sqrt(2)  # a difference of two readings has twice their variance
    # An excursion ends at the present level, or at the usual one if the series has changed again since.
    for level in (np.median(readings[1 - 2 * _RETURNED_READINGS :]), np.median(readings)):
        for heights in (readings - level, level - readings):
            for peak in _rare_peaks(heights, _MIN_HEIGHT * noise):
                span = _excursion_around(heights, peak, noise)
                if span and not outliers[positions[span]][heights[span] > heights[peak] / _MIN_HEIGHT].all():
                    mask[positions[span]] = True
    trusted = positions[~outliers[positions]]
    steady = trusted[~mask[trusted]]
    if len(steady) < MIN_READINGS or np.var(values[steady]) > _MAX_VARIANCE_SHARE * np.var(values[trusted]):
        return np.zeros_like(mask)
    return mask


def _rare_peaks(heights: Floats, min_height: float) -> list[int]:
    """Return the indices of the highest peaks, down to one that too many others reach half of."""
    remaining = heights.copy()
    peaks: list[int] = []
    while len(peaks) <= _MAX_EXCURSIONS and remaining.max() > min_height / 2:
        peaks.append(int(np.argmax(remaining)))
        peak = peaks[-1]
        remaining[peak + 1 - _flank_length(heights[peak::-1]) : peak + _flank_length(heights[peak:])] = 0
    if len(peaks) > _MAX_EXCURSIONS:
        min_height = max(min_height, 2 * heights[peaks[-1]])
    return [peak for peak in peaks if heights[peak] > min_height]


def _excursion_around(heights: Floats, peak: int, noise: float) -> slice | None:
    """Return the excursion with this peak if the series was steady before it and has settled at the height 0."""
    if peak < MIN_READINGS:
        return None
    # A partial repair ends above the earlier level. More readings have to confirm a level that is new.
    lower_level = min(0.0, float(np.quantile(heights[:peak], _LOW_QUANTILE)))
    for earlier_level, readings_after in ((0.0, _RETURNED_READINGS), (lower_level, SUSTAINED_READINGS)):
        backward = heights[peak::-1] - earlier_level
        forward = heights[peak:]
        rise = _flank_length(backward)
        fall = _flank_length(forward)
        before = backward[rise : rise + max(MIN_READINGS, int(_STEADY_SHARE * (rise + fall)))]
        after = forward[fall : fall + MIN_READINGS]
        if len(before) < MIN_READINGS or len(after) < readings_after:
            continue
        if all(heights[peak] > _MIN_HEIGHT * np.sqrt(np.mean(side**2)) for side in (before, after)):
            # The foot of a gradual rise or fall belongs to the excursion too (thresholding with hysteresis).
            rise += _count_above(before[:-_RETURNED_READINGS], np.median(before) + noise)
            fall += _count_above(after[:-readings_after], np.median(after) + noise)
            return slice(peak + 1 - rise, peak + fall)
    return None


def _flank_length(heights: Floats) -> int:
    """Return the number of readings from a peak, which is the first of `heights`, until their height is negligible."""
    return _count_above(heights, heights[0] / _MIN_HEIGHT)


def _count_above(heights: Floats, threshold: float) -> int:
    """Return the number of readings at the start that are all above `threshold`."""
    return int(np.argmin(np.r_[heights > threshold, False]))
