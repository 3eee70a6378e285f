"""Builds a `CachedInsight` from a model and the recording, so that the main process can use it without numpy."""

import math
from typing import Final

import numpy as np

from raftchaos.analytics.forecasts.path import HIGH_95, LOW_95, MEDIAN, ForecastPath
from raftchaos.analytics.history import History
from raftchaos.analytics.insights.assessed import Assessed
from raftchaos.analytics.insights.cached_insight import (
    LATEST_SECONDS,
    MEMORY_SECONDS,
    CachedInsight,
    ExpectedValue,
    Reading,
)
from raftchaos.analytics.insights.metric_model import MetricModel
from raftchaos.analytics.insights.transitions import SHORT_STEP

_MINUTE: Final = 60


def cache_insight(result: Assessed, model: MetricModel, history: History) -> CachedInsight:
    """Return an insight that was made with `model`, together with its path and its latest readings."""
    insight = result.insight
    return CachedInsight(
        insight=insight,
        forecast=tuple(expected_values(model, result.path)),
        readings=tuple(recent_readings(history, insight.metric)) if insight.resource else (),
        trend=model.trend,
    )


def expected_values(model: MetricModel, path: ForecastPath | None = None) -> list[ExpectedValue]:
    """Return the value, the interval and the seasonal part at each step of a model's short forecast.

    The values are those of `path`, or else the model's own.
    """
    own_path = ForecastPath.of(model.forecast.points)
    times = own_path.times
    quantiles = (path or own_path).sampled(times).quantiles
    columns = (times, quantiles[MEDIAN], quantiles[LOW_95], quantiles[HIGH_95], model.long_range.seasons.at(times))
    return [ExpectedValue(*row) for row in np.transpose(columns).tolist()]


def recent_readings(history: History, metric: str) -> list[Reading]:
    """Return a gauge's readings of the last `MEMORY_SECONDS`, oldest first.

    The last `LATEST_SECONDS` are at their full resolution, and the time before has one value per minute.
    """
    present = history.recording.present
    boundary = max(0.0, present - LATEST_SECONDS) // _MINUTE * _MINUTE
    readings = []
    for start, end, step in ((max(0.0, present - MEMORY_SECONDS), boundary, _MINUTE), (boundary, present, SHORT_STEP)):
        series = history.recording.series(metric, start, end, step, excluded=history.excluded_from(metric))
        pairs = zip(series.times.tolist(), series.values.tolist(), strict=True)
        readings += [Reading(at, value) for at, value in pairs if math.isfinite(value)]
    return readings
