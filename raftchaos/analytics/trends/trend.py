"""Finds the trend of a series: its direction, rate, confidence and change points.

A *change point* is a reading at which the level or the slope changes, and a *level shift* is a jump to a new level. A
*season* is a pattern that repeats. Each repetition is a *cycle*, and a position within the cycle is a *phase*. Adjacent
readings are usually correlated, with the lag-1 autocorrelation ρ. The *effective sample size* is the number of
independent readings that would carry the same information.

Long series are downsampled first, which bounds the cost of the quadratic algorithms.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Sequence
from typing import Literal

import numpy as np
import numpy.typing as npt
from msgspec.structs import replace

from raftchaos.analytics.forecasts.preparation import MIN_READINGS, PreparedSeries, prepare
from raftchaos.analytics.forecasts.seasonality import seasonal_means
from raftchaos.analytics.forecasts.wording import duration, reading_count
from raftchaos.analytics.series import MAD_TO_SIGMA, Floats, Series
from raftchaos.analytics.trends.autocorrelation import Autocorrelation
from raftchaos.analytics.trends.changepoints import change_points
from raftchaos.analytics.trends.seasons import without_season
from raftchaos.analytics.trends.significance import SlopeTest, drift_test, least_squares, mann_kendall
from raftchaos.model.api.analytics import ChangePoint, Trend, TrendDirection

MAX_POINTS = 1_440
"""A series with more readings is downsampled to at most this many points, by averaging adjacent readings."""
MIN_EFFECTIVE_SIZE = 8.0
"""The minimum effective sample size. Below it, the tests exceed their nominal false positive rate."""
SIGNIFICANCE_LEVEL = 0.05
"""The two-sided significance level of the trend tests."""
MIN_CHANGE_DEVIATIONS = 1.0
"""To count as a trend, the total change must exceed this many robust standard deviations of the residuals."""
RELEVANT_CHANGE = 0.1
"""A slope is relevant if it changes a series by this fraction of its median, and by more than its standard deviation.

The change is taken over the length of the series, but at least an hour: within minutes, even a steep rise adds little.
"""
VOLATILITY_THRESHOLD = 0.3
"""A series without a trend is volatile if its standard deviation exceeds this fraction of its median."""
_LEVEL_SHIFT_PENALTY = 4.0
"""The penalty for a level shift or a change point in the Bayesian information criterion, in units of log n."""
_DRIFT_SIGNIFICANCE_LEVEL = 1e-3
"""The two-sided significance level of the drift test, which tests the mean difference between adjacent readings.

It is stricter than `SIGNIFICANCE_LEVEL`, because the drift test reports trends more readily than the other tests.
"""
_OUTLIER_DEVIATIONS = 10.0
_MAX_OUTLIER_FRACTION = 0.01
_HEAVY_TAIL_KURTOSIS = 3.0
"""If the residuals' excess kurtosis exceeds this value, the rank-based Mann-Kendall test replaces least squares."""
_HOUR = 3_600.0
_ROUNDING_TOLERANCE = 1e-9
_MIN_SHIFT_VARIANCE_FRACTION = 0.3
"""The fraction of the residual variance that a permanent level shift must explain to be considered.

The residual variance is the variance remaining after fitting a line and the season.
"""
_RATE_UNITS = (
    (730 * 24, "a year", 365.25 * 24),
    (72, "a day", 24.0),
    (0.5, "an hour", 1.0),
    (0, "a minute", 1 / 60),
)
"""The units for rates, as (minimum length of the series in hours, wording, hours per unit)."""
_TestName = Literal["generalizedLeastSquares", "mannKendall"]


def find_trend(series: Series, metric: str = "value", periods: Sequence[int] | None = None) -> Trend:
    """Return the trend of a series. `periods` are the lengths of its seasons in steps; by default they are detected.

    The detected seasons are removed with STL (seasonal-trend decomposition using LOESS). Outliers are left out, so an
    outage is reported through change points, not as a trend. A long series is downsampled to at most `MAX_POINTS`
    points.

    - *increasing* or *decreasing* if the slope is significant at the 5% level and the total change exceeds the
      variation around the line. The confidence is the probability that the slope has this sign.
    - *stable* or *volatile* if the slope's interval excludes a relevant slope (`RELEVANT_CHANGE`), depending on whether
      the standard deviation around the line is below 30% of the median. The confidence is the probability of both.
    - *unknown* otherwise, and with fewer than 10 readings or an effective sample size below 8.
    """
    if periods is None:
        series = _resample_sparse(series)
    count = int(np.isfinite(series.values).sum())
    if count < MIN_READINGS:
        return _too_few_readings(metric, count)
    prepared = prepare(series, periods)
    adjusted = _remove_seasons(prepared)
    is_seasonal = bool(prepared.periods)
    # If all other readings are equal, the outliers are all that there is to describe.
    if not prepared.outliers.any() or np.nanmin(prepared.values) == np.nanmax(prepared.values):
        return _adjusted_trend(series, adjusted, metric, is_seasonal=is_seasonal)
    trend = _adjusted_trend(series, np.where(prepared.outliers, np.nan, adjusted), metric, is_seasonal=is_seasonal)
    changes = _describe_changes(series, adjusted)
    times, values, _ = downsample(series.times, adjusted, series.step)
    outage = "" if trend.change_points else _best_level_shift(times, values, changes, metric)[1]
    sentence = outage + trend.summary if outage else trend.summary + _outlier_note(prepared)
    return replace(trend, change_points=changes, summary=sentence)


def _adjusted_trend(series: Series, adjusted: Floats, metric: str, *, is_seasonal: bool) -> Trend:
    """Return the trend of `adjusted`, the seasonally adjusted values of `series`."""
    times, values, step = downsample(series.times, adjusted, series.step)
    if len(values) < MIN_READINGS:
        return _too_few_readings(metric, len(values))
    if np.ptp(values) == 0:
        if is_seasonal:
            sentence = f"{metric} only follows its seasonal pattern, around {values[0]:.4g}"
        else:
            sentence = f"{metric} never changed: it is {values[0]:g}"
        return _untested_trend(metric, "stable", 1.0, len(values), sentence)

    # `decisive_fit` determines the direction, and `rate_fit` the reported rate. First try a line with a level shift.
    positions = np.round((times - times[0]) / step)
    changes = _describe_changes(series, adjusted)
    level_shift, preamble = _best_level_shift(times, values, changes, metric)
    decisive_fit = rate_fit = least_squares(positions, values, level_shift)
    test_name: _TestName = "generalizedLeastSquares"

    # Without a useful level shift, fit a plain line. The rate then comes from the robust Theil-Sen estimator.
    if level_shift is None or _is_inconclusive(decisive_fit):
        preamble = ""
        linear_fit = least_squares(positions, values)
        rate_fit = mann_kendall(positions, values)
        if _excess_kurtosis(linear_fit.residuals) > _HEAVY_TAIL_KURTOSIS:
            test_name = "mannKendall"
        decisive_fit = rate_fit if test_name == "mannKendall" else linear_fit
        # If the Theil-Sen slope is 0 or has the opposite sign to the least-squares slope, report the rate of
        # `decisive_fit` instead. For example, most error counts are 0, which makes the Theil-Sen slope 0.
        if rate_fit.slope * linear_fit.slope <= 0:
            rate_fit = decisive_fit

    # If the residuals are too correlated to test the slope, test for drift instead. If that test finds no trend,
    # analyze only the readings since the last change point.
    if _is_inconclusive(decisive_fit):
        increments = np.diff(values) / np.diff(positions)
        jumps = _isolated_outliers(increments)  # A counter jumps when its process restarts.
        drift_fit = drift_test(increments[~jumps])
        if drift_fit.p_value < _DRIFT_SIGNIFICANCE_LEVEL and not _is_inconclusive(drift_fit):
            decisive_fit = rate_fit = drift_fit
            test_name = "generalizedLeastSquares"
            jump_count = int(jumps.sum())
            noun = "jump" if jump_count == 1 else "jumps"
            preamble = f"apart from {jump_count} {noun}, " if jump_count else ""
        elif changes:
            latest_trend = _trend_since_last_change(series, adjusted, changes, metric, is_seasonal=is_seasonal)
            if latest_trend.direction != "unknown":
                return latest_trend

    median_level = float(np.median(np.abs(values)))
    steps_per_hour = _HOUR / step
    direction, confidence = _classify(decisive_fit, median_level, float(positions[-1]), steps_per_hour)
    # After "<metric> went from ... to ...; apart from that ", the metric's name is not repeated.
    subject = "it" if preamble.endswith("that ") else metric
    description = _describe_trend(
        subject,
        direction,
        confidence,
        decisive_fit,
        rate_fit.slope * steps_per_hour,
        float(np.ptp(times)),
        is_seasonal=is_seasonal,
        is_mostly_zero=median_level == 0,
    )
    return Trend(
        metric=metric,
        direction=direction,
        confidence=confidence,
        rate_per_hour=rate_fit.slope * steps_per_hour,
        rate_low=rate_fit.low * steps_per_hour,
        rate_high=rate_fit.high * steps_per_hour,
        p_value=min(1.0, decisive_fit.p_value),
        test=test_name,
        relative_deviation=float(np.std(decisive_fit.residuals)) / median_level if median_level > 0 else 0.0,
        readings=len(values),
        effective_sample_size=decisive_fit.autocorrelation.effective_size,
        change_points=changes,
        summary=preamble + description,
    )


def _is_inconclusive(fit: SlopeTest) -> bool:
    return fit.autocorrelation.effective_size < MIN_EFFECTIVE_SIZE


def _best_level_shift(
    times: Floats, values: Floats, changes: tuple[ChangePoint, ...], metric: str
) -> tuple[Floats | None, str]:
    """Find the temporary or permanent level shift that fits the readings best.

    Return an indicator of shape (n,) that is 1 during the shift, and the start of a sentence that describes the shift.
    Return (None, "") if no shift fits better than a straight line.

    Modeling the shift keeps a one-time event, such as an outage or a deployment that slows all requests, from being
    reported as a continuing trend.
    """
    if not changes:
        return None, ""
    line = np.polynomial.Polynomial.fit(times, values, 1)
    best_squares = float(np.sum((values - line(times)) ** 2))
    indicator = None
    preamble = ""
    # The information criterion is n log(sum of squares), plus a penalty per shift. Apply that penalty by scaling down
    # the line's sum of squares. A shift is then better if its sum of squares is below the scaled value.
    best_squares *= float(len(values)) ** (-_LEVEL_SHIFT_PENALTY / len(values))
    temporary_shifts = [(change, later.at) for change, later in itertools.pairwise(changes)]
    for change, end in [*temporary_shifts, *((change, np.inf) for change in changes)]:
        is_shifted = (times >= change.at) & (times < end)
        if is_shifted.all() or not is_shifted.any():
            continue
        squares = sum(float(np.sum((values[side] - values[side].mean()) ** 2)) for side in (is_shifted, ~is_shifted))
        if squares < best_squares:
            best_squares = squares
            indicator = is_shifted.astype(np.float64)
            duration_text = f" for {duration(end - change.at)}" if end < np.inf else ""
            preamble = f"{metric} went from {change.before:.4g} to {change.after:.4g}{duration_text}; apart from that "
    return indicator, preamble


def _remove_seasons(prepared: PreparedSeries) -> Floats:
    """Return the seasonally adjusted readings. A permanent level shift is kept out of the estimates of the seasons."""
    if not prepared.periods:
        return prepared.series.values
    shift = _permanent_shift(prepared.values, prepared.periods[-1])
    adjusted = prepared.series.values - shift
    for period in prepared.periods:
        adjusted = without_season(adjusted, prepared.outliers, period)
    return adjusted + shift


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
    return np.where(np.arange(count) >= best_index, heights[best_index], 0.0)


def _trend_since_last_change(
    series: Series, adjusted: Floats, changes: tuple[ChangePoint, ...], metric: str, *, is_seasonal: bool
) -> Trend:
    """Return the trend since the last change point. Used if the overall trend is inconclusive."""
    since = changes[-1].at
    trend = _adjusted_trend(
        series.between(since, np.inf), adjusted[series.times >= since], metric, is_seasonal=is_seasonal
    )
    elapsed = duration(float(series.times[-1]) + series.step - since)
    return replace(trend, change_points=changes, summary=f"since its last change, {elapsed} ago: {trend.summary}")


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


def downsample(times: Floats, values: Floats, step: float) -> tuple[Floats, Floats, float]:
    """Drop the gaps from a series and downsample it if it is long. Return the new times, values and step.

    If there are more than `MAX_POINTS` readings, they are averaged in blocks of equal length. A block is dropped unless
    it has more than half as many readings as is usual.
    """
    has_reading = np.isfinite(values)
    block_size = math.ceil(len(values) / MAX_POINTS) if has_reading.sum() > MAX_POINTS else 1
    if block_size == 1:
        return times[has_reading], values[has_reading], step
    block = np.arange(len(values)) // block_size
    counts = np.bincount(block[has_reading], minlength=int(block[-1]) + 1)
    sums = np.bincount(block[has_reading], weights=values[has_reading], minlength=len(counts))
    is_usable = counts > np.median(counts[counts > 0]) / 2
    starts = times[0] + step * block_size * np.flatnonzero(is_usable)
    return starts, sums[is_usable] / counts[is_usable], step * block_size


def _classify(fit: SlopeTest, level: float, steps: float, steps_per_hour: float) -> tuple[TrendDirection, float]:
    """Return the direction of a trend and the confidence in it.

    Args:
        fit: The result of the trend test.
        level: The median of the absolute readings.
        steps: The number of steps from the first reading to the last.
        steps_per_hour: The number of steps in an hour.
    """
    if _is_inconclusive(fit):
        return "unknown", 0.0
    # With thousands of readings, even a tiny slope is significant, and a metric always differs a little from one day to
    # the next. A trend must therefore also be large compared with the spread of the residuals.
    spread = MAD_TO_SIGMA * float(np.median(np.abs(fit.residuals - np.median(fit.residuals))))
    probability_rising = fit.probability_rising if abs(fit.slope) * steps > MIN_CHANGE_DEVIATIONS * spread else 0.5
    if probability_rising > 1 - SIGNIFICANCE_LEVEL / 2:
        return "increasing", probability_rising
    if probability_rising < SIGNIFICANCE_LEVEL / 2:
        return "decreasing", 1 - probability_rising
    relevant_slope = max(RELEVANT_CHANGE * level, float(np.std(fit.residuals))) / max(steps, steps_per_hour)
    if max(-fit.low, fit.high) > relevant_slope:
        return "unknown", 0.0
    probability_flat = fit.probability_within(relevant_slope)
    probability_stable = _probability_stable(fit.residuals, fit.autocorrelation, level)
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
    from scipy.stats import chi2

    if level <= 0:
        return 0.0
    degrees = max(1.0, (autocorrelation.count - 2) * (1 - autocorrelation.rho**2) / (1 + autocorrelation.rho**2))
    return float(chi2.sf(degrees * float(np.var(residuals)) / (VOLATILITY_THRESHOLD * level) ** 2, degrees))


def _excess_kurtosis(residuals: Floats) -> float:
    """Return the kurtosis of the residuals minus that of a normal distribution, which is 3."""
    largest = float(np.abs(residuals).max())
    if largest == 0:
        return 0.0
    residuals = residuals / largest  # Scaling keeps the fourth powers finite in any unit.
    return float(np.mean(residuals**4)) / float(np.mean(residuals**2)) ** 2 - 3


def _describe_changes(series: Series, adjusted: Floats) -> tuple[ChangePoint, ...]:
    """Return the time of each change point in the seasonally adjusted readings, with the levels before and after it.

    The adjusted levels may differ from any value that users have seen. To make them recognizable, the same seasonal
    offset is added to both: the median seasonal component of the shorter of the two adjacent segments.
    """
    times, values, _ = downsample(series.times, adjusted, series.step)
    _, seasonal_component, _ = downsample(series.times, series.values - adjusted, series.step)
    change_indices = change_points(values)
    bounds = [0, *change_indices, len(values)]
    changes = []
    for begin, point, end in zip(bounds, change_indices, bounds[2:], strict=False):
        shorter_segment = slice(begin, point) if point - begin < end - point else slice(point, end)
        seasonal_offset = np.median(seasonal_component[shorter_segment])
        segments = values[begin:point], values[point:end]
        levels = [float(np.median(segment)) for segment in segments]
        if levels[0] == levels[1]:  # The medians can be equal: most error counts may be 0 on both sides.
            levels = [float(np.mean(segment)) for segment in segments]
        before, after = (level + float(seasonal_offset) for level in levels)
        changes.append(ChangePoint(at=float(times[point]), before=before, after=after))
    return tuple(changes)


def _outlier_note(prepared: PreparedSeries) -> str:
    """Return a clause that mentions the outliers, of which there must be at least one."""
    outliers = prepared.series.values[prepared.outliers]
    count = len(outliers)
    most_extreme = outliers[np.argmax(np.abs(outliers - np.nanmedian(prepared.values)))]
    subject = "1 reading is" if count == 1 else f"{count} readings are"
    return f"; {subject} far from the rest, such as {most_extreme:.7g}"


def _too_few_readings(metric: str, count: int) -> Trend:
    sentence = f"not enough data: {reading_count(count)}, at least {MIN_READINGS} are needed"
    return _untested_trend(metric, "unknown", 0.0, count, sentence)


def _untested_trend(metric: str, direction: TrendDirection, confidence: float, readings: int, sentence: str) -> Trend:
    return Trend(
        metric=metric,
        direction=direction,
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


def _describe_trend(
    metric: str,
    direction: TrendDirection,
    confidence: float,
    fit: SlopeTest,
    rate_per_hour: float,
    series_seconds: float,
    *,
    is_seasonal: bool,
    is_mostly_zero: bool,
) -> str:
    effective_size = fit.autocorrelation.effective_size
    if _is_inconclusive(fit):
        count = fit.autocorrelation.count
        return (
            f"not enough independent data: the {count} readings are equivalent to {effective_size:.0f} independent ones"
        )
    if direction == "unknown":
        return f"it is too early to tell whether {metric} has a trend"
    confidence_text = f"{100 * min(confidence, 0.9999):.4g} % sure"
    if direction in ("increasing", "decreasing"):
        unit, hours = next(
            (unit, hours) for min_hours, unit, hours in _RATE_UNITS if series_seconds >= min_hours * _HOUR
        )
        return f"{metric} is {direction} by {abs(rate_per_hour) * hours:.3g} {unit} ({confidence_text})"
    comparison = "less" if direction == "stable" else "more"
    qualifier = "apart from its seasons " if is_seasonal else ""
    variation = f"{qualifier}it varies by {comparison} than {100 * VOLATILITY_THRESHOLD:.0f} % of its median"
    if is_mostly_zero:
        return f"{metric} is {direction}: no trend, and most of its readings are 0"
    return f"{metric} is {direction}: no trend, and {variation} ({confidence_text})"
