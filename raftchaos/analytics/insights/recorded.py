"""The insights of the metrics that a peer records itself, and the comparison of past insights with what happened.

Each proxy is judged by itself, because a sum would let the many calls to a cache hide the failures of the service.
"""

import dataclasses
import functools
import math
from collections import deque
from collections.abc import Iterable, Sequence
from typing import Final

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.analyses import MIN_FORECAST_READINGS, MIN_FORECAST_STEP
from raftchaos.analytics.forecasts.preparation import MIN_READINGS
from raftchaos.analytics.history import History
from raftchaos.analytics.insights.assessment import worst_first
from raftchaos.analytics.insights.metric_model import MAX_LIFETIME_SECONDS, MetricModel, Subject
from raftchaos.analytics.insights.thresholds import CURRENT_READINGS, current_value, find_baseline
from raftchaos.analytics.insights.tracked_series import RECENT_READINGS, LatestReadings, Pace, TrackedSeries
from raftchaos.analytics.insights.tracker import InsightTracker
from raftchaos.analytics.insights.transitions import SHORT_STEP, ShortWindow
from raftchaos.analytics.recording.buckets import GAUGE_ARCHIVE
from raftchaos.analytics.recording.faults import TimeRange
from raftchaos.analytics.recording.recovery import AffectedPeriods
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
from raftchaos.analytics.results.views import Insight, InsightStatus, Limit, NoInsightReason
from raftchaos.analytics.series import Series
from raftchaos.analytics.spec.objective import Objective
from raftchaos.common import limits
from raftchaos.common.errors import NotFound

_MAX_STORED_INSIGHTS: Final = 500
_MAX_READING_AGE_SECONDS: Final = 600  # Older readings do not describe the present.
_MAX_RESTORED_SECONDS: Final = 1200  # After a long downtime, a resource needs up to this long for a new insight.
_MAX_RECENT_STEP: Final = 60  # The current value comes from steps of at most this many seconds.
_RECENT_SECONDS: Final = RECENT_READINGS * _MAX_RECENT_STEP
_SCREENING_STEPS: Final = 55  # This many steps fit into the cache of latency histograms, which all endpoints share.
_SUSPECT_HEADROOM: Final = 0.25  # An endpoint that has used this much of its headroom gets a forecast of its own.
_MAX_ENDPOINTS: Final = 3  # The number of endpoints that are named, or forecast, for each metric.
_MAX_ERROR_RATIO: Final = 1e9  # This stands for infinity, which JSON cannot express.
_ROUNDING_ERROR: Final = 1e-9


class RecordedSeries(TrackedSeries):
    """A metric of the host, of a proxy or of an endpoint."""

    # A peer has few recorded series, so every refresh assesses them, and every round fits them.
    pace = Pace(assessment=0.0, prompt_assessment=0.0, model=0.0)

    def __init__(self, metric: str, source: RecordedInsights) -> None:
        super().__init__(metric, None, NoInsightReason.TOO_FEW_READINGS)
        self._source = source
        self._recording = source.recording
        self._last_obstacle = NoInsightReason.TOO_FEW_READINGS
        self._restored_until = -math.inf

    def restore(self, warning: Insight, now: float) -> None:
        """Take over a warning from before a restart, which stays until the metric can be assessed again."""
        self.outcome = warning
        self._restored_until = now + _MAX_RESTORED_SECONDS

    def now(self) -> float:
        """Return the end of the last complete step."""
        return self._recording.complete_until(MIN_FORECAST_STEP)

    def needs_refresh(self) -> bool:
        """Return False, since `RecordedInsights.refresh` renews all recorded metrics together."""
        return False

    def subject(self) -> Subject | NoInsightReason:
        """Return the fault-free history with its limits, or the reason why no model can be fitted."""
        for history in self._histories():
            series = self._read(history, limits.DECOMPOSITION_SECONDS)
            if isinstance(series, Series):
                return self._subject_from(history, series)
            self._last_obstacle = series
        # Traffic that has stopped may never be assessed again, but the readings of a resource will come.
        if not _is_resource(self.metric):
            self._restored_until = -math.inf
        return self._last_obstacle

    def _judge(self, now: float) -> Insight | NoInsightReason:
        if _is_gone(self._recording, self.metric):
            return self._reason_if_gone()
        outcome = super()._judge(now)
        if isinstance(outcome, NoInsightReason) and now < self._restored_until:
            return self.outcome
        self._restored_until = -math.inf
        lacks_readings = outcome in (NoInsightReason.TOO_FEW_READINGS, NoInsightReason.NO_RECENT_READINGS)
        return NoInsightReason.FAULT_ACTIVE if lacks_readings and self._is_hidden_by_faults() else outcome

    def _is_hidden_by_faults(self) -> bool:
        """Return whether a recent fault has affected the metric, which otherwise has the readings for an insight."""
        recent_since = self._recording.present - _MAX_READING_AGE_SECONDS
        if all(end < recent_since for _, end in self._source.history().excluded_from(self.metric)):
            return False
        return isinstance(self._read(History(self._recording), _RECENT_SECONDS), Series)

    def _read(self, history: History, seconds: float) -> Series | NoInsightReason:
        if _is_gone(history.recording, self.metric):
            return self._reason_if_gone()
        return _read_latest(history, self.metric, seconds)

    def _reason_if_gone(self) -> NoInsightReason:
        """Return why a metric without a source has no insight. Only one that an objective names is tracked for long."""
        if self.metric in EXHAUSTIBLE_RESOURCES:
            return NoInsightReason.TOO_FEW_READINGS  # `disk_percent` has just given way to the first file systems.
        if self.metric not in self._source.objectives:
            return NoInsightReason.NO_RECENT_READINGS
        return NoInsightReason.UNKNOWN_FILE_SYSTEM if mountpoint_of(self.metric) else NoInsightReason.UNKNOWN_PROXY

    def _obstacle_to_fit(self) -> NoInsightReason | None:
        has_readings = isinstance(self._read(self._source.history(), _RECENT_SECONDS), Series)
        return None if has_readings else self._last_obstacle

    def _latest_readings(self, model: MetricModel) -> LatestReadings | NoInsightReason:
        for history in self._histories():
            if (recent := _recent_readings(history, model)) is not None:
                return LatestReadings(recent, _short_window(history, self.metric))
        return NoInsightReason.NO_RECENT_READINGS

    def _seconds_lost_before(self, start: float) -> float:
        if not describe(self.metric).is_exhaustible:
            return 0.0  # Traffic pauses as a matter of course.
        history = self._source.history()
        step = GAUGE_ARCHIVE.step
        archive_start = _lookback_start(history, step * GAUGE_ARCHIVE.size)
        return step * history.read(self.metric, archive_start, max(archive_start, start - step), step).reading_count

    def _histories(self) -> list[History]:
        """Return the views of the recording to read from, in the order of preference.

        The first leaves out faults. A resource falls back on all readings, so that a long fault cannot hide that it
        is running out.
        """
        history = self._source.history()
        has_fallback = history.excluded_from(self.metric) and _is_resource(self.metric)
        return [history, History(self._recording)] if has_fallback else [history]

    def _subject_from(self, history: History, series: Series) -> Subject:
        metric = self.metric
        # Unlike a model, a baseline can use the readings from before a long pause or fault.
        start = _lookback_start(history, limits.DECOMPOSITION_SECONDS)
        whole = series
        if series.times[0] - start > _MAX_READING_AGE_SECONDS:
            whole = history.prepare(metric, start, series.end, min_step=MIN_FORECAST_STEP, max_missing_share=1.0)
        if _is_resource(metric) and series.step >= GAUGE_ARCHIVE.step:
            archive_start = _lookback_start(history, GAUGE_ARCHIVE.step * GAUGE_ARCHIVE.size)
            series = history.prepare(metric, archive_start, self._recording.present, GAUGE_ARCHIVE.step)
        proxy = _proxy_behind(self._recording, metric)
        objectives = self._source.objectives
        objective_of_proxy = objectives.get(with_proxy(base_name(metric), proxy), objectives.get(base_name(metric)))
        if endpoint_of(metric) and metric not in objectives:
            baseline = find_baseline(describe(metric), whole, None).tolerating(objective_of_proxy)
        else:
            baseline = find_baseline(describe(metric), whole, objectives.get(metric, objective_of_proxy))
        subject = Subject(
            descriptor=describe(metric),
            series=series,
            baseline=baseline,
            proxy=proxy,
            endpoints=tuple(self._source.endpoints_of(metric)),
            now=self.now(),
        )
        return dataclasses.replace(subject, lifetime_seconds=MAX_LIFETIME_SECONDS) if _is_resource(metric) else subject


class RecordedInsights:
    """The insights of one recording."""

    def __init__(
        self, tracker: InsightTracker, affected_periods: AffectedPeriods, objectives: Iterable[Objective]
    ) -> None:
        """Start without insights. `objectives` are those for recorded metrics, which have only upper limits.

        An objective without a label applies to each proxy or file system that has no objective of its own.
        """
        self.recording = affected_periods.recording
        self.objectives = {objective.name: objective.below for objective in objectives}
        self.series: dict[str, RecordedSeries] = {}
        self.past: deque[Insight] = deque(maxlen=_MAX_STORED_INSIGHTS)
        """The insights whose actual value is known, newest first."""
        self._tracker = tracker
        self._affected_periods = affected_periods
        self._pending: deque[Insight] = deque(maxlen=_MAX_STORED_INSIGHTS)
        # These metrics always have an insight or a reason for its absence. They change with proxies and mounts.
        self._regular_metrics: list[str] = []
        self._suspects: dict[str, list[str]] = {}
        self._history = History(self.recording)
        self._history_key: tuple[float, list[TimeRange]] | None = None
        self._follow_sources([])

    @property
    def listed(self) -> list[tuple[RecordedSeries, Insight]]:
        """The series to list, each with its latest assessment, most urgent first.

        An endpoint is listed only if it has a warning that the insight of its proxy does not already give.
        """
        insights = {metric: series.assessment for metric, series in self.series.items() if series.assessment}
        listed = [
            insight
            for metric, insight in insights.items()
            if metric in self._regular_metrics
            or _is_separate_warning(insight, insights.get(with_proxy(base_name(metric), insight.proxy)))
        ]
        return [(self.series[insight.metric], insight) for insight in worst_first(listed)]

    @property
    def current(self) -> list[Insight]:
        """The latest insight of each metric, most urgent first."""
        return [insight for series, insight in self.listed if series.missing is None]

    @property
    def missing(self) -> dict[str, NoInsightReason]:
        """The metrics that have no insight, each with the reason."""
        return {metric: reason for metric in self._regular_metrics if (reason := self.series[metric].missing)}

    @property
    def unknown_resources(self) -> list[str]:
        """The resources that can run out but have no insight, such as a disk after a long gap in its history."""
        return [metric for metric in self.missing if describe(metric).is_exhaustible]

    @property
    def blind_since(self) -> dict[str, float]:
        """The metrics that have no insight because of faults, each with the time at which that began."""
        times = {metric: self.series[metric].blind_since for metric in self._regular_metrics}
        return {metric: time for metric, time in times.items() if time is not None}

    def history(self) -> History:
        """Return the recording without the effects of faults. The result is cached for the current second."""
        second = self.recording.present // 1
        key = (second, list(self.recording.faults.intervals(second)))
        if key != self._history_key:
            self._history = History.without_faults(self._affected_periods)
            self._history_key = key
        return self._history

    def series_of(self, metric: str) -> RecordedSeries | None:
        """Return the tracked series of a metric. One of traffic needs no label while there is only one proxy."""
        sources = self.recording.traffic_sources()
        if metric in TRAFFIC_METRICS and len(sources) == 1:
            metric = with_proxy(metric, sources[0])
        return self.series.get(metric)

    def limits_of_resource(self, metric: str, series: Series) -> tuple[Limit, ...]:
        """Return the limits that an insight of these readings would have, or none if the metric is no resource."""
        if not _is_resource(metric):
            return ()
        objective = self.objectives.get(metric, self.objectives.get(base_name(metric)))
        return find_baseline(describe(metric), series, objective).limits

    def endpoints_of(self, metric: str) -> list[str]:
        """Return the endpoints that a metric mainly concerns: those that look degraded, or else the busiest."""
        if endpoint := endpoint_of(metric):
            return [endpoint]
        if base_name(metric) not in self._suspects:
            return []
        suspects = _endpoints_of(self.recording, proxy_of(metric), self._suspects[base_name(metric)])
        return suspects or _endpoints_of(self.recording, proxy_of(metric), self.recording.busiest_endpoints())

    def restore(self, warnings: Sequence[Insight], now: float) -> None:
        """Take over the warnings from before a restart."""
        self._follow_sources([warning.metric for warning in warnings])
        for warning in warnings:
            self.series[warning.metric].restore(warning, now)

    def refresh(self) -> None:
        """Assess each metric with its latest readings, and check the earlier insights whose time has come."""
        self._follow_sources([metric for metric in self.series if not _is_gone(self.recording, metric)])
        for series in self.series.values():
            self._tracker.refresh(series)
        self._check_due()

    def begin_round(self) -> None:
        """Queue a fit of each metric, including those of the endpoints that look degraded or have a warning."""
        self._suspects = {metric: _suspect_endpoints(self.history(), metric) for metric in TRAFFIC_METRICS}
        suspect_metrics = [
            with_endpoint(metric, endpoint)
            for metric, endpoints in self._suspects.items()
            for endpoint in endpoints[:_MAX_ENDPOINTS]
        ]
        self._follow_sources([*(insight.metric for insight in self.current), *suspect_metrics])
        self._tracker.begin_round(self.series.values())

    def end_round(self) -> None:
        """Remember the insights of the new models, to compare them later with what happened."""
        self._pending.extend(
            insight for insight in self.current if self.series[insight.metric].model and insight not in self._pending
        )
        self._check_due()

    def may_change_suddenly(self) -> bool:
        """Return whether a breach could begin or end with the next short reading. This is faster than `refresh`."""
        return any(insight.status is InsightStatus.BREACHED for insight in self.current) or any(
            limit.excess(reading) > 0
            for metric, series in self.series.items()
            if series.model is not None
            for reading in _short_window(self.history(), metric).read(SHORT_STEP).readings.tolist()
            for limit in series.model.baseline.limits
        )

    def latest_components(self) -> dict[str, LatestComponents]:
        """Split each metric's latest raw reading by the trend and the seasons of its model."""
        components = {}
        for metric in self._regular_metrics:
            model = self.series[metric].model
            if model is None:
                continue
            step = int(model.forecast.step_seconds)
            start = self.recording.complete_until(step) - CURRENT_READINGS * step
            latest = _read_steps(History(self.recording), metric, start, step, CURRENT_READINGS)
            if latest.reading_count:
                time = float(latest.times[np.isfinite(latest.values)][-1])
                components[metric] = model.components_at(time, float(latest.readings[-1]))
        return components

    def trends_per_hour(self) -> dict[str, float]:
        """Return the drift of each metric's forecast."""
        return {metric: trend for metric, series in self.series.items() if (trend := series.trend_per_hour) is not None}

    def _check_due(self) -> None:
        """Compare each insight whose predicted time has come with the actual reading, and move it to `past`.

        An insight is dropped if there is no fault-free reading at that time.
        """
        complete_until = self.recording.complete_until(1)
        due = [insight for insight in self._pending if insight.due_at + insight.step_seconds <= complete_until]
        for insight in due:
            self._pending.remove(insight)
            series = _read_steps(self.history(), insight.metric, insight.due_at, int(insight.step_seconds), count=1)
            if series.reading_count:
                self.past.appendleft(with_outcome(insight, float(series.readings[0])))

    def _follow_sources(self, further_metrics: Iterable[str]) -> None:
        """Track the metrics of the present proxies and file systems and the `further_metrics`, and forget the rest."""
        sources = self.recording.traffic_sources()
        traffic_metrics = [with_proxy(metric, proxy) for proxy in sources for metric in TRAFFIC_METRICS]
        labeled_objectives = [metric for metric in self.objectives if metric not in FORECAST_METRICS]
        self._regular_metrics = [*traffic_metrics, *self.recording.resources(), *labeled_objectives]
        self.series = {
            metric: self.series.get(metric) or RecordedSeries(metric, self)
            for metric in (*self._regular_metrics, *further_metrics)
        }
        self._tracker.recorded_series = list(self.series.values())


def _suspect_endpoints(history: History, metric: str) -> list[str]:
    """Return the endpoints that have moved furthest toward a limit of theirs, worst first.

    Reading every endpoint's whole history would take too long. An endpoint's latest minutes are therefore compared only
    with its last hour and, to notice a slow degradation, with the beginning of its history.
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
            baseline.used_headroom(current_value(series), limit) for baseline in baselines for limit in baseline.limits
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
    """Return the proxy that serves a metric's endpoint, or else the proxy that the metric names, if any."""
    endpoint = endpoint_of(metric)
    return recording.proxy_of(endpoint) if endpoint else proxy_of(metric)


def _is_gone(recording: ChaosAnalytics, metric: str) -> bool:
    """Return whether a metric describes an unmounted file system, or traffic that belongs to no open proxy."""
    if _is_resource(metric):
        return metric not in recording.resources()
    proxy = _proxy_behind(recording, metric)
    return (proxy is not None or metric in TRAFFIC_METRICS) and proxy not in recording.traffic_sources()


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


def _read_latest(history: History, metric: str, seconds: float) -> Series | NoInsightReason:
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
        count = min(RECENT_READINGS, math.ceil((end - history.recording.start_time) / step))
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
