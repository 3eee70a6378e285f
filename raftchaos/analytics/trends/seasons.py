"""Removes a season from a series without biasing its trend or the significance of that trend.

A *season* is a pattern that repeats every `period` readings. Each repetition is a *cycle*, and a position within the
cycle is a *phase*.
"""

from __future__ import annotations

import math

import numpy as np
import numpy.typing as npt

from raftchaos.analytics.forecasts.decomposition import periodic_season
from raftchaos.analytics.forecasts.seasonality import detrended, seasonal_means
from raftchaos.analytics.series import MAD_TO_SIGMA, Floats

_OUTLIER_DEVIATIONS = 4.0
"""A reading is an outlier if it is more than this many standard deviations from the median of its phase."""
_HARMONICS = 3
"""The number of Fourier terms that approximate the shape of a season."""


def without_season(values: Floats, period: int) -> tuple[Floats, npt.NDArray[np.bool_]]:
    """Return the seasonally adjusted readings, and a mask of the outliers among them. Both have the shape of `values`.

    The season is estimated by STL (seasonal-trend decomposition using LOESS). Outliers are left out of that estimate,
    because an event that happened in only one cycle is not part of the season.

    A reading is *usable* if it is neither NaN nor an outlier. A usable reading is *paired* if another cycle has a
    usable reading at the same phase. An unpaired reading cannot be separated from the season, so it says nothing about
    a trend and is returned as NaN.

    Estimating the season uses up degrees of freedom, which makes the residuals around the trend line too small. The
    residuals are scaled up to compensate, so that tests for a trend keep their nominal false positive rate.
    """
    outliers = seasonal_outliers(detrended(values), period)
    is_usable = np.isfinite(values) & ~outliers
    phase = np.arange(len(values)) % period
    is_paired = is_usable & (np.bincount(phase[is_usable], minlength=period) > 1)[phase]
    if not is_paired.any():
        return values, outliers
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
    return np.where(outliers, line + residuals, rescaled), outliers


def seasonal_outliers(detrended_values: Floats, period: int) -> npt.NDArray[np.bool_]:
    """Return a mask of the readings that are far from the others at the same phase of the season.

    `detrended_values` and the mask have the shape (n,). A phase is *clean* if it has at least two readings and no
    outlier. Unless most phases are clean, no outliers are reported.

    If a phase has only two readings and they disagree, a Fourier series is fitted to the clean phases. The reading that
    is further from this fit is the outlier.
    """
    cycles = math.ceil(len(detrended_values) / period)
    padded = np.full(cycles * period, np.nan)
    padded[: len(detrended_values)] = detrended_values
    rows = padded.reshape(cycles, period)
    phase_counts = np.isfinite(rows).sum(axis=0)
    phase_medians = np.full(period, np.nan)
    phase_medians[phase_counts > 1] = np.nanmedian(rows[:, phase_counts > 1], axis=0)

    # Remove each cycle's own level, estimated from all of its phases. This is one round of median polish.
    is_empty_cycle = ~np.isfinite(rows).any(axis=1, keepdims=True)
    offsets = np.where(is_empty_cycle | (phase_counts < 2), 0.0, rows - phase_medians)
    rows -= np.nanmedian(offsets, axis=1, keepdims=True)
    phase_medians[phase_counts > 1] = np.nanmedian(rows[:, phase_counts > 1], axis=0)

    distances = np.abs(rows - phase_medians)
    outliers = distances > 0
    if outliers.any():
        outliers = distances > _OUTLIER_DEVIATIONS * MAD_TO_SIGMA * np.median(distances[distances > 0])
    clean_phases = (phase_counts > 1) & ~outliers.any(axis=0)
    ambiguous_phases = np.flatnonzero((phase_counts == 2) & outliers.any(axis=0))
    if clean_phases.sum() <= period / 2:
        return np.zeros(len(detrended_values), dtype=np.bool_)
    if len(ambiguous_phases):
        angles = 2 * np.pi * np.outer(np.arange(period) / period, np.arange(1, _HARMONICS + 1))
        basis = np.column_stack([np.ones(period), np.sin(angles), np.cos(angles)])
        fourier_fit = basis @ np.linalg.lstsq(basis[clean_phases], phase_medians[clean_phases], rcond=None)[0]
        closer_cycles = np.nanargmin(np.abs(rows - fourier_fit)[:, ambiguous_phases], axis=0)
        outliers[closer_cycles, ambiguous_phases] = False
    return np.asarray(outliers.reshape(-1)[: len(detrended_values)])
