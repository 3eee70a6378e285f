"""Splits a series into trend, seasonal components and remainder with STL and MSTL of statsmodels.

STL is the seasonal-trend decomposition using LOESS, and MSTL extends it to several seasons.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from raftchaos.analytics.forecasts.cleanups import Cleanup, cleanup_offsets, find_cleanups, without_cleanups
from raftchaos.analytics.forecasts.lazy_libraries import lazy_libraries
from raftchaos.analytics.forecasts.preparation import (
    MIN_READINGS,
    PreparedSeries,
    nonseasonal_shifts,
    prepare,
    trim_gaps,
)
from raftchaos.analytics.forecasts.seasonality import PERIOD_TOLERANCE, by_cycle, classical_decomposition, interpolated
from raftchaos.analytics.forecasts.wording import duration, reading_count
from raftchaos.analytics.regression.regime import downsample, find_regime
from raftchaos.analytics.series import Floats, Series
from raftchaos.common.errors import UsageError

_INNER_ITERATIONS: Final = 2  # enough for convergence (Cleveland et al. 1990, section 3.3)
_EVALUATIONS_PER_PERIOD: Final = 10
"""LOESS is evaluated at this many points per period and interpolated in between, as in R. This makes STL run in linear
time.
"""
# A long season is smoothed to this many points per cycle: one per quarter hour for a daily season.
_SEASON_RESOLUTION: Final = 96
_SHARP_THRESHOLD: Final = 5.0
"""The number of standard errors by which a *sharp feature* must differ from the smoothed season.

A sharp feature is a brief, recurring event, such as a nightly job, that smoothing must preserve. Normally distributed
noise exceeds this threshold at only one phase in two million.
"""
_SHARP_CONSISTENCY: Final = 2.0
"""The factor by which a sharp feature must exceed the variation between cycles at its phase.

For an event that occurs only once, this ratio is about 1.
"""
_MAX_EFFECTIVE_CYCLES: Final = 6  # roughly the number of cycles that STL averages at the end of a series
_SEASONAL_WINDOW: Final = 11  # the cycles that MSTL weighs for its first season
_LOWESS_SHARE: Final = 0.3  # the fraction of the readings in each local fit, for a series without seasons
# LOWESS is evaluated at this many points and interpolated in between, so that it runs in linear time.
_LOWESS_EVALUATIONS: Final = 100
_MIN_LOWESS_POINTS: Final = 7  # a local line through fewer points follows the noise
_MAX_TREND_DEVIATIONS: Final = 3.0  # of the noise; a smooth trend that is further from the current regime has missed it


@dataclass(frozen=True, eq=False)
class Components:
    """An additive decomposition. All arrays have the shape and the unit of the decomposed values."""

    trend: Floats
    seasonal: dict[int, Floats]
    """The seasonal components by period in steps, shortest first."""
    remainder: Floats
    """What the trend and the seasons leave unexplained; NaN at gaps."""
    strengths: dict[int, float]
    """The strength of each season apart from outliers, from 0 (only noise) to 1 (no noise)."""

    @property
    def adjusted(self) -> Floats:
        """The seasonally adjusted series."""
        return self.trend + self.remainder


@dataclass(frozen=True, eq=False)
class DecomposedSeries:
    """A series, and the components that add up to its raw readings."""

    prepared: PreparedSeries
    components: Components
    cleanups: tuple[Cleanup, ...] = ()
    """The clean-ups, which are jumps of the trend."""


def readings_needed(period: int) -> int:
    """Return the length of the shortest series that can be decomposed with this period: more than two cycles."""
    return 2 * period + 1


def periods_in_steps(periods_seconds: Sequence[float], step: float) -> list[int] | None:
    """Convert periods from seconds to whole steps of `step` seconds.

    Returns None if there are no periods, which tells `decompose` to detect them.

    Raises:
        UsageError: A period is not a positive, finite number, or is more than 1 % away from a whole number of steps.
    """
    periods = []
    for seconds in periods_seconds:
        steps = seconds / step
        if not 0 < steps < math.inf:
            raise UsageError(f"a period must be a positive, finite number of seconds, not {seconds:g}")
        if abs(round(steps) - steps) > PERIOD_TOLERANCE * steps:
            raise UsageError(
                f"a period must be a whole number of steps, but {seconds:.10g} s is {steps:.4g} steps of "
                f"{duration(step)}",
                hint="use a period that is a multiple of the step and at least two steps long, or another step",
            )
        periods.append(round(steps))
    return periods or None


def requested_periods(series: Series, periods_seconds: Sequence[float]) -> list[int] | None:
    """Return `periods_in_steps` for a series. Also raise UsageError if the series is too short for one of them."""
    periods = periods_in_steps(periods_seconds, series.step)
    if periods:
        _check_periods(series, periods)
    return periods


def decompose(series: Series, periods: Sequence[int] | None = None) -> DecomposedSeries:
    """Decompose a series, which may have gaps. Outliers, such as an outage, end up in the remainder.

    A smooth trend cannot follow a recent jump or bend. If it misses the current regime, the line with the series'
    change points is subtracted before the decomposition, and added to the trend afterwards. So are clean-ups,
    unless periods are given.

    Args:
        series: At least 10 readings.
        periods: The lengths of its seasons in steps. By default they are detected.

    Raises:
        UsageError: A period is shorter than two steps, the series is too short (the message gives the length that is
            needed), or it has too many gaps.
    """
    if periods:
        _check_periods(series, periods)
    series = trim_gaps(series)
    cleanups = () if periods else find_cleanups(series)
    prepared = prepare(without_cleanups(series, cleanups), periods)
    values = prepared.values
    components = split(values, [period for period in prepared.periods if readings_needed(period) <= len(values)])
    if (line := _missed_line(components)) is not None:
        components = split(values - line, list(components.seasonal))
        components = replace(components, trend=components.trend + line)
    remainder = prepared.series.values - components.trend - sum(components.seasonal.values())
    return with_cleanups(replace(prepared, series=series), replace(components, remainder=remainder), cleanups)


def with_cleanups(raw: PreparedSeries, components: Components, cleanups: tuple[Cleanup, ...]) -> DecomposedSeries:
    """Add the clean-ups of the `raw` series to the trend of `components`, which were estimated without them."""
    trend = components.trend + cleanup_offsets(raw.series, cleanups)
    return DecomposedSeries(raw, replace(components, trend=trend), cleanups)


def split(values: Floats, periods: Sequence[int]) -> Components:
    """Decompose `values`, an array of shape (n,) with NaN for gaps and outliers.

    n must be at least `readings_needed(period)` for every period.

    One period is handled by STL (Cleveland et al. 1990) and several by MSTL (Bandara, Hyndman & Bergmeir 2021), which
    applies STL to each in turn. Without a period, the trend is a LOWESS curve (Cleveland 1979).
    """
    periods = sorted(set(periods))
    if np.nanmin(values) == np.nanmax(values):  # the smoothers would turn rounding errors into a pattern
        trend = interpolated(values)
        seasonal = {period: np.zeros(len(values)) for period in periods}
    elif periods:
        # The smooth trend of STL cannot follow a level shift, which would leak into the seasons.
        shifts = nonseasonal_shifts(values, periods[-1])
        trend, seasonal = _mstl(fill_gaps(values - shifts, periods), periods)
        trend = trend + shifts
    else:
        trend = _lowess(interpolated(values))
        seasonal = {}
    return components_of(values, trend, seasonal)


def components_of(values: Floats, trend: Floats, seasonal: dict[int, Floats]) -> Components:
    """Complete a trend and seasons with the remainder of `values`, and with the strength of each season."""
    remainder = values - trend - sum(seasonal.values())
    strengths = {period: _strength(season, remainder) for period, season in seasonal.items()}
    return Components(trend, seasonal, remainder, strengths)


def extend_seasons(seasonal: Mapping[int, Floats], steps: int) -> Floats:
    """Return the sum of the seasonal components over the next `steps` steps, by repeating the last cycle of each."""
    total = np.zeros(steps)
    for period, component in seasonal.items():
        total += np.resize(component[-period:], steps)
    return total


def seasons_from_earlier_cycles(components: Components) -> Floats:
    """Return the sum of the seasons, each value estimated only from the cycles before it; shape (n,).

    STL includes a reading in the estimate of its own season, so with few cycles the remainder is much smaller than the
    errors of a forecast. This is the one-sided average, with tricube weights, that STL takes at the end of a series.
    A phase without an earlier reading keeps the estimate of STL.
    """
    lags = np.arange(_SEASONAL_WINDOW)
    weights = np.where(lags > 0, (1 - (lags / _SEASONAL_WINDOW) ** 3) ** 3, 0.0)
    remainder = components.remainder
    total = np.zeros(len(remainder))
    for period, season in components.seasonal.items():
        cycles = by_cycle(season + remainder, period)
        sums, weight_sums = (
            np.apply_along_axis(lambda phase: np.convolve(weights, phase), 0, terms).ravel()[: len(season)]
            for terms in (np.nan_to_num(cycles), np.isfinite(cycles).astype(np.float64))
        )
        earlier = np.divide(sums, weight_sums, out=season.copy(), where=weight_sums > 0)
        earlier = _smooth_season(earlier, np.nan_to_num(components.remainder), period)
        total += earlier
        remainder = remainder + season - earlier
    return total


def periodic_season(values: Floats, period: int) -> Floats:
    """Return a seasonal component that is the same in every cycle, for values of shape (n,) without gaps.

    This is STL with windows much longer than the series (`s.window = "periodic"` in R), which also makes its trend a
    straight line. Statistical tests for a trend need this variant, because a season that is allowed to change between
    cycles would absorb part of the trend.
    """
    with lazy_libraries():
        from statsmodels.tsa.seasonal import STL

    window = 10 * len(values) + 1
    stl = STL(
        values,
        period=period,
        seasonal=window,
        seasonal_deg=0,
        seasonal_jump=window,
        trend=window,
        trend_jump=window,
        low_pass_jump=math.ceil(period / _EVALUATIONS_PER_PERIOD),
    )
    return np.asarray(stl.fit().seasonal)


def _missed_line(components: Components) -> Floats | None:
    """Return the segmented line through the adjusted series, or None if the trend follows its current regime."""
    positions = np.arange(len(components.trend), dtype=np.float64)
    starts, adjusted, block_size = downsample(positions, components.adjusted, 1.0)
    if len(adjusted) < MIN_READINGS:
        return None
    regime = find_regime(starts / block_size, adjusted)
    centers = starts + (block_size - 1) / 2
    distances = np.abs(np.interp(centers, positions, components.trend) - regime.line.fitted)
    if regime.start == 0 or (distances <= _MAX_TREND_DEVIATIONS * regime.line.noise)[regime.start :].all():
        return None
    return np.asarray(np.interp(positions, centers, regime.line.fitted))


def _check_periods(series: Series, periods: Sequence[int]) -> None:
    if min(periods) < 2:
        raise UsageError(
            f"a period must be at least two steps long, which is {duration(2 * series.step)}",
            hint="use a longer period or a shorter step",
        )
    reading_indices = np.flatnonzero(np.isfinite(series.values))
    length = int(reading_indices[-1] - reading_indices[0]) + 1 if len(reading_indices) else 0
    period = max(periods)
    if length < readings_needed(period):
        raise UsageError(
            f"the series is too short for a period of {duration(period * series.step)}: it has "
            f"{reading_count(length)}, and at least {readings_needed(period)} are needed (more than two periods, "
            f"in steps of {duration(series.step)})",
            hint="use a longer time range or a shorter period",
        )


def _strength(season: Floats, remainder: Floats) -> float:
    """Return the fraction of the variance around the trend that a season explains (Wang, Smith & Hyndman 2006)."""
    variance = float(np.nanvar(season + remainder))
    return max(0.0, 1 - float(np.nanvar(remainder)) / variance) if variance else 0.0


def fill_gaps(values: Floats, periods: Sequence[int]) -> Floats:
    """Fill the gaps, which STL does not accept, by interpolating the seasonally adjusted series."""
    if not np.isnan(values).any():
        return values
    seasons = np.zeros(len(values))
    for period in periods:
        seasons += classical_decomposition(values - seasons, period).season
    return interpolated(values - seasons) + seasons


def _mstl(values: Floats, periods: Sequence[int]) -> tuple[Floats, dict[int, Floats]]:
    """Return the trend and the seasonal components. `periods` must be sorted. With one period, MSTL equals STL."""
    with lazy_libraries():
        from statsmodels.tsa.seasonal import MSTL

    # The jump is the distance between two evaluations of LOESS. MSTL uses the same jump for all periods, so the jump is
    # capped at half of the shortest period.
    jump = min(math.ceil(periods[-1] / _EVALUATIONS_PER_PERIOD), periods[0] // 2)
    options = {
        # Fit a constant, as R does. A line through the few values of one phase would fit their noise.
        "seasonal_deg": 0,
        "trend_jump": jump,
        "low_pass_jump": jump,
        "inner_iter": _INNER_ITERATIONS,
    }
    result = MSTL(values, periods=periods, stl_kwargs=options).fit()
    columns = np.reshape(result.seasonal, (len(values), len(periods))).T
    seasonal = {
        period: _smooth_season(column, result.resid, period) for period, column in zip(periods, columns, strict=True)
    }
    return result.trend, seasonal


def _lowess(values: Floats) -> Floats:
    with lazy_libraries():
        from statsmodels.nonparametric.smoothers_lowess import lowess

    # `it=0` disables LOWESS's robustness iterations. If most readings are equal, as error counts often are, those
    # iterations would reject all other readings as outliers.
    positions = np.arange(len(values), dtype=np.float64)
    delta = len(values) / _LOWESS_EVALUATIONS
    share = max(_LOWESS_SHARE, min(1.0, _MIN_LOWESS_POINTS / len(values)))
    return np.asarray(lowess(values, positions, frac=share, it=0, delta=delta, return_sorted=False))


def _smooth_season(season: Floats, remainder: Floats, period: int) -> Floats:
    """Average neighboring phases of a long season, except around its sharp features.

    STL estimates every phase separately. Given three days of per-minute data, each of the 1440 estimates would retain a
    third of the noise variance, and a forecast would repeat that noise. Averaging removes the noise, but would also
    flatten the spike of a nightly job. The original estimates are therefore kept around features that are far above the
    noise and similar in most cycles (hard thresholding, as in Donoho & Johnstone 1994).
    """
    margin = period // _SEASON_RESOLUTION // 2
    if margin == 0:
        return season
    smoothed = _moving_average(season, period, margin)
    smoothing_change = np.abs(season - smoothed)
    effective_cycles = min(len(season) / period, _MAX_EFFECTIVE_CYCLES)
    standard_error = float(np.std(remainder)) / math.sqrt(effective_cycles - 1)
    variation = np.resize(np.nanmedian(by_cycle(np.abs(remainder), period), axis=0), len(season))
    is_sharp = (smoothing_change > _SHARP_THRESHOLD * standard_error) & (
        smoothing_change > _SHARP_CONSISTENCY * variation
    )
    is_near_sharp = _moving_average(is_sharp.astype(np.float64), period, margin) > 0
    return np.where(is_near_sharp, season, smoothed)


def _moving_average(season: Floats, period: int, margin: int) -> Floats:
    """Average each value with `margin` neighbors on each side. The ends are padded periodically."""
    padded = np.concatenate([season[period - margin : period], season, season[-period : -period + margin]])
    width = 2 * margin + 1
    return np.convolve(padded, np.full(width, 1 / width), mode="valid")
