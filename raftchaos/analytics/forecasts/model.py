"""The forecasting model: a seasonal decomposition, plus ARIMA for the seasonally adjusted series.

Periods and the horizon are numbers of steps.

Several days of readings at short steps get the model of the module `aggregated`, and all other series `StlArimaModel`.
With one period, its result equals that of statsmodels' `STLForecast`. That class is not used because it supports only
one period, and no gaps. A test compares the two. A seasonal ARIMA is not used either, because it would need a state as
long as the period: 1440 for a day of minutes.

Where fluctuations grow with the level, logarithms take the place of a multiplicative model. The model is then additive
on one scale, and has intervals in closed form.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, Protocol

import numpy as np

from raftchaos.analytics.forecasts import wording
from raftchaos.analytics.forecasts.aggregated import fit_aggregated, suits_aggregation
from raftchaos.analytics.forecasts.arima import (
    FEW_READINGS,
    SMOOTHING_WITH_DRIFT,
    Arima,
    FitError,
    Order,
    Selection,
    fit_arima,
    select_arima,
)
from raftchaos.analytics.forecasts.backtest import backtest
from raftchaos.analytics.forecasts.calibration import Calibration, calibrate
from raftchaos.analytics.forecasts.cleanups import Cleanup, find_cleanups, without_cleanups
from raftchaos.analytics.forecasts.decomposition import Components, extend_seasons, readings_needed, split
from raftchaos.analytics.forecasts.excursions import ended_excursions
from raftchaos.analytics.forecasts.prediction import Z_95, Prediction
from raftchaos.analytics.forecasts.preparation import PreparedSeries, prepare, trim_gaps
from raftchaos.analytics.forecasts.regimes import regime_start
from raftchaos.analytics.forecasts.seasonality import detrended, has_recurring_jump, interpolated
from raftchaos.analytics.series import Floats, Series
from raftchaos.common.errors import UsageError

MAX_HORIZON: Final = 10_080  # steps: a week of minutes
MAX_HISTORY: Final = 20_160  # steps: two weeks of minutes, which keeps a fit within seconds; older readings are ignored

_MIN_SEASONAL_STRENGTH: Final = 0.4  # a weaker season is mostly noise, which a forecast would repeat
_LOG_SCALE_MARGIN: Final = 4.0  # in AICc; logarithms turn a drift into exponential growth, which needs clear evidence
_MIN_BACKTEST_READINGS: Final = 8  # a season is used only if this many readings follow the two cycles that it needs
_SETTLING_STEPS: Final = 100  # this far ahead, the ARMA terms no longer bend a forecast
_PLAUSIBLE_LOG_CHANGE: Final = math.log(2)  # any series may double or halve, even if it never has


class ForecastModel(Protocol):
    """A fitted model, together with the past readings from which its forecasts start."""

    @property
    def name(self) -> str:
        """The name of the model for readers."""

    @property
    def history(self) -> PreparedSeries:
        """The past readings, without the `cleanups`."""

    @property
    def cleanups(self) -> tuple[Cleanup, ...]:
        """The past clean-ups. A forecast assumes that no other follows."""

    @property
    def periods(self) -> tuple[int, ...]:
        """The lengths of the seasons in steps, shortest first."""

    @property
    def drift_per_second(self) -> float:
        """The slope of the forecast without its seasons, or 0 if the model has none."""

    @property
    def failures(self) -> dict[Order, str]:
        """The error message for each candidate ARIMA order that could not be fitted."""

    def predict(self, horizon: int) -> Prediction:
        """Forecast the `horizon` steps after the end of the series, even if it ends with a gap."""


@dataclass(frozen=True, eq=False)
class StlArimaModel:
    """A `ForecastModel` that applies STL and ARIMA to every reading."""

    history: PreparedSeries
    cleanups: tuple[Cleanup, ...]
    log_scale: bool
    """Whether `seasonal` and `arima` describe the logarithms of the readings."""
    seasonal: dict[int, Floats]
    """The seasonal components by period."""
    adjusted: Floats
    """The latest part of the seasonally adjusted series, to which `arima` was fitted."""
    arima: Arima
    calibration: Calibration | None
    failures: dict[Order, str]

    @property
    def name(self) -> str:
        """The name of the model for readers."""
        return wording.model_name(self.periods, self.arima.order, log_scale=self.log_scale)

    @property
    def periods(self) -> tuple[int, ...]:
        """The lengths of the seasons in steps, shortest first."""
        return tuple(self.seasonal)

    @property
    def drift_per_second(self) -> float:
        """The slope of the forecast without its seasons, or 0 if the model has none."""
        if self.arima.order.diffuse_states < 2:
            return 0.0
        mean, _ = self.arima.predict(self.adjusted, _SETTLING_STEPS)
        slope = float(mean[-1] - mean[-2]) / self.history.series.step
        return slope * math.exp(mean[0]) if self.log_scale else slope

    def predict(self, horizon: int) -> Prediction:
        """Forecast the `horizon` steps after the end of the series, even if it ends with a gap."""
        series = self.history.series
        mean, deviation = self.arima.predict(self.adjusted, horizon)
        order = self.arima.order
        return Prediction(
            times=series.times[-1] + series.step * np.arange(1, horizon + 1),
            step=series.step,
            location=mean + extend_seasons(self.seasonal, horizon),
            deviation=deviation,
            log_scale=self.log_scale,
            degrees_of_freedom=int(np.isfinite(self.adjusted).sum()) - order.diffuse_states - order.p - order.q,
            calibration=self.calibration,
        )


def naive_forecast(model: ForecastModel, horizon: int) -> Floats:
    """Return the forecast that a model should beat.

    It repeats the last cycle of the longest season, or the last reading if there is no season.
    """
    return np.resize(interpolated(model.history.series.values)[-max(model.periods, default=1) :], horizon)


def fit_model(series: Series, horizon: int, periods: Sequence[int] | None = None) -> ForecastModel:
    """Fit a seasonal decomposition (STL or MSTL) and ARIMA to a series, and calibrate the intervals by a backtest.

    The choice between the two models follows from the step and the length alone, since fitting both would cost eight
    times as much. `StlArimaModel` fits ARIMA to the latest 1000 readings at most, and would take the slope of those few
    days of fine readings for a drift.

    Args:
        series: At least 10 readings; gaps and outliers are missing values. The latest `MAX_HISTORY` steps are used.
        horizon: The number of steps to calibrate the intervals for, from 1 to `MAX_HORIZON`.
        periods: The lengths of candidate seasons in steps; by default they are detected. A season is ignored if it is
            weak, or if the series is too short to both estimate and backtest the season. If seasons are given,
            sudden drops are left to them, and are not taken for clean-ups.

    Raises:
        UsageError: The horizon is out of range, or the series is too short or has too many gaps.
    """
    if not 1 <= horizon <= MAX_HORIZON:
        raise UsageError(f"cannot forecast a horizon of {horizon} steps: it must be from 1 to {MAX_HORIZON}")
    series = _recent(series)
    cleanups = () if periods else find_cleanups(series)
    series = without_cleanups(series, cleanups)
    if periods:
        periods = _usable_periods(periods, len(series))
    if suits_aggregation(series):
        return fit_aggregated(series, periods, cleanups)
    return _fit_stl_arima(series, horizon, periods, cleanups)


def _fit_stl_arima(
    series: Series, horizon: int, periods: Sequence[int] | None, cleanups: tuple[Cleanup, ...]
) -> StlArimaModel:
    history = prepare(series, periods)
    components = _strong_seasons(history)
    excursions = ended_excursions(_adjust(series.values, components), history.outliers)
    if excursions.any():
        # An excursion distorts the outliers and the seasons, and may have hidden a season altogether.
        without = Series(series.times, np.where(excursions, np.nan, series.values), series.step)
        prepared = prepare(without, history.periods or (None if periods is None else ()))
        history = PreparedSeries(series, prepared.periods, prepared.outliers | excursions)
        components = _strong_seasons(history)
    adjusted = _adjust(history.values, components)
    start = regime_start(adjusted, excursions)

    readings = series.values
    log_fit = _fit_logarithms(history.values, components, start, horizon)
    if log_fit:
        components, selection = log_fit
        readings = np.log(np.where(readings <= 0, np.nanmin(history.values), readings))  # only outliers can be 0
        adjusted = _adjust(np.log(history.values), components)
    else:
        selection = select_arima(adjusted[start:])
    seasonal = components.seasonal if components else {}
    errors = backtest(readings, history.outliers, components, selection.best, start=start, horizon=horizon)
    return StlArimaModel(
        history=history,
        cleanups=cleanups,
        log_scale=log_fit is not None,
        seasonal=seasonal,
        adjusted=adjusted[start:],
        arima=selection.best,
        calibration=calibrate(errors, list(seasonal), len(series)),
        failures=selection.failures,
    )


def _recent(series: Series) -> Series:
    """Return the latest `MAX_HISTORY` steps, without a gap at their start."""
    trimmed = trim_gaps(Series(series.times[-MAX_HISTORY:], series.values[-MAX_HISTORY:], series.step))
    times = series.times[series.times >= trimmed.times[0]]
    return Series(times, np.pad(trimmed.values, (0, len(times) - len(trimmed)), constant_values=np.nan), series.step)


def _usable_periods(periods: Sequence[int], length: int) -> list[int]:
    """Return the periods that a series of this length can both estimate and backtest."""
    return [period for period in periods if period > 1 and readings_needed(period) + _MIN_BACKTEST_READINGS <= length]


def _split(values: Floats, periods: Sequence[int]) -> Components | None:
    return split(values, periods) if periods else None


def _adjust(values: Floats, components: Components | None) -> Floats:
    """Return the seasonally adjusted series: the values minus their seasonal components."""
    return values - sum(components.seasonal.values()) if components else values


def _strong_seasons(history: PreparedSeries) -> Components | None:
    """Decompose a series with those of its periods that are worth modeling. Return None if there is none.

    A season is kept if it is strong, or if the values jump at the same point of most cycles. Strength is the fraction
    of the variance that the season explains. A short event adds little variance even if it recurs in every cycle, so
    only the test for jumps finds it.
    """
    values = history.values
    periods = _usable_periods(history.periods, len(values))
    if not periods:
        return None
    components = split(values, periods)
    strong_periods = [
        period
        for period in components.seasonal
        if components.strengths[period] >= _MIN_SEASONAL_STRENGTH or has_recurring_jump(values, period)
    ]
    if len(strong_periods) == len(periods):
        return components
    return _split(values, strong_periods)


def _fit_logarithms(
    values: Floats, components: Components | None, start: int, horizon: int
) -> tuple[Components | None, Selection] | None:
    """Return the decomposition of the logarithms and their model, or None if the original scale is the better one.

    The readings support the logarithms only within the range that they cover. An interval that reaches further than the
    ratio of the largest reading to the smallest grows exponentially with no evidence for it, so such a model is
    rejected. So is one that would turn a straight rise into exponential growth, which the AICc prefers if only the
    noise grows with the level.
    """
    if np.nanmin(values) <= 0 or np.isfinite(values[start:]).sum() < FEW_READINGS:
        return None
    logarithms = np.log(values)
    log_components = _split(logarithms, list(components.seasonal) if components else [])
    log_adjusted = _adjust(logarithms, log_components)[start:]
    if not _prefers_log_scale(_adjust(values, components)[start:], log_adjusted, logarithms[start:]):
        return None
    selection = select_arima(log_adjusted)
    if selection.best.order.diffuse_states > 1 and _is_straight(log_adjusted):
        return None
    _, deviation = selection.best.predict(log_adjusted, horizon)
    if Z_95 * deviation[-1] > max(np.nanmax(logarithms) - np.nanmin(logarithms), _PLAUSIBLE_LOG_CHANGE):
        return None
    return log_components, selection


def _is_straight(logarithms: Floats) -> bool:
    """Return whether a straight line fits the readings with smaller relative errors than an exponential curve does."""
    positions = np.flatnonzero(np.isfinite(logarithms))
    readings = np.exp(logarithms[positions] - np.nanmax(logarithms))
    line = np.polyval(np.polyfit(positions, readings, 1, w=1 / np.maximum(readings, np.finfo(float).eps)), positions)
    return bool(line.min() > 0 and np.var(logarithms[positions] - np.log(line)) < np.nanvar(detrended(logarithms)))


def _prefers_log_scale(adjusted: Floats, log_adjusted: Floats, logarithms: Floats) -> bool:
    """Return whether a model fits the logarithms better than the original values, judged by the AICc.

    The Jacobian of the log transform is added to make the two AICc values comparable (Box & Cox 1964). It leaves out
    the readings that differencing consumes. If it were summed over all readings, the logarithms would lose wherever the
    values are above 1.
    """
    # Sum over the readings that the likelihood covers.
    jacobian = 2 * float(logarithms[np.isfinite(logarithms)][SMOOTHING_WITH_DRIFT.diffuse_states :].sum())
    try:
        log_aicc = fit_arima(log_adjusted, SMOOTHING_WITH_DRIFT).aicc + jacobian
        return log_aicc + _LOG_SCALE_MARGIN < fit_arima(adjusted, SMOOTHING_WITH_DRIFT).aicc
    except FitError:
        return False
