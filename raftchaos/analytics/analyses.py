"""The analyses of a metric that need statsmodels.

They are functions of plain data, so that the analyst can run them in another process.
"""

from collections.abc import Sequence
from typing import Final

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.forecasts import wording
from raftchaos.analytics.forecasts.decomposition import decompose, requested_periods
from raftchaos.analytics.forecasts.model import fit_model
from raftchaos.analytics.forecasts.results import predict_metric, steps_ahead, to_decomposition, with_depletion
from raftchaos.analytics.recording.faults import TimeRange
from raftchaos.analytics.results.metric_descriptor import MetricDescriptor
from raftchaos.analytics.results.views import Decomposition, Forecast, Limit
from raftchaos.analytics.series import Series

MIN_FORECAST_READINGS: Final = 30
MIN_FORECAST_STEP: Final = 10
"""The shortest step that is chosen for a forecast, in seconds. The first forecast therefore needs five minutes."""


def forecast_metric(
    metric: MetricDescriptor,
    series: Series,
    start: float,
    seconds: float,
    periods: Sequence[float] = (),
    limits: Sequence[Limit] = (),
) -> Forecast:
    """Forecast a metric for `seconds`, from the step that contains `start`.

    The series may end earlier, as it does during a fault. The intervals then widen with the time since its end.
    `periods` are the lengths of the seasons in seconds; by default they are detected. An objective's forecast reaches
    no further than its history is long if its intervals have no width, since they would claim certainty.
    A resource that builds up to one of its `limits` gets the path that an insight of `series` would have.

    Raises:
        UsageError: See `fit_model`.
    """
    model = fit_model(series, steps_ahead(series, start, seconds), requested_periods(series, periods))
    forecast = predict_metric(metric, model, series, start, seconds)
    if metric.is_exhaustible:
        forecast = with_depletion(forecast, model, series, limits, metric.bounds)
    if len(forecast.points) <= len(series):
        return forecast
    last = forecast.points[-1]
    if metric.objective is not None and (last.low95 == last.high95 or not np.ptp(series.readings)):
        forecast = replace(forecast, points=forecast.points[: len(series)])
    return replace(forecast, notes=(*forecast.notes, wording.short_history_note(len(series) * series.step)))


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
    result = to_decomposition(metric.name, decompose(series, requested_periods(series, periods)), metric.bounds)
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
