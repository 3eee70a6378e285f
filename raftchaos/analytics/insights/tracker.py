"""Keeps the current insights of a recording, and compares past ones with what happened.

Each proxy is judged by itself, because a sum would let the many calls to a cache hide the failures of the service.

Fitting has three parts, so that the slow one can run in another process: `InsightTracker.subjects` reads the recording,
`fit_all` fits the models, and `InsightTracker.update` stores them. Between two fits, `InsightTracker.refresh` assesses
each metric again with its latest readings.
"""

from __future__ import annotations

import dataclasses
import functools
import math
from collections import deque
from collections.abc import Iterable, Mapping
from typing import Final

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.analyses import MIN_FORECAST_READINGS, MIN_FORECAST_STEP
from raftchaos.analytics.forecasts.preparation import MIN_READINGS
from raftchaos.analytics.history import History
from raftchaos.analytics.insights.assessment import assess, has_left_interval, worst_first
from raftchaos.analytics.insights.metric_model import MAX_LIFETIME_SECONDS, MetricModel, Subject
from raftchaos.analytics.insights.thresholds import CURRENT_READINGS, current_value, find_baseline
from raftchaos.analytics.insights.transitions import SHORT_STEP, ShortWindow
from raftchaos.analytics.recording.buckets import GAUGE_ARCHIVE
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.analytics.results.analyst_report import LatestComponents
from raftchaos.analytics.results.recorded_metrics import (
    EXHAUSTIBLE_RESOURCES,
    FORECAST_METRICS,
    TRAFFIC_METRICS,
    base_name,
    describe,
    endpoint_of,
    mountpoint_of,
    proxy_of,
    with_endpoint,
    with_proxy,
)
from raftchaos.analytics.results.views import Insight, InsightStatus, NoInsightReason
from raftchaos.analytics.series import Series
from raftchaos.analytics.spec.objective import Objective
from raftchaos.common import limits
from raftchaos.common.errors import AnalystUnavailable, NotFound, RaftchaosError

_MAX_STORED_INSIGHTS: Final = 500
_MAX_READING_AGE_SECONDS: Final = 600  # Older readings do not describe the present.
_MAX_RESTORED_SECONDS: Final = 1200  # After a long downtime, a resource needs up to this long for a new insight.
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

    def __init__(self, objectives: Iterable[Objective]) -> None:
        """Start without insights. `objectives` are those for recorded metrics, which have only upper limits.

        An objective without a label holds for each proxy or file system that has none of its own.
        """
        self._objectives = {objective.name: objective.below for objective in objectives}
        # The metrics that always have an insight or a reason for its absence. They change with proxies and mounts.
        self._metrics = list(EXHAUSTIBLE_RESOURCES)
        self._pending: deque[Insight] = deque(maxlen=_MAX_STORED_INSIGHTS)
        self._models: dict[str, MetricModel] = {}
        self._restored: dict[str, Insight] = {}
        self._restored_at = -math.inf
        self.outdated_metrics: set[str] = set()
        """The metrics whose readings have left their forecast, or have become enough for a first model."""
        self.current: list[Insight] = []
        """The latest insight of each metric, most urgent first."""
        self.past: deque[Insight] = deque(maxlen=_MAX_STORED_INSIGHTS)
        """The insights whose actual value is known, newest first."""
        self.missing = dict.fromkeys(self._metrics, NoInsightReason.TOO_FEW_READINGS)
        """The metrics that have no insight, each with the reason."""

    def restore(self, warnings: Iterable[Insight], now: float) -> None:
        """Take over the warnings from before a restart. Each stays current until its metric can be assessed again."""
        self.current = list(warnings)
        self._restored = {warning.metric: warning for warning in self.current}
        self._restored_at = now

    def subjects(self, history: History) -> list[Subject]:
        """Return the metrics that can be modeled now, including those of endpoints that look degraded."""
        recording = history.recording
        self._follow_sources(recording)
        suspects = {metric: self._suspect_endpoints(history, metric) for metric in TRAFFIC_METRICS}
        suspect_metrics = [
            with_endpoint(metric, endpoint) for metric in suspects for endpoint in suspects[metric][:_MAX_ENDPOINTS]
        ]
        # An endpoint keeps being assessed for as long as it has a warning.
        listed_metrics = [insight.metric for insight in self.current]
        subjects = []
        for metric in dict.fromkeys([*self._metrics, *listed_metrics, *suspect_metrics]):
            endpoints = []
            if endpoint := endpoint_of(metric):
                endpoints = [endpoint]
            elif base_name(metric) in suspects:
                endpoints = _endpoints_of(recording, proxy_of(metric), suspects[base_name(metric)])
                endpoints = endpoints or _endpoints_of(recording, proxy_of(metric), recording.busiest_endpoints())
            subject = self._subject(history, metric, endpoints)
            if isinstance(subject, NoInsightReason) and _is_resource(metric):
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
        """Replace the models with the results of `fit_all`, and remember their first insights for `check_due`.

        A metric keeps its previous model if the fit could not run to its end, so that a busy host hides no warning.
        """
        previous_models = self._models
        self._models = {}
        for metric, result in results.items():
            if isinstance(result, MetricModel):
                self._models[metric] = result
            elif isinstance(result, AnalystUnavailable) and metric in previous_models:
                self._models[metric] = previous_models[metric]
            elif metric in self._metrics:
                self.missing[metric] = NoInsightReason.MODEL_FAILED
        # Traffic that has stopped may never be assessed again, but the readings of a resource will come.
        self._restored = {
            metric: warning for metric, warning in self._restored.items() if metric in results or _is_resource(metric)
        }
        self.refresh(history)
        self._pending.extend(
            insight for insight in self.current if insight not in self._pending and insight.metric not in self._restored
        )

    def refresh(self, history: History) -> None:
        """Assess each metric with its latest readings. This fits no model, and takes milliseconds for each."""
        self._follow_sources(history.recording)
        now = history.recording.complete_until(MIN_FORECAST_STEP)
        previous_statuses = {insight.metric: insight.status for insight in self.current}
        insights = {}
        self.outdated_metrics = set()
        for metric, model in self._models.items():
            source = history
            recent = _recent_readings(source, model)
            if recent is None and _is_resource(metric):
                source = History(history.recording)
                recent = _recent_readings(source, model)
            if recent is not None:
                short_window = _short_window(source, metric)
                insights[metric] = assess(model, recent, short_window, now, previous_statuses.get(metric))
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
            if metric in self._metrics
            or _is_separate_warning(insight, insights.get(with_proxy(base_name(metric), insight.proxy)))
        ]
        self._restored = {
            metric: warning
            for metric, warning in self._restored.items()
            if metric not in insights
            and not _is_gone(history.recording, metric)
            and now - self._restored_at < _MAX_RESTORED_SECONDS
        }
        self.current = worst_first([*listed, *self._restored.values()])

    def may_change_suddenly(self, history: History) -> bool:
        """Return whether a breach could begin or end with the next short reading. This is faster than `refresh`."""
        return any(insight.status is InsightStatus.BREACHED for insight in self.current) or any(
            limit.excess(reading) > 0
            for metric, model in self._models.items()
            for reading in _short_window(history, metric).read(SHORT_STEP).readings.tolist()
            for limit in model.baseline.limits
        )

    def latest_components(self, recording: ChaosAnalytics) -> dict[str, LatestComponents]:
        """Split each metric's latest raw reading by the trend and the seasons of the last update."""
        components = {}
        for metric in self._models.keys() & self._metrics:
            model = self._models[metric]
            step = int(model.forecast.step_seconds)
            end = recording.complete_until(step)
            latest = _read_steps(History(recording), metric, end - CURRENT_READINGS * step, step, CURRENT_READINGS)
            if latest.reading_count:
                time = float(latest.times[np.isfinite(latest.values)][-1])
                components[metric] = model.components_at(time, float(latest.readings[-1]))
        return components

    @property
    def models(self) -> Mapping[str, MetricModel]:
        """The latest model of each metric."""
        return self._models

    def trends_per_hour(self) -> dict[str, float]:
        """Return the drift of each metric's forecast."""
        return {metric: 3600 * model.long_range.drift_per_second for metric, model in self._models.items()}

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

    def _follow_sources(self, recording: ChaosAnalytics) -> None:
        """Add the metrics of new proxies and file systems, and forget those of removed ones."""
        sources = recording.traffic_sources()
        traffic_metrics = [with_proxy(metric, proxy) for proxy in sources for metric in TRAFFIC_METRICS]
        labeled_objectives = [metric for metric in self._objectives if metric not in FORECAST_METRICS]
        self._metrics = list(dict.fromkeys([*traffic_metrics, *recording.resources(), *labeled_objectives]))
        self._models = {metric: model for metric, model in self._models.items() if not _is_gone(recording, metric)}
        self.missing = {
            metric: _reason_if_gone(metric)
            if _is_gone(recording, metric)
            else self.missing.get(metric, NoInsightReason.TOO_FEW_READINGS)
            for metric in self._metrics
            if metric in self.missing or metric not in self._models
        }

    def _objective_of_proxy(self, metric: str, proxy: str | None) -> float | None:
        name = base_name(metric)
        return self._objectives.get(with_proxy(name, proxy), self._objectives.get(name))

    def _subject(self, history: History, metric: str, endpoints: list[str]) -> Subject | NoInsightReason:
        series = _read(history, metric, limits.DECOMPOSITION_SECONDS)
        if isinstance(series, NoInsightReason):
            return series
        # Unlike a model, a baseline can use the readings from before a long pause or fault.
        start = _lookback_start(history, limits.DECOMPOSITION_SECONDS)
        whole = series
        if series.times[0] - start > _MAX_READING_AGE_SECONDS:
            whole = history.prepare(metric, start, series.end, min_step=MIN_FORECAST_STEP, max_missing_share=1.0)
        if _is_resource(metric) and series.step >= GAUGE_ARCHIVE.step:
            archive_start = _lookback_start(history, GAUGE_ARCHIVE.step * GAUGE_ARCHIVE.size)
            series = history.prepare(metric, archive_start, history.recording.present, GAUGE_ARCHIVE.step)
        proxy = _proxy_behind(history.recording, metric)
        objective_of_proxy = self._objective_of_proxy(metric, proxy)
        if endpoint_of(metric) and metric not in self._objectives:
            baseline = find_baseline(describe(metric), whole, None).tolerating(objective_of_proxy)
        else:
            baseline = find_baseline(describe(metric), whole, self._objectives.get(metric, objective_of_proxy))
        subject = Subject(
            descriptor=describe(metric),
            series=series,
            baseline=baseline,
            proxy=proxy,
            endpoints=tuple(endpoints),
            now=history.recording.complete_until(MIN_FORECAST_STEP),
        )
        return dataclasses.replace(subject, lifetime_seconds=MAX_LIFETIME_SECONDS) if _is_resource(metric) else subject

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
            baselines = [
                find_baseline(describe(metric), reference, None) for reference in (series, oldest.get(endpoint, series))
            ]
            used_headroom[endpoint] = max(
                baseline.used_headroom(current_value(series), limit)
                for baseline in baselines
                for limit in baseline.limits
            )
        suspects = [endpoint for endpoint, used in used_headroom.items() if used >= _SUSPECT_HEADROOM]
        return sorted(suspects, key=lambda endpoint: -used_headroom[endpoint])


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


def _proxy_behind(recording: ChaosAnalytics, metric: str) -> str | None:
    """Return the proxy that a metric names, or else that of its endpoint."""
    endpoint = endpoint_of(metric)
    return recording.proxy_of(endpoint) if endpoint else proxy_of(metric)


def _is_gone(recording: ChaosAnalytics, metric: str) -> bool:
    """Return whether a metric describes an unmounted file system, or traffic that belongs to no open proxy."""
    if _is_resource(metric):
        return metric not in recording.resources()
    proxy = _proxy_behind(recording, metric)
    return (proxy is not None or metric in TRAFFIC_METRICS) and proxy not in recording.traffic_sources()


def _reason_if_gone(metric: str) -> NoInsightReason:
    return NoInsightReason.UNKNOWN_FILE_SYSTEM if mountpoint_of(metric) else NoInsightReason.UNKNOWN_PROXY


def _is_resource(metric: str) -> bool:
    return base_name(metric) in EXHAUSTIBLE_RESOURCES


def _endpoints_of(recording: ChaosAnalytics, proxy: str | None, endpoints: list[str]) -> list[str]:
    """Return the first few of `endpoints` that belong to a proxy."""
    return [endpoint for endpoint in endpoints if recording.proxy_of(endpoint) == proxy][:_MAX_ENDPOINTS]


def _short_window(history: History, metric: str) -> ShortWindow:
    end = history.recording.complete_until(SHORT_STEP)

    @functools.cache
    def read(seconds: int) -> Series:
        series = _read_steps(history, metric, max(0, end - seconds), SHORT_STEP, seconds // SHORT_STEP)
        return series.between(history.recording.seconds_known_since, end)

    return ShortWindow(describe(metric), read)


def _lookback_start(history: History, seconds: float) -> float:
    """Return the time `seconds` ago, or the start of the recording if that is later."""
    present = history.recording.present
    return min(present, max(history.recording.start_time, present - seconds))


def _read(history: History, metric: str, seconds: float) -> Series | NoInsightReason:
    """Return the last `seconds` of a metric, or the reason why they are not enough for an insight."""
    if _is_gone(history.recording, metric):
        return _reason_if_gone(metric)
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
        series = _read_steps(history, model.descriptor.name, end - count * step, step, max(1, count))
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


def _is_separate_warning(of_endpoint: Insight, of_proxy: Insight | None) -> bool:
    """Return whether an endpoint has a warning that the insight of its proxy does not already give."""
    if not of_endpoint.status.is_warning:
        return False
    if of_proxy is None or of_proxy.limit is None or of_endpoint.limit is None:
        return True
    return not (of_proxy.status.is_warning and of_proxy.limit.side == of_endpoint.limit.side)
