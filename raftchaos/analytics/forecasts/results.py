"""Converts predictions and decompositions into the types of the API."""

import math
from collections.abc import Sequence
from typing import Final

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.forecasts import wording
from raftchaos.analytics.forecasts.decomposition import DecomposedSeries
from raftchaos.analytics.forecasts.long_range import decomposition_of
from raftchaos.analytics.forecasts.model import ForecastModel, naive_forecast
from raftchaos.analytics.forecasts.path import ForecastPath, Seasons
from raftchaos.analytics.forecasts.prediction import Prediction
from raftchaos.analytics.forecasts.preparation import PreparedSeries
from raftchaos.analytics.forecasts.resource_path import Depletion, Readings, find_depletion, short_of_limit
from raftchaos.analytics.results.metric_descriptor import MetricDescriptor
from raftchaos.analytics.results.views import Decomposition, Forecast, ForecastMethod, ForecastPoint, Limit, Season
from raftchaos.analytics.series import Floats, Series

UNBOUNDED: Final = (-math.inf, math.inf)
_PERCENT_RESOLUTION: Final = 0.1  # The usage of a resource is rounded to this many percentage points.
_LATENCY_RESOLUTION: Final = 0.02  # Adjacent buckets of a latency histogram differ by this fraction.


def predict_metric(
    metric: MetricDescriptor, model: ForecastModel, series: Series, start: float, seconds: float
) -> Forecast:
    """Forecast a metric for `seconds` from the step that contains `start`, with a model fitted to `series`."""
    skipped_steps = steps_ahead(series, start, 0)
    horizon = steps_ahead(series, start, seconds)
    forecast = to_forecast(metric.name, model, model.predict(horizon), metric.bounds)
    points = tuple(widened_to_resolution(metric, point) for point in forecast.points[skipped_steps:])
    return replace(forecast, points=points, unit=metric.unit)


def steps_ahead(series: Series, start: float, seconds: float) -> int:
    """Return the number of steps from the end of a series until `seconds` after the step that contains `start`."""
    return max(0, int((start - series.end) // series.step)) + math.ceil(seconds / series.step)


def widened_to_resolution(metric: MetricDescriptor, point: ForecastPoint) -> ForecastPoint:
    """Let the 95 % interval include the adjacent values, since rounding can make a changing metric look constant."""
    resolution = {"%": _PERCENT_RESOLUTION, "ms": _LATENCY_RESOLUTION * point.value}.get(metric.unit, 0.0)
    low, high = np.clip([point.value - 1.5 * resolution, point.value + 1.5 * resolution], *metric.bounds).tolist()
    return replace(point, low95=min(point.low95, low), high95=max(point.high95, high))


def to_forecast(
    metric: str, model: ForecastModel, prediction: Prediction, bounds: tuple[float, float] = UNBOUNDED
) -> Forecast:
    """Convert a prediction of `model` to a `Forecast` with 80 % and 95 % prediction intervals.

    All values are clipped to `bounds`, the lowest and the highest value that the metric can have. In the result,
    `models` is the name of the model, and `expected` holds one point per future step.
    """
    naive = naive_forecast(model, len(prediction.times))
    columns = (prediction.median, *prediction.interval(0.8), *prediction.interval(0.95), naive)
    clipped = [np.clip(column, *bounds).tolist() for column in columns]
    notes = _notes(model.history)
    if model.cleanups:
        notes += (wording.cleanup_forecast_note(len(model.cleanups)),)
    return Forecast(
        metric=metric,
        step_seconds=prediction.step,
        season_lengths=model.periods,
        model=model.name,
        points=tuple(map(ForecastPoint, prediction.times.tolist(), *clipped, strict=False)),
        notes=notes,
        fit_errors={wording.order_name(order): reason for order, reason in model.failures.items()},
    )


def with_depletion(
    forecast: Forecast, model: ForecastModel, series: Series, limits: Sequence[Limit], bounds: tuple[float, float]
) -> Forecast:
    """Return the forecast of `model`, with the path of an insight in its place if the series builds up to a limit."""
    count = np.flatnonzero(np.isfinite(series.values))[-1] + 1
    readings = Readings(series.times[:count], series.values[:count])
    outcomes = [find_depletion(readings, limit) for limit in limits]
    depletions = [outcome for outcome in outcomes if isinstance(outcome, Depletion)]
    if not depletions:
        return _with_routine_cleanups(forecast, readings, limits) if len(model.cleanups) > 1 else forecast
    first = min(depletions, key=lambda depletion: depletion.time_left.expected)
    by_model = ForecastPath.of(forecast.points)
    path = first.projected(Seasons.of(decomposition_of(model, series))).path(by_model, bounds).sampled(by_model.times)
    return replace(
        forecast,
        model=wording.method_name(ForecastMethod.PEAKS, forecast.model),
        points=path.points([point.naive for point in forecast.points]),
        notes=(),
        fit_errors={},
    )


def _with_routine_cleanups(forecast: Forecast, readings: Readings, limits: Sequence[Limit]) -> Forecast:
    """End a forecast before a limit from which repeated clean-ups have always kept the series, as an insight does."""
    by_model = ForecastPath.of(forecast.points)
    path = by_model
    for limit in limits:
        if np.nanmax(limit.direction * (readings.values - limit.value)) < 0:
            current = float(readings.values[-1])
            path = short_of_limit(path, limit, readings, current=current, earliest_end=forecast.points[0].at)
    if path is by_model:
        return forecast
    kept = [point for point in forecast.points if point.at <= path.end]
    points = path.sampled(by_model.times[: len(kept)]).points([point.naive for point in kept])
    note = wording.reach_note(kept[-1].at - float(readings.times[-1]))
    return replace(forecast, points=points, notes=(*forecast.notes, note))


def to_decomposition(
    metric: str, decomposed: DecomposedSeries, bounds: tuple[float, float] = UNBOUNDED
) -> Decomposition:
    """Return a decomposition in which the observed value and the remainder are None wherever the series had a gap.

    A smooth trend overshoots where a rise ends at one of the metric's `bounds`. That part goes into the remainder.
    """
    series = decomposed.prepared.series
    components = decomposed.components
    trend = np.clip(components.trend, *bounds)

    def with_gaps(values: Floats) -> tuple[float | None, ...]:
        return tuple(None if math.isnan(value) else value for value in values.tolist())

    seasons = tuple(
        Season(period * series.step, components.strengths[period], tuple(values.tolist()))
        for period, values in components.seasonal.items()
    )
    notes = _notes(decomposed.prepared)
    if decomposed.cleanups:
        notes += (wording.cleanup_trend_note(len(decomposed.cleanups)),)
    if not seasons:
        notes += (wording.NO_SEASON,)
    return Decomposition(
        metric=metric,
        start=float(series.times[0]),
        step_seconds=series.step,
        observed=with_gaps(series.values),
        trend=tuple(trend.tolist()),
        seasons=seasons,
        remainder=with_gaps(components.remainder + (components.trend - trend)),
        notes=notes,
    )


def _notes(prepared: PreparedSeries) -> tuple[str, ...]:
    values = prepared.series.values
    notes = []
    if gap_count := int(np.isnan(values).sum()):
        notes.append(wording.gap_note(gap_count))
    if outlier_count := int(prepared.outliers.sum()):
        notes.append(wording.outlier_note(outlier_count))
    if np.nanmin(values) == np.nanmax(values):
        notes.append(wording.CONSTANT_SERIES)
    return tuple(notes)
