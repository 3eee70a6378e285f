"""Detects the periods of a series, which seasonal decomposition (STL) needs as input.

A *season* is a pattern that repeats every *period* steps. Each repetition is a *cycle*, and a position within the cycle
is a *phase*.

Candidate periods come from the calendar (hour, day, week) or from the periodogram. Each must pass a significance test.
An F test detects a season that is a smooth curve. For calendar periods, a binomial test also detects a season that
consists of a short event, such as a nightly job.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from raftchaos.analytics.series import Floats, Series
from raftchaos.analytics.trends.autocorrelation import estimate_autocorrelation, whiten

MAX_KNOTS: Final = 48
"""The maximum number of knots in the piecewise linear curve that the F test fits: one per half hour for a day."""

_CALENDAR_SECONDS: Final = (3_600.0, 86_400.0, 604_800.0)  # hour, day, week
_ALPHA: Final = 1e-3  # the significance level; strict, because several candidates are tested
_MIN_EXPLAINED_SHARE: Final = 0.1  # a season must explain this fraction of the variance to be worth modeling
_MIN_CALENDAR_CYCLES: Final = 2
_MIN_OTHER_CYCLES: Final = 3  # a period other than an hour, a day or a week needs more evidence
_MIN_READINGS: Final = 12  # with fewer readings, the tests have no statistical power
_MAX_PEAKS: Final = 3  # the number of the periodogram's peaks that are tested
# These multiples of the period of a peak are tested too, because the peak is often a harmonic of the true period.
_MULTIPLES: Final = (2, 3, 4)
_JUMP_THRESHOLD: Final = 4.0
"""A step-to-step change is a *jump* if it exceeds this many standard deviations of all changes. Noise rarely does."""
# The fraction of cycles that must have a jump at the same phase. If the jump occurs in fewer cycles, its true period is
# longer.
_MIN_JUMP_SHARE: Final = 0.75
_ROUNDING_ERROR: Final = 1e-12  # relative to a sum of squares


def find_periods(series: Series) -> tuple[int, ...]:
    """Return the periods of a series in steps, shortest first. The series may have gaps; the result may be empty.

    Hour, day and week are tested first, each after removing the shorter seasons that were found. A calendar period is
    rounded to whole steps, and is skipped if the rounding error adds up to half a step or more over the series. The
    peaks of the periodogram are tested only if no calendar period is significant.
    """
    residuals = detrended(series.values)
    periods: list[int] = []
    for seconds in _CALENDAR_SECONDS:
        period = round(seconds / series.step)
        drift_seconds = abs(period * series.step - seconds) * len(series) / max(period, 1)
        if drift_seconds >= series.step / 2:
            continue
        shorter_period = max(periods, default=1)
        if _is_significant(residuals, period, _MIN_CALENDAR_CYCLES) or has_recurring_jump(
            residuals, period, shorter_period
        ):
            periods.append(period)
            residuals = residuals - seasonal_means(residuals, period)
    return tuple(periods) or _periodogram_period(residuals)


def has_recurring_jump(values: Floats, period: int, shorter_period: int = 1) -> bool:
    """Test whether the values jump at the same phase of most cycles, as they do when a scheduled job starts.

    The F test can miss such an event, because its curve has at most `MAX_KNOTS` knots per cycle. For periods of at most
    `MAX_KNOTS` steps, the F test suffices and this function returns False.

    If jumps came at random times, the number of jumps at one phase would be binomially distributed. The p-value is the
    probability that any phase would then get at least the highest observed count. The sum of the probabilities for the
    individual phases serves as an upper bound on it (Bonferroni).

    Args:
        values: Shape (n,); NaN marks a gap.
        period: The length of a cycle in steps.
        shorter_period: A period that is already known. Jumps that it explains are not evidence for `period`.
    """
    from scipy.stats import binom

    changes = np.diff(values, prepend=np.nan)
    is_present = np.isfinite(changes)
    if period <= MAX_KNOTS or is_present.sum() < _MIN_CALENDAR_CYCLES * period:
        return False
    threshold = _JUMP_THRESHOLD * float(np.nanstd(changes))
    if threshold <= _ROUNDING_ERROR * float(np.nanmax(np.abs(values))):
        return False
    cycles_per_phase = np.nansum(by_cycle(is_present.astype(np.float64), period), axis=0)
    jump_masks = (changes > threshold, changes < -threshold)
    for is_jump in jump_masks:
        jumps = np.where(is_present, is_jump, np.nan)
        counts = np.nansum(by_cycle(jumps, period), axis=0)
        highest_count = np.max(counts, where=counts >= _MIN_JUMP_SHARE * cycles_per_phase, initial=0)
        rates = seasonal_means(jumps, shorter_period)[:period]
        if len(jump_masks) * np.sum(binom.sf(highest_count - 1, cycles_per_phase, rates)) < _ALPHA:
            return True
    return False


def by_cycle(values: Floats, period: int) -> Floats:
    """Return the values with one row per cycle, shape (cycles, period). The last row is padded with NaN."""
    padding = np.full(-len(values) % period, np.nan)
    return np.concatenate([values, padding]).reshape(-1, period)


def seasonal_means(values: Floats, period: int) -> Floats:
    """Return, for each value, the mean of all values at the same phase of the cycle, or 0 if these are all NaN."""
    phase = np.arange(len(values)) % period
    is_present = np.isfinite(values)
    counts = np.bincount(phase[is_present], minlength=period)
    sums = np.bincount(phase[is_present], weights=values[is_present], minlength=period)
    return np.divide(sums, counts, out=np.zeros(period), where=counts > 0)[phase]


def detrended(values: Floats) -> Floats:
    """Return the values minus their least-squares line.

    NaN values remain NaN. If there are fewer than three readings, the values are returned unchanged.
    """
    is_present = np.isfinite(values)
    if is_present.sum() < 3:
        return values
    positions = np.arange(len(values), dtype=np.float64)
    slope, intercept = np.polyfit(positions[is_present], values[is_present], 1)
    return np.asarray(values - slope * positions - intercept)


def _periodogram_period(residuals: Floats) -> tuple[int, ...]:
    """Return a tuple with the period of the periodogram's highest significant peak, or an empty tuple.

    If multiples of that period are significant too, the longest of them is returned instead.

    The series is first prewhitened (its lag-1 autocorrelation is removed), since slow drift alone causes peaks at low
    frequencies. For white noise, the n/2 values of the periodogram are exponentially distributed, so the largest
    exceeds mean × ln(n / (2α)) with probability α (Fisher 1929). The mean is estimated from the median, which is robust
    to peaks.
    """
    count = len(residuals)
    reading_indices = np.flatnonzero(np.isfinite(residuals))
    if len(reading_indices) < _MIN_READINGS or np.ptp(residuals[reading_indices]) == 0:
        return ()
    # Interpolate the gaps. Filling them with zeros would create jumps, and prewhitening would amplify those jumps until
    # they hid the peaks.
    values = np.interp(np.arange(count), reading_indices, residuals[reading_indices])
    prewhitened = values[1:] - estimate_autocorrelation(residuals).rho * values[:-1]
    power = np.abs(np.fft.rfft(prewhitened)) ** 2
    threshold = float(np.median(power)) / np.log(2) * np.log(count / 2 / _ALPHA)
    power[:_MIN_OTHER_CYCLES] = 0  # the index into `power` is the number of cycles in the series
    for cycles in np.argsort(power)[::-1][:_MAX_PEAKS]:
        if power[cycles] <= threshold:
            break
        period = _refine_period(values, (count - 1) / cycles)
        if period is not None and _is_significant(residuals, period, _MIN_OTHER_CYCLES):
            remaining_residuals = residuals - seasonal_means(residuals, period)
            multiples = [period * factor for factor in _MULTIPLES]
            significant_multiples = [
                multiple for multiple in multiples if _is_significant(remaining_residuals, multiple, _MIN_OTHER_CYCLES)
            ]
            return (max(significant_multiples, default=period),)
    return ()


def _refine_period(values: Floats, estimate: float) -> int | None:
    """Refine a period from the periodogram, whose resolution is coarse.

    Return the lag near `estimate` that has the highest autocovariance, or None if no nearby lag is a valid period.
    """
    count = len(values)
    resolution = max(1, int(np.ceil(estimate**2 / count)))
    shortest = max(2, int(estimate) - resolution)
    longest = min(count // _MIN_OTHER_CYCLES, int(estimate) + resolution + 1)
    return max(
        range(shortest, longest + 1),
        key=lambda lag: float(values[lag:] @ values[:-lag]) / (count - lag),
        default=None,
    )


def _is_significant(values: Floats, period: int, min_cycles: int) -> bool:
    """Test whether a periodic, piecewise linear curve fits the values significantly better than a constant (F test).

    The test uses generalized least squares with AR(1) errors. With ordinary least squares, autocorrelation alone would
    be mistaken for a daily pattern in nearly every series that is two days long.
    """
    from scipy.stats import f as f_distribution

    positions = np.flatnonzero(np.isfinite(values))
    count = len(positions)
    knot_count = min(period, MAX_KNOTS)
    if period < 2 or len(values) < min_cycles * period or count < _MIN_READINGS or count <= knot_count:
        return False
    readings = values[positions]
    knot_position, fraction = np.divmod(positions % period * knot_count / period, 1)
    knot_indices = knot_position.astype(int)
    knot_means = np.bincount(knot_indices, readings) / np.maximum(np.bincount(knot_indices), 1)
    variance = float(np.var(readings))
    if (
        variance <= 0
        or 1 - float(np.mean((readings - knot_means[knot_indices]) ** 2)) / variance < _MIN_EXPLAINED_SHARE
    ):
        return False

    design = np.zeros((count, knot_count))
    design[np.arange(count), knot_indices] = 1 - fraction
    design[np.arange(count), (knot_indices + 1) % knot_count] += fraction
    # Subtracting the previous cycle removes a season of any shape, so the differences show the autocorrelation of the
    # noise.
    rho = estimate_autocorrelation(detrended(values[period:] - values[:-period])).rho
    columns = whiten(np.column_stack([readings, design]), positions.astype(np.float64), rho)
    rss_with_season = _residual_sum_of_squares(columns[:, 1:], columns[:, 0])
    rss_without_season = _residual_sum_of_squares(columns[:, 1:].sum(axis=1, keepdims=True), columns[:, 0])
    if rss_with_season <= _ROUNDING_ERROR * rss_without_season:
        return True
    statistic = ((rss_without_season - rss_with_season) / (knot_count - 1)) / (rss_with_season / (count - knot_count))
    return float(f_distribution.sf(statistic, knot_count - 1, count - knot_count)) < _ALPHA


def _residual_sum_of_squares(design: Floats, target: Floats) -> float:
    coefficients = np.linalg.lstsq(design.T @ design, design.T @ target, rcond=None)[0]
    return float(np.sum((target - design @ coefficients) ** 2))
