"""Builds a `CachedInsight` from a model and the recording, so that the main process can use it without numpy."""

from __future__ import annotations

import math
from typing import Final

import numpy as np

from raftchaos.analytics.history import History
from raftchaos.analytics.insights.cached_insight import (
    LATEST_SECONDS,
    MEMORY_SECONDS,
    CachedInsight,
    ExpectedValue,
    Reading,
)
from raftchaos.analytics.insights.metric_model import MetricModel
from raftchaos.analytics.insights.transitions import SHORT_STEP
from raftchaos.analytics.results.views import Insight

_MINUTE: Final = 60


def cache_insight(insight: Insight, model: MetricModel, history: History) -> CachedInsight:
    """Return an insight that was made with `model`, together with its forecast and its latest readings."""
    forecast = expected_values(model)
    due = next((expected for expected in forecast if expected.at == insight.due_at), None)
    if due is None or due.value != insight.predicted:
        # The insight comes from the current regime and not from the model, so only the model's seasons apply.
        seasonal_when_due = float(model.long_range.seasonal_at(np.array([insight.due_at]))[0])
        forecast = [_with_season(insight, expected, seasonal_when_due) for expected in forecast]
    return CachedInsight(
        insight=insight,
        forecast=tuple(forecast),
        readings=tuple(recent_readings(history, insight.metric)) if insight.resource else (),
        trend=model.trend,
    )


def expected_values(model: MetricModel) -> list[ExpectedValue]:
    """Return each step of a model's short forecast, with its interval and its seasonal part."""
    points = model.forecast.points
    seasonal_parts = model.long_range.seasonal_at(np.array([point.at for point in points])).tolist()
    return [
        ExpectedValue(point.at, point.value, point.low95, point.high95, seasonal)
        for point, seasonal in zip(points, seasonal_parts, strict=True)
    ]


def recent_readings(history: History, metric: str) -> list[Reading]:
    """Return a gauge's readings of the last `MEMORY_SECONDS`, oldest first.

    The last `LATEST_SECONDS` are at their full resolution, and the time before has one value per minute.
    """
    present = history.recording.present
    boundary = max(0.0, present - LATEST_SECONDS) // _MINUTE * _MINUTE
    readings = []
    for start, end, step in ((max(0.0, present - MEMORY_SECONDS), boundary, _MINUTE), (boundary, present, SHORT_STEP)):
        series = history.recording.series(metric, start, end, step, excluded=history.excluded)
        pairs = zip(series.times.tolist(), series.values.tolist(), strict=True)
        readings += [Reading(at, value) for at, value in pairs if math.isfinite(value)]
    return readings


def _with_season(insight: Insight, expected: ExpectedValue, seasonal_when_due: float) -> ExpectedValue:
    """Return `expected` with the insight's prediction as its values, adjusted for the difference in the season."""
    change = expected.seasonal - seasonal_when_due
    return expected._replace(value=insight.predicted + change, low=insight.low + change, high=insight.high + change)
