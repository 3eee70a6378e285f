"""Finds the trend of a series: the direction and rate of its current regime, with their confidence, and its changes.

The summary first says what the series has done over the whole period. A last regime that is both brief and slight says
nothing about that period, so the direction and the rate are then those of the whole period.

Long series are downsampled first, which bounds the cost of the quadratic Mann-Kendall test.

The test, the rate, its interval and the confidence all use the same correction for autocorrelation, the effective
sample size, so that they cannot contradict each other. The slope of the last regime is tested against the noise of all
readings.

"Stable" is the result of an equivalence test. A slope that is not significant may still be large, so its whole interval
must be irrelevant.
"""

import bisect
import dataclasses
import functools
import math
from collections.abc import Sequence
from typing import Literal, NamedTuple

import numpy as np
import numpy.typing as npt
from msgspec.structs import replace
lazy from scipy.special import chdtrc

from raftchaos.analytics.forecasts.cleanups import find_cleanups, without_cleanups
from raftchaos.analytics.forecasts.outliers import find_outliers
from raftchaos.analytics.forecasts.preparation import MIN_READINGS, PreparedSeries, prepare
from raftchaos.analytics.forecasts.seasonality import seasonal_means
from raftchaos.analytics.regression.autocorrelation import Autocorrelation
from raftchaos.analytics.regression.regime import Regime, downsample, find_regime
from raftchaos.analytics.regression.segmentation import Break, BreakKind, SegmentedLine
from raftchaos.analytics.regression.significance import (
    SlopeTest,
    drift_test,
    least_squares,
    mann_kendall,
    random_walk_p_value,
    regime_test,
)
from raftchaos.analytics.results.views import ChangePoint, Trend, TrendDirection
from raftchaos.analytics.series import MAD_TO_SIGMA, Floats, Mask, Series, closest_reading
from raftchaos.analytics.trends import wording
from raftchaos.analytics.trends.seasons import without_season

MIN_EFFECTIVE_SIZE = 8.0
"""The minimum effective sample size. Below it, the tests exceed their nominal false positive rate."""
_MIN_REGIME_EFFECTIVE_SIZE = 12.0
"""The minimum for a slope after a change point, which has three parameters instead of two."""
_MIN_INTERVAL_DEGREES_OF_FREEDOM = 1.0
"""With fewer, a rate has no interval. Its half-width is 13 standard errors at 1, and 10²⁴ of them at 0.05."""
SIGNIFICANCE_LEVEL = 0.05
"""The two-sided significance level of the trend tests."""
_REGIME_SIGNIFICANCE_LEVEL = 0.005
"""The level for a slope after a change point. It is stricter, because the start of that slope was chosen to fit."""
MIN_CHANGE_DEVIATIONS = 1.0
"""To count as a trend, the total change must exceed this many robust standard deviations of the residuals."""
RELEVANT_CHANGE = 0.1
"""A slope is relevant if it changes a series by this fraction of its median, and by more than its noise.

The change is taken over the length of the regime, but at least an hour: within minutes, even a steep rise adds little.
"""
_RELEVANT_DEVIATIONS = 2.0
"""A line that changes by this many standard deviations stays within one of them from its mean.

That counts as no trend only while it is less than `VOLATILITY_THRESHOLD` of the median.
"""
VOLATILITY_THRESHOLD = 0.3
"""A series without a trend is volatile if its standard deviation exceeds this fraction of its median."""
_DRIFT_SIGNIFICANCE_LEVEL = 1e-3
"""The two-sided significance level of the drift test, which tests the mean difference between adjacent readings.

It is stricter than `SIGNIFICANCE_LEVEL`, because the drift test reports trends more readily than the other tests.
"""
_CURVE_SIGNIFICANCE_LEVEL = 1e-4
"""The level for a slope whose effective sample size is too small. It is strict, because tests are lenient then."""
_OUTLIER_DEVIATIONS = 10.0
_MAX_OUTLIER_FRACTION = 0.01
_HEAVY_TAIL_KURTOSIS = 3.0
"""If the residuals' excess kurtosis exceeds this value, the rank-based Mann-Kendall test replaces least squares."""
_MINOR_SHARE = 0.1
"""A stretch is brief below this share of the period, and a change is slight below this share of the series' range."""
_NEARBY_READINGS = 2  # A quoted reading may be this far from the time that it stands for, to avoid a noisy one.
_HOUR = 3_600.0
_ROUNDING_TOLERANCE = 1e-9
_MIN_SHIFT_VARIANCE_FRACTION = 0.3
"""The fraction of the residual variance that a permanent level shift must explain to be considered.

The residual variance is the variance remaining after fitting a line and the season.
"""


class _Readings(NamedTuple):
    """The seasonally adjusted readings of a series, downsampled and without gaps. The arrays have the shape (n,)."""

    times: Floats
    values: Floats
    seasonal: Floats
    """What has been subtracted from each reading."""
    step: float

    @property
    def positions(self) -> Floats:
        """The step number of each reading."""
        return np.asarray(np.round((self.times - self.times[0]) / self.step))


class _Fit(NamedTuple):
    decisive: SlopeTest
    """The test that determines the direction."""
    rate: SlopeTest
    """The test whose slope is reported."""
    name: Literal["generalizedLeastSquares", "mannKendall"] = "generalizedLeastSquares"
    significance_level: float = SIGNIFICANCE_LEVEL
    min_effective_size: float = MIN_EFFECTIVE_SIZE

    @property
    def is_inconclusive(self) -> bool:
        """Whether the readings are too correlated for the test."""
        return self.decisive.autocorrelation.effective_size < self.min_effective_size


def find_trend(
    series: Series,
    metric: str = "value",
    periods: Sequence[int] | None = None,
    start: float = -math.inf,
    *,
    unit: str = "",
) -> Trend:
    """Return the trend of the current regime of a series, and the points at which the series changed.

    The seasons are removed with STL (seasonal-trend decomposition using LOESS). Outliers are left out, so an outage is
    reported through change points and does not end a regime. Neither does a clean-up. The direction is:

    - *increasing* or *decreasing* if the slope is significant at the 5% level and the total change exceeds the
      variation around the line. The confidence is the probability that the slope has this sign.
    - *stable* or *volatile* if the slope's interval excludes a relevant slope (`RELEVANT_CHANGE`), depending on whether
      the standard deviation around the line is below 30% of the median. The confidence is the probability of both.
    - *unknown* otherwise, and with fewer than 10 readings or an effective sample size below 8. A series that rises or
      falls far more steadily than a random walk has a direction even then.

    Args:
        series: The readings, with gaps anywhere.
        metric: The name to use in the result.
        periods: The lengths of the seasons in steps. By default they are detected.
        start: Readings before this time serve only to estimate the seasons.
        unit: The unit of the readings for the summary, if it is known.
    """
    if periods is None:
        series = _resample_sparse(series)
    observed = series.between(start, math.inf)
    cleanups = () if periods else find_cleanups(series)
    series = without_cleanups(series, cleanups)
    window = series.between(start, math.inf)
    if window.reading_count < MIN_READINGS:
        return _too_few_readings(metric, window.reading_count)
    prepared = prepare(series, periods)
    adjusted = _remove_seasons(prepared)[-len(window) :]
    if (count := int(np.isfinite(adjusted).sum())) < MIN_READINGS:
        return _too_few_readings(metric, count)
    outliers = prepared.outliers if len(window) == len(series) else find_outliers(adjusted)
    all_readings = _readings(window, adjusted)
    # If all other readings are equal, the outliers are all that there is to describe.
    if np.nanstd(adjusted[~outliers]) == 0:
        outliers = np.zeros_like(outliers)
    readings = _readings(window, np.where(outliers, np.nan, adjusted))
    if len(readings.values) < MIN_READINGS:
        return _too_few_readings(metric, len(readings.values))
    is_seasonal = bool(prepared.periods)
    if np.ptp(readings.values) <= _ROUNDING_TOLERANCE * np.abs(readings.values).max():
        summary = wording.constant(metric, float(readings.values[0]), unit, is_seasonal=is_seasonal)
        return replace(
            _untested_trend(metric, "stable", 1.0, len(readings.values), summary), since=readings.times[0].item()
        )

    regime = find_regime(readings.positions, readings.values)
    line = find_regime(all_readings.positions, all_readings.values).line if outliers.any() else regime.line
    period_seconds = window.end - float(all_readings.times[0])
    # An earlier level may have been left out as outliers. It still belongs to the period.
    begins_late = readings.times[0] - all_readings.times[0] > _MINOR_SHARE * period_seconds
    course = _course(all_readings, line) if regime.start or begins_late else None
    if _is_minor(regime):
        regime = Regime(0, regime.line.slope(readings.positions[0], readings.positions[-1]), regime.line)
        fit = _fit_whole_period(readings, regime)
    else:
        fit = _fit_regime(readings, regime)
    trend = replace(_regime_trend(metric, readings, regime, fit), change_points=_change_points(all_readings, line))
    cleanup_points = tuple(
        ChangePoint(at=cleanup.at, before=cleanup.before, after=cleanup.after)
        for cleanup in cleanups
        if cleanup.at > start
    )
    if cleanup_points:  # The levels around other changes have been shifted, and were never observed.
        trend = replace(trend, change_points=cleanup_points)
    context = wording.Context(
        unit=unit,
        seconds=window.end - float(readings.times[regime.start]),
        period_seconds=period_seconds,
        course=course,
        change=None if cleanup_points else _latest_change(readings, regime, trend.direction),
        cleanup_count=len(cleanup_points),
        is_seasonal=is_seasonal,
        is_mostly_zero=not np.median(np.abs(readings.values[regime.start :])),
        is_too_correlated=trend.direction == "unknown" and trend.effective_sample_size < _MIN_REGIME_EFFECTIVE_SIZE,
        outliers=_most_extreme_first(observed, outliers),
        latest_reading_at=float(window.times[np.isfinite(window.values)][-1]),
        volatility_threshold=VOLATILITY_THRESHOLD,
    )
    return replace(trend, summary=wording.summary(trend, context))


def _readings(series: Series, adjusted: Floats) -> _Readings:
    times, values, step = downsample(series.times, adjusted, series.step)
    return _Readings(times, values, downsample(series.times, series.values - adjusted, series.step)[1], step)


def _is_minor(regime: Regime) -> bool:
    """Return whether a regime is brief, and has hardly moved the series, even with the jump at its start."""
    if regime.start == 0:
        return False
    steps = regime.line.steps
    fitted = regime.line.fitted
    is_brief = np.ptp(steps[regime.start :]) < _MINOR_SHARE * np.ptp(steps)
    return bool(is_brief and np.ptp(fitted[regime.start - 1 :]) < _MINOR_SHARE * np.ptp(fitted))


def _course(readings: _Readings, line: SegmentedLine) -> wording.Course:
    """Return the levels at the start and the end of a series, and at its highest and lowest if those stand out."""
    fitted = line.fitted
    slight_change = _MINOR_SHARE * float(np.ptp(fitted))
    lower_end, upper_end = sorted((fitted[0], fitted[-1]))
    extremes = [
        index
        for index in sorted((int(np.argmin(fitted)), int(np.argmax(fitted))))
        if not lower_end - slight_change <= fitted[index] <= upper_end + slight_change
    ]
    observed = readings.values + readings.seasonal
    bounds = sorted({0, *(position for position, _ in line.breaks), len(fitted)})

    def level_at(index: int) -> float:
        """Return the reading of the same segment that is closest to the line at `index`."""
        if readings.seasonal.any():  # A short segment may lie wholly at the top of a season.
            return closest_reading(observed, fitted[index])
        segment = bisect.bisect_right(bounds, index)
        return closest_reading(observed[bounds[segment - 1] : bounds[segment]], fitted[index])

    levels = tuple(map(level_at, (0, *extremes, len(fitted) - 1)))
    return wording.Course(levels, slight_change)


def _fit_whole_period(readings: _Readings, regime: Regime) -> _Fit:
    """Test the mean slope of a series with breaks. Its bends and jumps count as variation around that slope."""
    residuals = readings.values - regime.slope.value * readings.positions
    test = dataclasses.replace(regime_test(regime, readings.values), residuals=residuals - residuals.mean())
    return _Fit(
        test, test, significance_level=_REGIME_SIGNIFICANCE_LEVEL, min_effective_size=_MIN_REGIME_EFFECTIVE_SIZE
    )


def _fit_regime(readings: _Readings, regime: Regime) -> _Fit:
    values = readings.values[regime.start :]
    fit = _fit_slope(readings, regime)
    if fit.is_inconclusive and len(values) >= MIN_READINGS:
        return _fit_drift(np.diff(values) / np.diff(readings.positions[regime.start :]), fit)
    return fit


def _regime_trend(metric: str, readings: _Readings, regime: Regime, fit: _Fit) -> Trend:
    """Return the trend of a regime, without its summary and change points."""
    positions = readings.positions[regime.start :]
    values = readings.values[regime.start :]
    level = float(np.median(np.abs(values)))
    steps_per_hour = _HOUR / readings.step
    direction, confidence = _classify(fit, level, float(np.ptp(positions)), steps_per_hour)
    has_interval = fit.rate.autocorrelation.degrees_of_freedom >= _MIN_INTERVAL_DEGREES_OF_FREEDOM
    return Trend(
        metric=metric,
        direction=direction,
        since=float(readings.times[regime.start]),
        confidence=confidence,
        rate_per_hour=fit.rate.slope * steps_per_hour,
        rate_low=fit.rate.low * steps_per_hour if has_interval else None,
        rate_high=fit.rate.high * steps_per_hour if has_interval else None,
        p_value=min(1.0, fit.decisive.p_value),
        test=fit.name,
        relative_deviation=float(np.std(fit.decisive.residuals)) / level if level > 0 else 0.0,
        readings=len(readings.values),
        effective_sample_size=fit.decisive.autocorrelation.effective_size,
        summary="",
    )


def _fit_slope(readings: _Readings, regime: Regime) -> _Fit:
    """Test the slope of a regime. If it is the only one, choose the test that suits its residuals."""
    positions = readings.positions
    values = readings.values
    if any(position for position, _ in regime.line.breaks):
        test = regime_test(regime, values)
        return _Fit(
            test, test, significance_level=_REGIME_SIGNIFICANCE_LEVEL, min_effective_size=_MIN_REGIME_EFFECTIVE_SIZE
        )
    linear_test = least_squares(positions, values)
    rank_test = mann_kendall(positions, values)
    if _excess_kurtosis(linear_test.residuals) > _HEAVY_TAIL_KURTOSIS:
        return _Fit(rank_test, rank_test, "mannKendall")
    # The robust Theil-Sen slope is reported unless it disagrees. If most error counts are 0, for example, it is 0.
    return _Fit(linear_test, rank_test if rank_test.slope * linear_test.slope > 0 else linear_test)


def _fit_drift(increments: Floats, line_fit: _Fit) -> _Fit:
    """Test a regime by its increments, because the residuals of `line_fit` are too correlated to test its slope."""
    increments = increments[~_isolated_outliers(increments)]
    drift = drift_test(increments)
    if drift.p_value < _DRIFT_SIGNIFICANCE_LEVEL and not _Fit(drift, drift).is_inconclusive:
        return _Fit(drift, drift)  # The series drifts like a counter.
    # On a curve, the increments are correlated too. Its line counts if a random walk does not explain the change.
    if max(line_fit.decisive.p_value, random_walk_p_value(increments)) < _CURVE_SIGNIFICANCE_LEVEL:
        return line_fit._replace(min_effective_size=0.0)
    return line_fit


def _change_points(readings: _Readings, line: SegmentedLine) -> tuple[ChangePoint, ...]:
    """Return the breaks of a line, each with the levels of the segments before and after it."""
    bounds = sorted({0, *(position for position, _ in line.breaks), len(readings.values)})
    return tuple(map(functools.partial(_change_point, readings), bounds, bounds[1:], bounds[2:], strict=False))


def _change_point(readings: _Readings, begin: int, point: int, end: int) -> ChangePoint:
    """Compare the readings from the index `begin` to `point` with those from there to `end`.

    The adjusted levels may differ from any value that users have seen. To make them recognizable, the same seasonal
    offset is added to both: the median seasonal component of the shorter segment. Neither leaves the observed range.
    """
    shorter_segment = slice(begin, point) if point - begin < end - point else slice(point, end)
    seasonal_offset = float(np.median(readings.seasonal[shorter_segment]))
    segments = readings.values[begin:point], readings.values[point:end]
    levels = [float(np.median(segment)) for segment in segments]
    if levels[0] == levels[1]:  # The medians can be equal: most error counts may be 0 on both sides.
        levels = [float(np.mean(segment)) for segment in segments]
    observed = readings.values + readings.seasonal
    before, after = np.clip(np.add(levels, seasonal_offset), observed.min(), observed.max()).tolist()
    return ChangePoint(at=float(readings.times[point]), before=before, after=after)


def _latest_change(readings: _Readings, regime: Regime, direction: TrendDirection) -> wording.Change | None:
    """Return the rise or fall of the current regime, or else the change that led to it.

    The result is None if the series has only one regime, or if the readings do not show the change. The change quotes
    readings, which the line only selects. A fitted value may never have occurred, such as 102 % of memory.
    """
    if regime.start == 0:
        return None
    fitted = regime.line.fitted
    observed = readings.values + readings.seasonal

    def reading_at(index: int, begin: int, end: int) -> float:
        """Return the reading near `index`, from `begin` to `end`, that is closest to the line at `index`."""
        nearby = observed[max(begin, index - _NEARBY_READINGS) : min(end, index + _NEARBY_READINGS + 1)]
        return closest_reading(nearby, fitted[index] + readings.seasonal[index])

    count = len(observed)
    if direction in ("increasing", "decreasing") or (direction == "unknown" and regime.is_moving):
        # A jump at the start belongs to the regime only if it goes in the same direction.
        includes_jump = (fitted[regime.start] - fitted[regime.start - 1]) * regime.slope.value > 0
        first = regime.start - 1 if includes_jump else regime.start
        before = reading_at(first, first, count)
        after = reading_at(count - 1, first, count)
        return wording.Change(before, after, is_ongoing=True) if (after - before) * regime.slope.value > 0 else None
    previous = max((position for position, _ in regime.line.breaks if position < regime.start), default=0)
    change = _change_point(readings, previous, regime.start, count)
    before = closest_reading(observed[previous : regime.start], change.before)
    if not math.isclose(fitted[previous], fitted[regime.start - 1]):
        # The median of a slope is neither where it began nor where it ended.
        is_jump = Break(regime.start, BreakKind.JUMP) in regime.line.breaks
        before = reading_at(regime.start - 1 if is_jump else previous, previous, regime.start)
    after = closest_reading(observed[regime.start :], change.after)
    return wording.Change(before, after, is_ongoing=False)


def _most_extreme_first(series: Series, outliers: Mask) -> list[wording.Outlier]:
    median = np.nanmedian(series.values[~outliers])
    readings = map(wording.Outlier, series.times[outliers].tolist(), series.values[outliers].tolist(), strict=False)
    return sorted(readings, key=lambda reading: -abs(reading.value - median))


def _remove_seasons(prepared: PreparedSeries) -> Floats:
    """Return the seasonally adjusted readings.

    Jumps and bends would distort the estimates of the seasons, and the seasons hide them. They are therefore estimated
    in turn (backfitting).
    """
    series = prepared.series
    if not prepared.periods:
        return series.values

    def adjust(level: Floats, *, rescale: bool) -> Floats:
        adjusted = series.values - level
        for period in prepared.periods:
            adjusted = without_season(adjusted, prepared.outliers, period, rescale=rescale)
        return adjusted + level

    level = _permanent_shift(prepared.values, prepared.periods[-1])
    readings = _readings(series, np.where(prepared.outliers, np.nan, adjust(level, rescale=False)))
    if len(readings.values) >= MIN_READINGS:
        level = np.interp(series.times, readings.times, find_regime(readings.positions, readings.values).line.fitted)
    return adjust(level, rescale=True)


def _permanent_shift(values: Floats, period: int) -> Floats:
    """Return the step function that best fits the residuals remaining after fitting a line and the season.

    The result has the shape (n,) and is 0 before its jump, or everywhere if it explains too little of their variance.

    The line and the season are projected out of both the readings and the step function (the Frisch-Waugh-Lovell
    theorem). With suffix sums, all possible positions of the jump are then evaluated at once.
    """
    count = len(values)
    has_reading = np.isfinite(values)

    def suffix_sums(column: Floats) -> Floats:
        return np.asarray(np.cumsum(column[::-1], axis=0)[::-1])

    def subtract_phase_means(column: Floats) -> Floats:
        return np.where(has_reading, column - seasonal_means(np.where(has_reading, column, np.nan), period), 0.0)

    line = subtract_phase_means(np.arange(count, dtype=np.float64))
    residuals = subtract_phase_means(values)
    if not line.any() or not residuals.any():
        return np.zeros(count)
    residuals = residuals - line * (line @ residuals) / (line @ line)

    # For each position of the jump, compute the squared norm of the step function after projecting out the line and the
    # season.
    has_reading_by_cycle = np.zeros((math.ceil(count / period), period))
    has_reading_by_cycle.reshape(-1)[:count] = has_reading
    norm_terms = has_reading_by_cycle * (
        1 - (2 * suffix_sums(has_reading_by_cycle) - 1) / np.maximum(has_reading_by_cycle.sum(axis=0), 1)
    )
    step_norms = suffix_sums(norm_terms.reshape(-1)[:count]) - suffix_sums(line) ** 2 / (line @ line)

    heights = np.divide(
        suffix_sums(residuals), step_norms, out=np.zeros(count), where=step_norms > _ROUNDING_TOLERANCE * count
    )
    explained_squares = heights * suffix_sums(residuals)
    if explained_squares.max() <= _MIN_SHIFT_VARIANCE_FRACTION * float(residuals @ residuals):
        return np.zeros(count)
    # With two days of data, a jump at a given time of day fits equally well on either day. Break the tie in favor of
    # the position with the larger difference between adjacent readings.
    jumps = np.nan_to_num(np.abs(np.diff(values, prepend=np.nan)))
    best_index = int(np.argmax(explained_squares / explained_squares.max() + jumps / max(jumps.max(), 1e-300) / 1_000))
    return np.where(np.arange(count) >= best_index, float(heights[best_index]), 0.0)


def _resample_sparse(series: Series) -> Series:
    """Resample a sparse series by averaging, so that its step is the median distance between its readings.

    This is necessary because autocorrelation can only be estimated from readings in adjacent steps.
    """
    reading_indices = np.flatnonzero(np.isfinite(series.values))
    spacing = int(np.median(np.diff(reading_indices))) if len(reading_indices) > 1 else 1
    if spacing == 1:
        return series
    counts = np.bincount(reading_indices // spacing)
    sums = np.bincount(reading_indices // spacing, weights=series.values[reading_indices])
    means = np.divide(sums, counts, out=np.full(len(sums), np.nan), where=counts > 0)
    return Series.regular(float(series.times[0]), series.step * spacing, means)


def _classify(fit: _Fit, level: float, steps: float, steps_per_hour: float) -> tuple[TrendDirection, float]:
    """Return the direction of a trend and the confidence in it.

    Args:
        fit: The result of the trend test.
        level: The median of the absolute readings.
        steps: The number of steps from the first reading to the last.
        steps_per_hour: The number of steps in an hour.
    """
    if fit.is_inconclusive:
        return "unknown", 0.0
    test = fit.decisive
    # With thousands of readings, even a tiny slope is significant, and a metric always differs a little from one day to
    # the next. A trend must therefore also be large compared with the spread of the residuals.
    spread = MAD_TO_SIGMA * float(np.median(np.abs(test.residuals - np.median(test.residuals))))
    probability_rising = test.probability_rising if abs(test.slope) * steps > MIN_CHANGE_DEVIATIONS * spread else 0.5
    if probability_rising > 1 - fit.significance_level / 2:
        return "increasing", probability_rising
    if probability_rising < fit.significance_level / 2:
        return "decreasing", 1 - probability_rising
    deviation = float(np.std(test.residuals))
    within_noise = min(_RELEVANT_DEVIATIONS * deviation, VOLATILITY_THRESHOLD * level)
    relevant_change = max(RELEVANT_CHANGE * level, deviation, within_noise)
    relevant_slope = relevant_change / max(steps, steps_per_hour)
    if max(-test.low, test.high) > relevant_slope:
        return "unknown", 0.0
    probability_flat = test.probability_within(relevant_slope)
    probability_stable = _probability_stable(test.residuals, test.autocorrelation, level)
    if probability_stable >= 0.5:
        return "stable", probability_flat * probability_stable
    return "volatile", probability_flat * (1 - probability_stable)


def _isolated_outliers(values: Floats) -> npt.NDArray[np.bool_]:
    """Return a mask of the extreme values. The mask is all False if more than 1% of the values are extreme."""
    distances = np.abs(values - np.median(values))
    is_extreme = distances > _OUTLIER_DEVIATIONS * MAD_TO_SIGMA * np.median(distances)
    return is_extreme if is_extreme.mean() <= _MAX_OUTLIER_FRACTION else np.zeros(len(values), dtype=np.bool_)


def _probability_stable(residuals: Floats, autocorrelation: Autocorrelation, level: float) -> float:
    """Return the probability that the true standard deviation is below `VOLATILITY_THRESHOLD` times `level`.

    The scaled sample variance has a χ² distribution. Under AR(1) errors, its effective degrees of freedom are
    (n − 2)(1 − ρ²)/(1 + ρ²) (Bayley & Hammersley 1946).
    """
    if level <= 0:
        return 0.0
    degrees = max(1.0, (autocorrelation.count - 2) * (1 - autocorrelation.rho**2) / (1 + autocorrelation.rho**2))
    return float(chdtrc(degrees, degrees * float(np.var(residuals)) / (VOLATILITY_THRESHOLD * level) ** 2))


def _excess_kurtosis(residuals: Floats) -> float:
    """Return the kurtosis of the residuals minus that of a normal distribution, which is 3."""
    largest = float(np.abs(residuals).max())
    if largest == 0:
        return 0.0
    residuals = residuals / largest  # Scaling keeps the fourth powers finite in any unit.
    return float(np.mean(residuals**4)) / float(np.mean(residuals**2)) ** 2 - 3


def _too_few_readings(metric: str, count: int) -> Trend:
    return _untested_trend(metric, "unknown", 0.0, count, wording.too_few_readings(count, MIN_READINGS))


def _untested_trend(metric: str, direction: TrendDirection, confidence: float, readings: int, sentence: str) -> Trend:
    return Trend(
        metric=metric,
        direction=direction,
        since=None,
        confidence=confidence,
        rate_per_hour=0.0,
        rate_low=0.0,
        rate_high=0.0,
        p_value=1.0,
        test="none",
        relative_deviation=0.0,
        readings=readings,
        effective_sample_size=float(readings),
        summary=sentence,
    )
