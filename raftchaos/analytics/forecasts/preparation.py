"""Prepares a series for decomposition, trend analysis and forecasts: finds its outliers, periods and level shifts.

Outliers hide seasons, but only the seasons tell an outlier from a recurring peak. `prepare` therefore has three steps:

1. Set aside the readings that are far from their neighbors, unless they recur at regular intervals.
2. Detect the periods of the remaining readings.
3. Subtract a robust estimate of the season from all readings, and decide anew which of them are outliers.

STL's own option `robust` cannot replace this. In statsmodels 0.15.0, it sometimes puts a large outlier into the season
instead of the remainder: in 3 of 20 clean daily waves with one reading that was 100 standard deviations off. That
happens because the outlier distorts its phase so much that the nearby values of that phase all get the weight 0. A
forecast would then repeat an outage.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
lazy from scipy.ndimage import binary_opening
lazy from scipy.special import bdtrc

from raftchaos.analytics.forecasts.outliers import find_outliers, level_shifts
from raftchaos.analytics.forecasts.seasonality import (
    MAX_BINS,
    by_cycle,
    classical_decomposition,
    find_periods,
    seasonal_means,
)
from raftchaos.analytics.forecasts.wording import reading_count
from raftchaos.analytics.series import MAX_MAGNITUDE, Floats, Mask, Series
from raftchaos.common.errors import UsageError

MIN_READINGS: Final = 10  # fewer cannot separate a trend from noise
_MAX_MISSING_SHARE: Final = 2 / 3  # beyond this, STL would mostly describe the values that fill the gaps
_MIN_RECURRENCES: Final = 3  # an event that occurs this often may belong to a season
_NEAREST_CYCLES: Final = 2 * _MIN_RECURRENCES - 1  # their median follows a change that has lasted three cycles
_RECURRENCE_ALPHA: Final = 0.02
_HARMONICS: Final = 3  # the number of Fourier terms that approximate the shape of a season
_AGREEING_SHARE: Final = 0.7  # the Fourier terms are fitted to this fraction of the readings
_CURVE_DEGREE: Final = 4  # this gives at most three turns, and three cycles of a season have six
_PASSES: Final = 2  # the second estimate of the season is free of the outliers that the first one revealed


@dataclass(frozen=True, eq=False)
class PreparedSeries:
    """A series, and what all analyses need to know about it. The arrays have the shape of its values."""

    series: Series
    """The raw readings."""
    periods: tuple[int, ...]
    """The lengths of the seasons in steps, shortest first."""
    outliers: Mask

    @property
    def values(self) -> Floats:
        """The readings to analyze, with NaN for gaps and outliers."""
        return np.where(self.outliers, np.nan, self.series.values)


def prepare(series: Series, periods: Sequence[int] | None = None) -> PreparedSeries:
    """Find the outliers of a series, and its periods unless they are given.

    The series needs `MIN_READINGS` readings and two cycles of each given period. It may have gaps anywhere.
    """
    values = series.values
    outliers = find_outliers(values)
    if periods is None:
        outliers &= ~_recurring(series, outliers)
        periods = _periods_despite_shifts(series, np.where(outliers, np.nan, values))
    if periods:
        for _ in range(_PASSES):
            outliers = find_outliers(values - _robust_season(values, outliers, max(periods)))
    return PreparedSeries(series, tuple(sorted(set(periods))), outliers)


def trim_gaps(series: Series) -> Series:
    """Return the part of a series from its first reading to its last, if it can be decomposed.

    Raises:
        UsageError: There are fewer than `MIN_READINGS` readings, more than two thirds of the steps between them are
            gaps, or a reading is too large to calculate with.
    """
    reading_indices = np.flatnonzero(np.isfinite(series.values))
    if len(reading_indices) < MIN_READINGS:
        raise UsageError(
            f"the series is too short: it has {reading_count(len(reading_indices))}, "
            f"and at least {MIN_READINGS} are needed",
            hint="use a longer time range or a shorter step",
        )
    if np.abs(series.values[reading_indices]).max() > MAX_MAGNITUDE:
        raise UsageError(f"the series has readings beyond ±{MAX_MAGNITUDE:g}, which are too large to analyze")
    positions = np.arange(reading_indices[0], reading_indices[-1] + 1)
    missing_count = len(positions) - len(reading_indices)
    if missing_count > _MAX_MISSING_SHARE * len(positions):
        raise UsageError(
            f"{missing_count} of the {len(positions)} steps of the series have no reading, "
            "and at most two thirds may be empty",
            hint="use a longer step, or a time range without long gaps",
        )
    values = series.values[positions]
    return Series(series.times[positions], np.where(np.isfinite(values), values, np.nan), series.step)


def nonseasonal_shifts(values: Floats, period: int) -> Floats:
    """Return the `level_shifts` of a seasonal series, without the jumps that recur in its cycles."""
    # A phase without any reading, such as a weekend, must not hide the change across it.
    is_phase_recorded = np.resize(np.isfinite(by_cycle(values, period)).any(axis=0), len(values))
    changes = np.full(len(values), np.nan)
    changes[is_phase_recorded] = np.diff(values[is_phase_recorded], prepend=np.nan)
    typical_changes = _phase_medians(changes, period, np.zeros(period))
    shifts = level_shifts(values - np.cumsum(typical_changes))
    # The jumps of a season cancel out. If many remain, they are those of a season whose height or timing varies.
    return shifts if _has_few_jumps(shifts) else np.zeros(len(values))


def _has_few_jumps(shifts: Floats) -> bool:
    """Return whether a step function turns around too rarely to be part of a season."""
    jumps = np.diff(shifts)
    return bool(np.count_nonzero(np.diff(np.sign(jumps[jumps != 0]))) < _MIN_RECURRENCES - 1)


def _recurring(series: Series, outliers: Mask) -> Mask:
    """Return a mask of the phases at which most cycles have an outlier."""
    event_count = np.count_nonzero(outliers & ~np.roll(outliers, 1))
    indicator = np.where(np.isfinite(series.values), outliers, np.nan)
    periods = find_periods(Series(series.times, indicator, series.step)) if event_count >= _MIN_RECURRENCES else ()
    if not periods:
        return np.zeros_like(outliers)
    is_recurring = seasonal_means(indicator, periods[-1]) > 1 / 2
    # Any two events define a period. The others must be unlikely to match it by chance. For a long period,
    # `find_periods` has already tested that.
    matching = outliers & is_recurring
    match_count = min(event_count, np.count_nonzero(matching & ~np.roll(matching, 1)))
    if match_count < _MIN_RECURRENCES:
        return np.zeros_like(outliers)
    p_value = bdtrc(match_count - _MIN_RECURRENCES, event_count - 2, is_recurring.mean())
    return np.asarray(is_recurring & (p_value < _RECURRENCE_ALPHA or periods[-1] > MAX_BINS))


def _periods_despite_shifts(series: Series, values: Floats) -> tuple[int, ...]:
    """Detect periods with and without the level shifts, which may either hide a season or be its edges."""
    shifts = level_shifts(values)
    variants = [values, values - shifts] if shifts.any() else [values]
    if np.count_nonzero(np.diff(shifts)) < _MIN_RECURRENCES:
        variants.reverse()
    # A rise after a calm hides a season too, since the tests allow only for a straight line.
    variants.append(values - shifts - _slow_curve(values - shifts))
    for variant in variants:
        if periods := find_periods(Series(series.times, variant, series.step)):
            return periods
    return ()


def _slow_curve(values: Floats) -> Floats:
    """Return a polynomial that follows the level of the values, but bends too rarely to follow a season."""
    positions = np.flatnonzero(np.isfinite(values))
    return np.asarray(np.polynomial.Chebyshev.fit(positions, values[positions], _CURVE_DEGREE)(np.arange(len(values))))


def _robust_season(values: Floats, suspects: Mask, period: int) -> Floats:
    """Estimate the season by the median of each phase, which includes those `suspects` that recur."""
    trusted = np.where(suspects, np.nan, values)
    shifts = nonseasonal_shifts(trusted, period)
    trend = shifts + classical_decomposition(trusted - shifts, period).trend
    # An outage that lasts several cycles also recurs at each phase.
    is_long_outage = binary_opening(suspects, np.ones(period)) if suspects.sum() >= period else False
    deviations = np.where(is_long_outage, np.nan, values - trend)
    return _phase_medians(deviations, period, _smooth_cycle(trusted - trend, period))


def _phase_medians(values: Floats, period: int, tie_breaker: Floats) -> Floats:
    """Return, for each value, the median of its phase in the nearest cycles.

    One or two readings cannot outvote an outlier. They are joined by `tie_breaker`, which has the shape (period,).
    """
    cycles = by_cycle(values, period)
    width = min(_NEAREST_CYCLES, len(cycles))
    windows = np.lib.stride_tricks.sliding_window_view(cycles, width, axis=0)
    extra_votes = np.where(np.isfinite(windows).sum(axis=-1) < _MIN_RECURRENCES, tie_breaker, np.nan)
    medians = np.nanmedian(np.dstack([windows, extra_votes]), axis=-1)
    nearest_window = np.clip(np.arange(len(cycles)) - width // 2, 0, len(medians) - 1)
    return np.asarray(medians[nearest_window].ravel()[: len(values)])


def _smooth_cycle(deviations: Floats, period: int) -> Floats:
    """Return one cycle of a Fourier series, fitted to the readings that agree best with the others of their phase."""
    disagreement = np.abs(deviations - seasonal_means(deviations, period))
    positions = np.flatnonzero(disagreement <= np.nanquantile(disagreement, _AGREEING_SHARE))
    angles = 2 * np.pi * np.outer(np.arange(period) / period, np.arange(1, _HARMONICS + 1))
    basis = np.column_stack([np.ones(period), np.sin(angles), np.cos(angles)])
    return np.asarray(basis @ np.linalg.lstsq(basis[positions % period], deviations[positions], rcond=None)[0])
