"""Converts predictions and decompositions into the types of the API.

An *insight* is the last step of a forecast, together with a recommendation.
"""

from __future__ import annotations

import math
from typing import Final

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.forecasts import wording
from raftchaos.analytics.forecasts.decomposition import DecomposedSeries
from raftchaos.analytics.forecasts.model import ForecastModel, Prediction
from raftchaos.analytics.forecasts.preparation import PreparedSeries
from raftchaos.analytics.series import Floats
from raftchaos.model.api.analytics import Decomposition, Forecast, ForecastPoint, Insight, Season

UNBOUNDED: Final = (-math.inf, math.inf)
_MAX_ERROR_RATIO: Final = 1e9  # stands for infinity, which JSON cannot express
# an error this small counts as 0, even if the prediction interval has zero width
_ROUNDING_ERROR: Final = 1e-12


def to_forecast(
    metric: str, model: ForecastModel, prediction: Prediction, bounds: tuple[float, float] = UNBOUNDED
) -> Forecast:
    """Convert a prediction of `model` to a `Forecast` with 80 % and 95 % prediction intervals.

    All values are clipped to `bounds`, the lowest and the highest value that the metric can have. In the result,
    `models` is the name of the model, and `expected` holds one point per future step.
    """
    naive = model.naive_forecast(len(prediction.times))
    columns = (prediction.median, *prediction.interval(0.8), *prediction.interval(0.95), naive)
    clipped = [np.clip(column, *bounds).tolist() for column in columns]
    return Forecast(
        metric=metric,
        step_seconds=prediction.step,
        periods=model.periods,
        models=wording.model_name(model.periods, model.arima.order, log_scale=model.log_scale),
        expected=tuple(map(ForecastPoint, prediction.times.tolist(), *clipped)),
        notes=_notes(model.history),
        failures={wording.order_name(order): reason for order, reason in model.failures.items()},
    )


def to_decomposition(metric: str, decomposed: DecomposedSeries) -> Decomposition:
    """Return a decomposition in which the observed value and the remainder are None wherever the series had a gap."""
    series = decomposed.prepared.series
    components = decomposed.components

    def with_gaps(values: Floats) -> tuple[float | None, ...]:
        return tuple(None if math.isnan(value) else value for value in values.tolist())

    seasons = tuple(
        Season(period * series.step, components.strengths[period], tuple(values.tolist()))
        for period, values in components.seasonal.items()
    )
    notes = _notes(decomposed.prepared)
    if not seasons:
        notes += (wording.NO_SEASON,)
    return Decomposition(
        metric=metric,
        start=float(series.times[0]),
        step_seconds=series.step,
        observed=with_gaps(series.values),
        trend=tuple(components.trend.tolist()),
        seasons=seasons,
        remainder=with_gaps(components.remainder),
        notes=notes,
    )


def to_insight(
    metric: str, prediction: Prediction, *, limit: float | None = None, bounds: tuple[float, float] = UNBOUNDED
) -> Insight:
    """Return the last step of a prediction with a recommendation.

    Args:
        metric: The name of the metric.
        prediction: Its forecast.
        limit: A value that the metric should not exceed. The insight then includes the risk that it will.
        bounds: The lowest and the highest value that the metric can have.
    """
    low, high = prediction.interval(0.95)
    crossing = None if limit is None else prediction.crossing(limit)
    insight = Insight(
        metric=metric,
        made_at=float(prediction.times[0]),
        due_at=float(prediction.times[-1]),
        horizon_seconds=len(prediction.times) * prediction.step,
        predicted=float(np.clip(prediction.median[-1], *bounds)),
        low=float(np.clip(low[-1], *bounds)),
        high=float(np.clip(high[-1], *bounds)),
        recommendation="",
        limit=limit,
        crossing_probability=None if crossing is None else crossing.probability,
        crossing_at=None if crossing is None else crossing.at,
    )
    return replace(insight, recommendation=wording.recommendation(insight, bounds))


def with_outcome(insight: Insight, actual: float) -> Insight:
    """Return the insight with the actual value and the error ratio.

    The error ratio is the absolute error divided by the distance from the prediction to the bound of its 95 % interval,
    on the side of the actual value. It is above 1 if the actual value lies outside the interval.
    """
    error = abs(actual - insight.predicted)
    margin = insight.high - insight.predicted if actual > insight.predicted else insight.predicted - insight.low
    if math.isclose(actual, insight.predicted, abs_tol=_ROUNDING_ERROR):
        ratio = 0.0
    elif margin > 0:
        ratio = min(error / margin, _MAX_ERROR_RATIO)
    else:
        ratio = _MAX_ERROR_RATIO
    return replace(insight, actual=actual, error_ratio=ratio)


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
