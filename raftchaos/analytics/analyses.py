"""The analyses of a metric that need statsmodels.

They are functions of plain data, so that the analyst can run them in another process.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.forecasts import wording
from raftchaos.analytics.forecasts.decomposition import decompose, requested_periods
from raftchaos.analytics.forecasts.model import ForecastModel, fit_model
from raftchaos.analytics.forecasts.results import to_decomposition, to_forecast
from raftchaos.analytics.recording.faults import TimeRange
from raftchaos.analytics.results.metric_descriptor import MetricDescriptor
from raftchaos.analytics.results.views import Decomposition, Forecast, ForecastPoint
from raftchaos.analytics.series import Series

MIN_FORECAST_READINGS: Final = 30
MIN_FORECAST_STEP: Final = 10
"""The shortest step that is chosen for a forecast, in seconds. The first forecast therefore needs five minutes."""
_PERCENT_RESOLUTION: Final = 0.1  # The usage of a resource is rounded to this many percentage points.
_LATENCY_RESOLUTION: Final = 0.02  # Adjacent buckets of a latency histogram differ by this fraction.


def forecast_metric(
    metric: MetricDescriptor, series: Series, start: float, seconds: float, periods: Sequence[float] = ()
) -> Forecast:
    """Forecast a metric for `seconds`, from the step that contains `start`.

    The series may end earlier, as it does during a fault. The intervals then widen with the time since its end.
    `periods` are the lengths of the seasons in seconds; by default they are detected. An objective's forecast reaches
    no further than its history is long if its intervals have no width, since they would claim certainty.

    Raises:
        UsageError: See `fit_model`.
    """
    model = fit_model(series, _steps_ahead(series, start, seconds), requested_periods(series, periods))
    forecast = predict_metric(metric, model, series, start, seconds)
    if len(forecast.points) <= len(series):
        return forecast
    last = forecast.points[-1]
    if metric.objective is not None and (last.low95 == last.high95 or not np.ptp(series.readings)):
        forecast = replace(forecast, points=forecast.points[: len(series)])
    return replace(forecast, notes=(*forecast.notes, wording.short_history_note(len(series) * series.step)))


def predict_metric(
    metric: MetricDescriptor, model: ForecastModel, series: Series, start: float, seconds: float
) -> Forecast:
    """Return the result of `forecast_metric` from a model that has already been fitted to `series`."""
    skipped_steps = _steps_ahead(series, start, 0)
    horizon = _steps_ahead(series, start, seconds)
    forecast = to_forecast(metric.name, model, model.predict(horizon), metric.bounds)
    points = tuple(widened_to_resolution(metric, point) for point in forecast.points[skipped_steps:])
    return replace(forecast, points=points, unit=metric.unit)


def _steps_ahead(series: Series, start: float, seconds: float) -> int:
    return max(0, int((start - series.end) // series.step)) + math.ceil(seconds / series.step)


def decompose_metric(
    metric: MetricDescriptor,
    series: Series,
    raw: Series,
    periods: Sequence[float] = (),
    faults: Sequence[TimeRange] = (),
) -> Decomposition:
    """Estimate the trend and the seasons from `series`, and report them beside the `raw` values of the same steps.

    The effects of faults, which only `raw` contains, thus appear in the remainder. `faults` are the periods that they
    affected.

    Raises:
        UsageError: See `decompose`.
    """
    result = to_decomposition(metric.name, decompose(series, requested_periods(series, periods)))
    observed = raw.between(result.start, result.start + len(result.trend) * series.step)
    remainder = observed.values - result.trend
    for season in result.seasons:
        remainder -= season.values
    return replace(
        result,
        observed=observed.optional_values(),
        remainder=Series(observed.times, remainder, observed.step).optional_values(),
        unit=metric.unit,
        fault_periods=tuple((since, until) for since, until in faults if until > result.start),
    )


def widened_to_resolution(metric: MetricDescriptor, point: ForecastPoint) -> ForecastPoint:
    """Let the 95 % interval include the adjacent values, since rounding can make a changing metric look constant."""
    resolution = {"%": _PERCENT_RESOLUTION, "ms": _LATENCY_RESOLUTION * point.value}.get(metric.unit, 0.0)
    low, high = np.clip([point.value - 1.5 * resolution, point.value + 1.5 * resolution], *metric.bounds).tolist()
    return replace(point, low95=min(point.low95, low), high95=max(point.high95, high))
