"""Keeps the current insights of a recording, and compares past ones with what happened.

Fitting has three parts, so that the slow one can run in another process: `InsightTracker.subjects` reads the recording,
`fit_all` fits the models, and `InsightTracker.update` stores them. Between two fits, `InsightTracker.refresh` assesses
each metric again with its latest readings.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping
from typing import Final

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.analyses import MIN_FORECAST_READINGS, MIN_FORECAST_STEP, seasonal_at
from raftchaos.analytics.forecasts.preparation import MIN_READINGS
from raftchaos.analytics.history import History
from raftchaos.analytics.insights.assessment import assess, has_left_interval, urgency_rank
from raftchaos.analytics.insights.models import MetricModel, Subject
from raftchaos.analytics.insights.thresholds import CURRENT_READINGS, current_value, find_baseline
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.analytics.results.analyst_report import LatestComponents
from raftchaos.analytics.results.recorded_metrics import (
    EXHAUSTIBLE_RESOURCES,
    FORECAST_METRICS,
    TRAFFIC_METRICS,
    base_name,
    endpoint_of,
    with_endpoint,
)
from raftchaos.analytics.results.views import Insight, NoInsightReason
from raftchaos.analytics.series import Series
from raftchaos.common import limits
from raftchaos.common.errors import NotFound, RaftchaosError

_MAX_STORED_INSIGHTS: Final = 500
_MAX_READING_AGE_SECONDS: Final = 600  # Older readings do not describe the present.
_RECENT_STEPS: Final = 90  # The current regime is looked for in this many steps.
_MAX_RECENT_STEP: Final = 60  # The current value comes from steps of at most this many seconds.
_RECENT_SECONDS: Final = _RECENT_STEPS * _MAX_RECENT_STEP
_SCREENING_STEPS: Final = 55  # This many steps fit into the cache of latency histograms, which all endpoints share.
_SUSPECT_HEADROOM: Final = 0.25  # An endpoint that has used this much of its headroom gets a forecast of its own.
_MAX_ENDPOINTS: Final = 3  # The number of endpoints that are named, or forecast, for each metric.
_MAX_ERROR_RATIO: Final = 1e9  # This stands for infinity, which JSON cannot express.
_ROUNDING_ERROR: Final = 1e-9


class InsightTracker:
    """The insights of one recording."""

    def __init__(self, objectives: Mapping[str, float]) -> None:
        """Start without insights. `objectives` has the configured upper limits, by metric."""
        self._objectives = objectives
        self._metrics = list(dict.fromkeys([*FORECAST_METRICS, *objectives]))
        self._pending: deque[Insight] = deque(maxlen=_MAX_STORED_INSIGHTS)
        self._models: dict[str, MetricModel] = {}
        self.outdated_metrics: set[str] = set()
        """The metrics whose readings have left their forecast, or have become enough for a first model."""
        self.current: list[Insight] = []
        """The latest insight of each metric, most urgent first."""
        self.past: deque[Insight] = deque(maxlen=_MAX_STORED_INSIGHTS)
        """The insights whose actual value is known, newest first."""
        self.missing = dict.fromkeys(self._metrics, NoInsightReason.TOO_FEW_READINGS)
        """The metrics that have no insight, each with the reason."""

    def subjects(self, history: History) -> list[Subject]:
        """Return the metrics that can be modeled now, including those of endpoints that look degraded."""
        suspects = {metric: self._suspect_endpoints(history, metric) for metric in TRAFFIC_METRICS}
        suspect_metrics = [with_endpoint(metric, endpoint) for metric in suspects for endpoint in suspects[metric]]
        # An endpoint keeps being assessed for as long as it has a warning.
        listed_metrics = [insight.metric for insight in self.current]
        subjects = []
        for metric in dict.fromkeys([*self._metrics, *listed_metrics, *suspect_metrics]):
            endpoints = []
            if endpoint := endpoint_of(metric):
                endpoints = [endpoint]
            elif metric in suspects:
                endpoints = suspects[metric] or history.recording.busiest_endpoints()[:_MAX_ENDPOINTS]
            subject = self._subject(history, metric, endpoints)
            if isinstance(subject, NoInsightReason) and metric in EXHAUSTIBLE_RESOURCES:
                # A long fault must not hide that the host is running out of a resource.
                subject = self._subject(History(history.recording), metric, endpoints)
            if isinstance(subject, Subject):
                subjects.append(subject)
                if self.missing.get(metric) not in (None, NoInsightReason.MODEL_FAILED):
                    self.missing[metric] = NoInsightReason.MODEL_PENDING
            elif metric in self._metrics:
                self.missing[metric] = subject
        return subjects

    def update(self, results: Mapping[str, MetricModel | RaftchaosError], history: History) -> None:
        """Replace the models with the results of `fit_all`, and remember their first insights for `check_due`."""
        self._models = {}
        for metric, result in results.items():
            if isinstance(result, MetricModel):
                self._models[metric] = result
            elif metric in self._metrics:
                self.missing[metric] = NoInsightReason.MODEL_FAILED
        self.refresh(history)
        self._pending.extend(insight for insight in self.current if insight not in self._pending)

    def refresh(self, history: History) -> None:
        """Assess each metric with its latest readings. This fits no model, and takes milliseconds for each."""
        now = history.recording.complete_until(MIN_FORECAST_STEP)
        warned_metrics = {insight.metric for insight in self.current if insight.status.is_warning}
        insights = {}
        self.outdated_metrics = set()
        for metric, model in self._models.items():
            recent = _recent_readings(history, model)
            if recent is None and metric in EXHAUSTIBLE_RESOURCES:
                recent = _recent_readings(History(history.recording), model)
            if recent is not None:
                insights[metric] = assess(model, recent, now, has_warning=metric in warned_metrics)
                if has_left_interval(model.forecast, recent):
                    self.outdated_metrics.add(metric)
                self.missing.pop(metric, None)
            elif metric in self._metrics:
                self.missing[metric] = NoInsightReason.NO_RECENT_READINGS
        for metric in self.missing.keys() - self._models.keys():
            can_be_modeled = isinstance(_read(history, metric, _RECENT_SECONDS), Series)
            if can_be_modeled and self.missing[metric] is not NoInsightReason.MODEL_FAILED:
                self.missing[metric] = NoInsightReason.MODEL_PENDING
                self.outdated_metrics.add(metric)
        listed = [
            insight
            for metric, insight in insights.items()
            if metric in self._metrics or _is_separate_warning(insight, insights.get(base_name(metric)))
        ]
        self.current = sorted(listed, key=urgency_rank)

    def latest_components(self, recording: ChaosAnalytics) -> dict[str, LatestComponents]:
        """Split each metric's latest raw reading by the trend and the seasons of the last update."""
        components = {}
        for metric in self._models.keys() & FORECAST_METRICS:
            decomposition = self._models[metric].decomposition
            step = int(decomposition.step_seconds)
            end = recording.complete_until(step)
            latest = History(recording).read(metric, end - CURRENT_READINGS * step, end, step)
            if latest.reading_count:
                observed = float(latest.readings[-1])
                trend = decomposition.trend[-1]
                seasonal = float(seasonal_at(decomposition, latest.times[np.isfinite(latest.values)])[-1])
                components[metric] = LatestComponents(observed, trend, seasonal, observed - trend - seasonal)
        return components

    def check_due(self, history: History) -> None:
        """Move the insights whose time has come to `past`. Those whose step has no fault-free reading are dropped."""
        complete_until = history.recording.complete_until(1)
        for insight in [
            insight for insight in self._pending if insight.due_at + insight.step_seconds <= complete_until
        ]:
            self._pending.remove(insight)
            series = _read_steps(history, insight.metric, insight.due_at, int(insight.step_seconds), count=1)
            if series.reading_count:
                self.past.appendleft(with_outcome(insight, float(series.readings[0])))

    def _subject(self, history: History, metric: str, endpoints: list[str]) -> Subject | NoInsightReason:
        series = _read(history, metric, limits.DECOMPOSITION_SECONDS)
        if isinstance(series, NoInsightReason):
            return series
        # Unlike a model, a baseline can use the readings from before a long pause or fault.
        start = _lookback_start(history, limits.DECOMPOSITION_SECONDS)
        whole = series
        if series.times[0] - start > _MAX_READING_AGE_SECONDS:
            whole = history.prepare(metric, start, series.end, min_step=MIN_FORECAST_STEP, max_missing_share=1.0)
        return Subject(
            metric=metric,
            series=series,
            baseline=find_baseline(metric, whole, self._objectives.get(metric)),
            endpoints=tuple(endpoints),
            now=history.recording.complete_until(MIN_FORECAST_STEP),
        )

    def _suspect_endpoints(self, history: History, metric: str) -> list[str]:
        """Return the endpoints that have moved furthest toward a limit of theirs, worst first.

        Reading every endpoint's whole history would take too long. Its latest minutes are compared with the last hour,
        and, to notice a slow degradation, with the beginning of the history.
        """

        def read_all(start: float, step: int) -> dict[str, Series]:
            series_by_endpoint = {
                endpoint: _read_steps(history, with_endpoint(metric, endpoint), start, step, _SCREENING_STEPS)
                for endpoint in history.recording.busiest_endpoints()
            }
            return {
                endpoint: series
                for endpoint, series in series_by_endpoint.items()
                if series.reading_count > CURRENT_READINGS
            }

        latest = read_all(_lookback_start(history, _SCREENING_STEPS * _MAX_RECENT_STEP), _MAX_RECENT_STEP)
        start = _lookback_start(history, limits.DECOMPOSITION_SECONDS)
        oldest = {}
        if metric != "requests":
            oldest = read_all(start, max(_MAX_RECENT_STEP, history.recording.finest_step(start)))
        used_headroom = {}
        for endpoint, series in latest.items():
            baselines = [find_baseline(metric, reference, None) for reference in (series, oldest.get(endpoint, series))]
            used_headroom[endpoint] = max(
                baseline.used_headroom(current_value(series), limit)
                for baseline in baselines
                for limit in baseline.limits
            )
        suspects = [endpoint for endpoint, used in used_headroom.items() if used >= _SUSPECT_HEADROOM]
        return sorted(suspects, key=lambda endpoint: -used_headroom[endpoint])[:_MAX_ENDPOINTS]


def with_outcome(insight: Insight, actual: float) -> Insight:
    """Return the insight with its actual value and its `Insight.error_ratio`."""
    margin = insight.high - insight.predicted if actual > insight.predicted else insight.predicted - insight.low
    if math.isclose(actual, insight.predicted, abs_tol=_ROUNDING_ERROR):
        ratio = 0.0
    elif margin > 0:
        ratio = min(abs(actual - insight.predicted) / margin, _MAX_ERROR_RATIO)
    else:
        ratio = _MAX_ERROR_RATIO
    return replace(insight, actual=actual, error_ratio=ratio)


def _lookback_start(history: History, seconds: float) -> float:
    """Return the time `seconds` ago, or the start of the recording if that is later."""
    present = history.recording.present
    return min(present, max(history.recording.start_time, present - seconds))


def _read(history: History, metric: str, seconds: float) -> Series | NoInsightReason:
    """Return the last `seconds` of a metric, or the reason why they are not enough for an insight."""
    present = history.recording.present
    # If the clock was set back before the recording's start, the lookback starts at a later reading of the clock.
    start = min(present, _lookback_start(history, seconds))
    try:
        series = history.prepare(metric, start, present, min_step=MIN_FORECAST_STEP)
    except NotFound:
        return NoInsightReason.UNKNOWN_ENDPOINT
    has_no_traffic = base_name(metric) == "requests" and not series.readings.any()
    if series.reading_count < MIN_FORECAST_READINGS or has_no_traffic:
        return NoInsightReason.TOO_FEW_READINGS
    if present - series.end > series.step + _MAX_READING_AGE_SECONDS:
        return NoInsightReason.NO_RECENT_READINGS
    return series


def _recent_readings(history: History, model: MetricModel) -> Series | None:
    """Return the latest readings of a metric, or None if they are too few or too old to describe the present.

    Short steps show a change promptly. The longer steps of the model are used if traffic is too sparse for them.
    """
    model_step = int(model.forecast.step_seconds)
    for step in sorted({min(model_step, _MAX_RECENT_STEP), model_step}):
        end = history.recording.complete_until(step)
        count = min(_RECENT_STEPS, math.ceil((end - history.recording.start_time) / step))
        series = _read_steps(history, model.metric, end - count * step, step, max(1, count))
        latest = series.between(end - step - _MAX_READING_AGE_SECONDS, end)
        if series.reading_count > MIN_READINGS and latest.reading_count:
            return series
    return None


def _read_steps(history: History, metric: str, start: float, step: int, count: int) -> Series:
    """Return `count` steps of a metric, or none if its endpoint is no longer recorded."""
    try:
        return history.read(metric, start, start + count * step, step)
    except NotFound:
        return Series.regular(start, step, [])


def _is_separate_warning(of_endpoint: Insight, of_all_traffic: Insight | None) -> bool:
    """Return whether an endpoint has a warning that the insight of all traffic does not already give."""
    if not of_endpoint.status.is_warning:
        return False
    if of_all_traffic is None or of_all_traffic.limit.side != of_endpoint.limit.side:
        return True
    limit = of_all_traffic.limit
    meets_objective = limit.source == "objective" and max(of_endpoint.current, of_endpoint.predicted) <= limit.value
    return not (of_all_traffic.status.is_warning or meets_objective)
