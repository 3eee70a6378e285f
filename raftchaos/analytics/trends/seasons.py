"""Removes a season from a series without biasing its trend or the significance of that trend."""

import numpy as np

from raftchaos.analytics.forecasts.decomposition import periodic_season
from raftchaos.analytics.forecasts.seasonality import seasonal_means
from raftchaos.analytics.series import Floats, Mask


def without_season(values: Floats, outliers: Mask, period: int, *, rescale: bool) -> Floats:
    """Return the seasonally adjusted readings, including the outliers. All arrays have the shape (n,).

    The season is estimated by STL (seasonal-trend decomposition using LOESS). Outliers are left out of that estimate,
    because an event that happened in only one cycle is not part of the season.

    A reading is *usable* if it is neither NaN nor an outlier. A usable reading is *paired* if another cycle has a
    usable reading at the same phase. An unpaired reading cannot be separated from the season, so it says nothing about
    a trend and is returned as NaN.

    Estimating the season uses up degrees of freedom, which makes the residuals around the trend line too small. With
    `rescale`, they are scaled up to compensate, so that tests for a trend keep their nominal false positive rate.
    """
    is_usable = np.isfinite(values) & ~outliers
    phase = np.arange(len(values)) % period
    is_paired = is_usable & (np.bincount(phase[is_usable], minlength=period) > 1)[phase]
    if not is_paired.any():
        return values
    positions = np.arange(len(values), dtype=np.float64)
    positions -= positions[is_paired].mean()
    paired_values = np.where(is_paired, values, np.nan)
    paired_positions = np.where(is_paired, positions, np.nan)
    within_phase_positions = paired_positions - seasonal_means(paired_positions, period)
    within_phase_squares = float(np.nansum(within_phase_positions**2))
    # STL accepts no gaps, so fill each gap with a linear trend plus the mean of its phase. The slope of that trend is
    # estimated only from differences between readings at the same phase (Mundlak 1978).
    slope = float(np.nansum(within_phase_positions * paired_values)) / within_phase_squares
    line = slope * positions + np.nanmean(paired_values)
    fill_values = line + seasonal_means(np.where(is_usable, values - line, np.nan), period)
    adjusted = values - periodic_season(np.where(is_usable, values, fill_values), period)
    if not rescale:
        return np.where(is_paired | outliers, adjusted, np.nan)
    line = np.polyval(np.polyfit(positions[is_paired], adjusted[is_paired], 1), positions)
    residuals = adjusted - line
    count = int(is_paired.sum())
    # The first ratio corrects for the degree of freedom that each phase uses up. The second ratio corrects for
    # estimating the slope only within phases.
    variance_factor = (
        count
        / (count - len(np.unique(phase[is_paired])))
        * float(np.nansum(paired_positions**2))
        / within_phase_squares
    )
    rescaled = np.where(is_paired, line + residuals * np.sqrt(variance_factor), np.nan)
    return np.where(outliers, line + residuals, rescaled)
