"""The forecasting model for several days of readings at steps of minutes or seconds.

At such steps, ARIMA describes the last minutes well and tomorrow badly. Here STL and ARIMA therefore see only the
median of each hour (temporal aggregation, Nikolopoulos et al. 2011). A forecast is the sum of:

1. The drift, if `growth` finds one.
2. The seasons that `profiles` selects, measured around the trend of STL and at the full resolution.
3. The level: ARIMA's forecast of what remains, which without a drift is averaged with yesterday's course
   (Bates & Granger 1969).
4. The distance of the latest readings from that level, which fades.

A backtest decides how long the latest readings count, and its errors give the intervals. The hourly medians take the
place of a search for outliers.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np

from raftchaos.analytics.forecasts import wording
from raftchaos.analytics.forecasts.arima import Arima, FitError, Order, fit_arima
from raftchaos.analytics.forecasts.backtest import Backtest
from raftchaos.analytics.forecasts.blocks import DAY, HOUR, block_medians, blocks, steps_in
from raftchaos.analytics.forecasts.calibration import Calibration, calibrate
from raftchaos.analytics.forecasts.cleanups import Cleanup
from raftchaos.analytics.forecasts.decomposition import Components, components_of, fill_gaps
from raftchaos.analytics.forecasts.growth import Growth, find_growth
from raftchaos.analytics.forecasts.lazy_libraries import lazy_libraries
from raftchaos.analytics.forecasts.prediction import Z_95, Prediction
from raftchaos.analytics.forecasts.preparation import PreparedSeries, trim_gaps
from raftchaos.analytics.forecasts.profiles import SeasonEstimator
from raftchaos.analytics.forecasts.seasonality import interpolated
from raftchaos.analytics.series import Floats, Series

_MIN_DAYS: Final = 2  # one to estimate a daily season from, and one to test it
_MAX_STEP: Final = 900.0  # an hour of fewer than four readings has no robust median
_BACKTEST_DAYS: Final = 8
_ORIGIN_HOURS: Final = 5  # between origins; this does not divide a day, so that they cover all of its times
_SELECTION_ORIGINS: Final = 13  # at most this many are used to compare seasons
_TYPICAL_DAYS: Final = 7
_USUAL_LEVEL_DAYS: Final = 2
_SHIFT_HOURS: Final = 3
_SHIFT_RANGES: Final = 4.0  # a mean of `_SHIFT_HOURS` this many daily ranges from the usual level is a level shift
_MAX_ARIMA_HOURS: Final = 336
# Choosing this weight by the backtest gives larger errors, because a week has too few days to choose by.
_YESTERDAY_WEIGHT: Final = 0.5
_YESTERDAY_FADE_HOURS: Final = 12.0  # the time constant with which today's distance from yesterday fades
_LATEST_READINGS: Final = 3  # their median ignores a single spike
_FADE_HOURS: Final = (0.01, 0.25, 1.0, 4.0)  # the candidate time constants for the latest readings
_LEAD_GROUPS: Final = 5  # the errors are pooled in this many ranges of steps ahead
_WINSORIZED_QUANTILE: Final = 0.85
_MAX_SCORE: Final = 4.0  # in standard deviations; a larger error is an incident, whose size must not widen intervals
_STL_JUMP: Final = 6  # LOESS is evaluated at every sixth hour
_STL_ROBUST_ITERATIONS: Final = 3
_REVERTING: Final = Order(1, 0, 1, constant=False)
_WANDERING: Final = Order(0, 1, 1, constant=False)


class _Level(NamedTuple):
    """The state, at one origin, of the series without its drift and seasons."""

    latest: float
    next_hour: float
    """The forecast of ARIMA."""
    usual: float
    """The level to which the series returns."""
    yesterday: Floats
    """The hourly levels of the last day."""
    change_in_a_day: float
    daily_range: float
    """The distance from the lowest to the highest hourly level on a typical day."""


class _Weights(NamedTuple):
    """How the parts of a `_Level` are combined into a forecast."""

    persistence: float
    """The share of the distance from the usual level that remains after an hour."""
    yesterday: float
    fade_hours: float

    def forecast(self, level: _Level, hours: Floats) -> Floats:
        """Return the level at each of `hours` after the first predicted step, beginning with 0."""
        path = level.usual + (level.next_hour - level.usual) * self.persistence**hours
        if self.yesterday:
            repeated = level.yesterday[hours.astype(int) % len(level.yesterday)]
            repeated = repeated + level.change_in_a_day * np.exp(-hours / _YESTERDAY_FADE_HOURS)
            # The bound keeps yesterday's incident or level shift from being predicted again.
            path = path + self.yesterday * np.clip(repeated - path, -level.daily_range, level.daily_range)
        return np.asarray(path + (level.latest - path[0]) * np.exp(-(hours + hours[1]) / self.fade_hours))


@dataclass(frozen=True, eq=False, kw_only=True)
class AggregatedModel:
    """A fitted model. See `ForecastModel` for the attributes that all models have."""

    history: PreparedSeries
    cleanups: tuple[Cleanup, ...]
    failures: dict[Order, str]
    components: Components
    """The decomposition of `history` up to its last reading."""
    growth: Growth | None
    arima: Arima
    level: _Level
    weights: _Weights
    deviations: Floats
    """The robust standard deviation of the backtest's errors at each step ahead, for one day."""
    calibration: Calibration | None

    @property
    def periods(self) -> tuple[int, ...]:
        """The lengths of the seasons in steps, shortest first."""
        return tuple(self.components.seasonal)

    @property
    def name(self) -> str:
        """The name of the model for readers."""
        return wording.aggregated_model_name(self.periods, self.arima.order, has_drift=bool(self.drift_per_second))

    @property
    def drift_per_second(self) -> float:
        """The growth that has won a backtest, or else 0."""
        step = self.history.series.step
        return self.growth.rate / (steps_in(HOUR, step) * step) if self.growth else 0.0

    def predict(self, horizon: int) -> Prediction:
        """Forecast the `horizon` steps after the end of the series, even if it ends with a gap."""
        series = self.history.series
        gap = len(series) - len(self.components.trend)
        steps = np.arange(gap + horizon + 1)
        hours = steps / steps_in(HOUR, series.step)
        location = self.weights.forecast(self.level, hours)
        for period, season in self.components.seasonal.items():
            location += season[-period:][steps % period]
        if self.growth:
            location += self.growth.line(hours)
        trend_deviation = self.growth.deviation_at(hours) if self.growth else self._deviation_after_a_day(hours)
        predicted = slice(gap, gap + horizon)
        measured_steps = np.minimum(steps[predicted], len(self.deviations) - 1)
        return Prediction(
            times=series.end + series.step * np.arange(horizon, dtype=np.float64),
            step=series.step,
            location=location[predicted],
            deviation=self.deviations[measured_steps],
            log_scale=False,
            degrees_of_freedom=series.reading_count,
            calibration=self.calibration,
            trend_deviation=trend_deviation[predicted],
        )

    def _deviation_after_a_day(self, hours: Floats) -> Floats:
        """Return the uncertainty that ARIMA adds after the day that the backtest covers."""
        day = len(self.level.yesterday)
        later_hours = np.arange(day, max(day, hours[-1]) + 1)
        persistence = self.weights.persistence
        responses = self.arima.sigma * (persistence + self.arima.ma.sum()) * persistence**later_hours
        return np.asarray(np.sqrt(np.interp(hours, later_hours, np.cumsum(responses**2), left=0.0)))


def suits_aggregation(series: Series) -> bool:
    """Return whether a series has short enough steps, and readings in enough hours, for this model."""
    if series.step > _MAX_STEP:
        return False
    recorded_hours = np.unique(series.times[np.isfinite(series.values)] // HOUR)
    return len(recorded_hours) * HOUR >= _MIN_DAYS * DAY


def fit_aggregated(series: Series, periods: Sequence[int] | None, cleanups: tuple[Cleanup, ...]) -> AggregatedModel:
    """Fit the model to a series that `suits_aggregation`, begins with a reading, and has had its `cleanups` removed.

    `periods` are the lengths of candidate seasons in steps, or None to detect them.
    """
    readings = trim_gaps(series).values
    count = len(readings)
    hour = steps_in(HOUR, series.step)
    day = steps_in(DAY, series.step)
    growth = find_growth(block_medians(readings, hour), round(day / hour))
    line = growth.line(np.arange(-count, 0) / hour) if growth else np.zeros(count)
    values = readings - line

    estimator = SeasonEstimator(values=values, trend=_trend(values, hour, day), hour=hour, day=day)
    origins = _origins(values, hour, day)
    shapes = estimator.select(origins[:: math.ceil(len(origins) / _SELECTION_ORIGINS)], periods)
    seasonal = estimator.seasons(shapes, count, 0)
    adjusted = values - sum(seasonal.values())
    arima, next_hours, failures = _fit_levels(block_medians(adjusted, hour), round(day / hour), growth is not None)

    levels = []
    futures = []
    padded = np.append(values, np.full(day, np.nan))
    for origin in origins:
        deseasonalized = padded[: origin + day] - sum(estimator.seasons(shapes, origin, day).values())
        levels.append(_level(deseasonalized[:origin], next_hours[origin // hour], hour, day))
        futures.append(deseasonalized[origin:])
    weights, errors = _select_weights(arima, levels, np.array(futures), hour)
    deviations = _deviations(errors)
    scores = np.clip(errors / np.where(deviations > 0, deviations, np.nan), -_MAX_SCORE, _MAX_SCORE)
    backtest = Backtest(scores, np.add.outer(origins, np.arange(day)))
    trend = _trend(adjusted, hour, day) if max(seasonal, default=0) > day else estimator.trend
    return AggregatedModel(
        history=PreparedSeries(series, tuple(seasonal), np.zeros(len(series), dtype=np.bool_)),
        cleanups=cleanups,
        failures=failures,
        components=components_of(readings, trend + line, seasonal),
        growth=growth,
        arima=arima,
        level=_level(adjusted, next_hours[-1], hour, day),
        weights=weights,
        deviations=deviations,
        calibration=calibrate(backtest, [day] if day in seasonal else [], len(series)),
    )


def _trend(values: Floats, hour: int, day: int) -> Floats:
    """Return the trend that robust STL finds in the hourly medians, interpolated to the shape of `values`."""
    with lazy_libraries():
        from statsmodels.tsa.seasonal import STL

    levels = block_medians(values, hour)
    period = round(day / hour)
    center = np.nanmedian(levels)  # subtracted so that a constant stays exact
    stl = STL(
        fill_gaps(levels - center, [period]),
        period=period,
        seasonal_deg=0,
        robust=True,
        trend_jump=_STL_JUMP,
        low_pass_jump=_STL_JUMP,
    )
    trend = center + stl.fit(inner_iter=1, outer_iter=_STL_ROBUST_ITERATIONS).trend
    positions = np.arange(len(values), dtype=np.float64)
    return np.asarray(np.interp(positions, block_medians(positions, hour), trend))


def _origins(values: Floats, hour: int, day: int) -> list[int]:
    """Return the steps from which the backtest forecasts, latest first. Each begins an hour that has readings."""
    has_readings = np.isfinite(blocks(values, hour)).any(axis=1)
    starts = len(values) % hour + hour * np.flatnonzero(has_readings)
    hours_per_day = round(day / hour)
    tested = starts[hours_per_day + 1 :][-_BACKTEST_DAYS * hours_per_day :]
    return [int(start) for start in tested[-_ORIGIN_HOURS::-_ORIGIN_HOURS]]


def _fit_levels(levels: Floats, day: int, wanders: bool) -> tuple[Arima, Floats, dict[Order, str]]:
    """Fit ARIMA to n hourly levels. Also return its n + 1 forecasts of one hour ahead, and why a fit failed."""
    usual = np.nanmedian(levels[-_TYPICAL_DAYS * day :])
    first = np.flatnonzero(np.isfinite(levels))[-_MAX_ARIMA_HOURS:][0]
    order = _WANDERING if wanders else _REVERTING
    failures = {}
    try:
        arima = fit_arima(levels[first:] - usual, order)
    except FitError as error:
        failures[order] = str(error)
        arima = fit_arima(levels[first:] - usual, Order(0, 1, 0, constant=False))
    predicted, _ = arima.predict_from(levels - usual, np.arange(len(levels) + 1), 1)
    return arima, usual + predicted[:, 0], failures


def _level(adjusted: Floats, next_hour: float, hour: int, day: int) -> _Level:
    hours_per_day = round(day / hour)
    levels = interpolated(block_medians(adjusted, hour))[-_TYPICAL_DAYS * hours_per_day :]
    daily_range = float(np.median(np.ptp(blocks(levels, hours_per_day), axis=1)))
    usual = float(np.median(levels[-_USUAL_LEVEL_DAYS * hours_per_day :]))
    if abs(levels[-_SHIFT_HOURS:].mean() - usual) > _SHIFT_RANGES * daily_range:
        usual = float(levels[-1])  # Otherwise a metric that was just repaired would be expected to relapse.
    return _Level(
        latest=float(np.median(adjusted[np.isfinite(adjusted)][-_LATEST_READINGS:])),
        next_hour=next_hour,
        usual=usual,
        yesterday=levels[-hours_per_day:],
        change_in_a_day=levels[-1] - levels[-hours_per_day - 1],
        daily_range=daily_range,
    )


def _select_weights(arima: Arima, levels: Sequence[_Level], futures: Floats, hour: int) -> tuple[_Weights, Floats]:
    """Return the weights that best predict `futures`, of shape (origins, steps), and their errors of the same shape."""
    hours = np.arange(futures.shape[1]) / hour

    def errors(weights: _Weights) -> Floats:
        return np.asarray(futures - [weights.forecast(level, hours) for level in levels])

    def weighted_error(weights: _Weights) -> float:
        """The candidates differ in the first steps, so those count most."""
        lead_times = hours + hours[1]
        weighted = np.abs(errors(weights)) / lead_times
        return float(np.nanmean(weighted))

    persistence = 1.0 if arima.order.d else max(0.0, float(arima.ar.sum()))
    yesterday = 0.0 if arima.order.d else _YESTERDAY_WEIGHT
    candidates = [_Weights(persistence, yesterday, fade_hours) for fade_hours in _FADE_HOURS]
    best = min(candidates, key=weighted_error)
    return best, errors(best)


def _deviations(errors: Floats) -> Floats:
    """Return a robust standard deviation for each column of `errors`, which never falls with the steps ahead."""
    steps = np.arange(errors.shape[1])
    edges = np.geomspace(1, len(steps), _LEAD_GROUPS + 1)[1:-1].round().astype(int)
    groups = [group for group in np.split(steps, edges) if np.isfinite(errors[:, group]).any()]
    distances = np.abs(errors)
    # The first groups have too few errors for a high quantile. A winsorized mean therefore gives the shape.
    sizes = []
    for group in groups:
        pooled = distances[:, group]
        sizes.append(np.nanmean(np.minimum(pooled, np.nanquantile(pooled, _WINSORIZED_QUANTILE))))
    rising_sizes = np.minimum.accumulate(sizes[::-1])[::-1]
    shape = np.interp(steps, [group.mean() for group in groups], rising_sizes)
    if not shape.all():  # Most forecasts were exact.
        shape = np.ones(len(steps))
    return np.asarray(shape * np.nanquantile(distances / shape, 0.95) / Z_95)
