"""The analyst's message handling: it records incoming data, analyzes completed minutes and answers queries.

This module has the analyst's logic, and the module `loop` connects that logic to the peer's main process.

An *insight* is a forecast compared with a limit. An incident is represented by an `Anomaly`. An anomaly is *expected*
if active faults explain it.
"""

import logging
import math
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from statistics import median
from typing import Any, Final, NamedTuple

import msgspec

from raftchaos.analytics.analyst.insight_updater import InsightUpdater
from raftchaos.analytics.analyst.paused_state import AnalystState, decode_state, encode_state
from raftchaos.analytics.analyst.protocol import (
    ClusterEvent,
    ClusterFaults,
    Delivery,
    FaultUpdate,
    FromMain,
    ObjectivesUpdate,
    Observation,
    Observations,
    Pause,
    PauseReply,
    PauseRequest,
    Query,
    QueryFailure,
    QueryResult,
    Start,
    TrafficUpdate,
)
from raftchaos.analytics.analyst.saved_warnings import load_warnings, save_warnings
from raftchaos.analytics.analyst.statistics_process import Job, ModelFitter, StatisticsPool, StatisticsProcess
from raftchaos.analytics.engine import LATENCY_METRICS, AdvancedAnalyticsEngine
from raftchaos.analytics.insights.wording import worded_for
from raftchaos.analytics.objectives.assigned import AssignedObjectives
from raftchaos.analytics.objectives.messages import ObjectiveReadings, ObjectiveReport
from raftchaos.analytics.objectives.queries import ObjectiveQueries
from raftchaos.analytics.recording import storage
from raftchaos.analytics.results.analyst_report import AnalystReport, ProxyLatency
from raftchaos.analytics.results.objectives import ObjectiveAnalysisResponse, select_series
from raftchaos.analytics.results.recorded_metrics import PER_MINUTE, base_name, metric_label, unit_of
from raftchaos.analytics.results.views import (
    AnalyticsResponse,
    Anomalies,
    Anomaly,
    DecompositionResponse,
    ForecastResponse,
    ImpactResponse,
    Insight,
    Insights,
    Metrics,
    SeriesResponse,
    TrendResponse,
)
from raftchaos.common import limits
from raftchaos.common.errors import NotFound, RaftchaosError
from raftchaos.common.system.clock import Clock
from raftchaos.measurements.traffic_bucket import TrafficBucket

log = logging.getLogger("raftchaos.analytics")

SAVE_INTERVAL_SECONDS: Final = 60.0
CLOCK_JUMP_SECONDS: Final = 60.0
"""A difference of more than this between two consecutive readings of the wall clock counts as a clock jump.

The clock is normally read at least once per second.
"""
_MAX_FAILING_SECONDS: Final = 120.0  # An analyst whose analyses fail for longer than this reports that it is stuck.
_MIN_PAUSE_SECONDS: Final = 60.0  # A new process costs about as much CPU time as a minute of waiting.
_MAX_PAUSE_DURING_INCIDENT_SECONDS: Final = 600.0  # Only the analyst can close an incident.
_HOUR_SECONDS: Final = 3600
_MAX_REPORTED_ANOMALIES: Final = 20
_MAX_OBJECTIVE_ANOMALIES: Final = 1000  # This many fit into the response to another peer.
_FORECAST_ERROR_WINDOW: Final = 20
"""The reported forecast error is the median over this many of the newest insights."""
SEVERITY_LABELS: Final = ((2 / 3, "high"), (1 / 3, "medium"), (0.0, "low"))
"""Pairs of a minimum severity and its label, in descending order of severity."""


class _SlowOperation(NamedTuple):
    """A query whose analysis runs in another process."""

    plan: Callable[..., Callable[[], Any]]
    """Takes the fields of the query, and returns the analysis."""
    respond: Callable[[Any], AnalyticsResponse]
    """Takes the result of the analysis."""


class AnalystService:
    """The state and message handlers of one peer's analyst. All methods must be called from the same thread."""

    def __init__(
        self,
        folder: Path,
        node: str,
        clock: Clock,
        objectives: Mapping[str, float] | None = None,
        start: Start | None = None,
    ) -> None:
        """Load the previous recording from `folder`, if any, and continue it with the content of `start`.

        Raises:
            HostEnvironmentError: The recording cannot be read.
        """
        self._folder = folder
        self._clock = clock
        self._node = node
        self._recording = storage.load(folder, clock)
        self._saved_warnings = load_warnings(folder, clock.wall())
        paused_state = decode_state(start.state, self._recording) if start and start.state else None
        self._state = paused_state or self._initial_state(objectives)
        self._engine = self._state.engine
        self._insight_updater = self._state.insight_updater
        self._statistics: StatisticsPool[Query] = StatisticsPool(clock)
        self._objectives = AssignedObjectives(node, self._engine.insight_tracker, clock)
        self._fitter = ModelFitter(self._insight_updater.next_request)
        self._last_wall_time = clock.wall()
        self._saved_at = self._analyzed_at = clock.boot()
        self._is_save_failing = False
        self._observation_count = 0
        self._saved_observation_count = 0
        self._report = AnalystReport(
            insights=tuple(self._engine.insights.current), is_restoring=self._insight_updater.is_restoring
        )
        if paused_state is not None:
            self._recording.resume(paused_state.proxy_directory)
        if start is not None:
            # A predecessor that did not pause may have saved a part of the backlog without saying so.
            recorded_until = self._recording.end_time
            has_overlap = paused_state is None and recorded_until <= clock.wall()
            self._record_observations(start.backlog, after=recorded_until if has_overlap else -math.inf)
        engine = self._engine
        common_fields = self._common_fields
        self._query_handlers: dict[str, Callable[..., AnalyticsResponse]] = {
            "anomalies": self._recorded_anomalies,
            "metrics": self._metrics,
            "series": lambda metric, **arguments: SeriesResponse(
                series=self._source_of(metric).series(metric, **arguments), **common_fields()
            ),
            "objective": self._objective_analysis,
            "objectiveAnomalies": self._objective_anomalies,
            "insights": lambda: Insights(
                insights=tuple(engine.insights.current),
                past=tuple(engine.insights.past),
                missing=engine.insights.missing,
                **common_fields(),
            ),
            "impact": lambda **arguments: ImpactResponse(impact=tuple(engine.impact(**arguments)), **common_fields()),
        }
        self._slow_operations = {
            "trend": _SlowOperation(
                lambda metric, **arguments: self._source_of(metric).plan_trend(metric, **arguments),
                lambda result: TrendResponse(trend=result, **common_fields()),
            ),
            "decomposition": _SlowOperation(
                lambda metric, **arguments: self._source_of(metric).plan_decomposition(metric, **arguments),
                lambda result: DecompositionResponse(decomposition=result, **common_fields()),
            ),
            "forecast": _SlowOperation(
                lambda metric, **arguments: self._source_of(metric).plan_forecast(metric, **arguments),
                lambda result: ForecastResponse(forecast=result, **common_fields()),
            ),
        }

    def handle_message(self, message: FromMain) -> QueryResult | QueryFailure | PauseReply | None:
        """Handle a message from the main process, and return the reply if it is a query that is answered at once.

        The replies to queries that need a model come from `advance_queries`. Invalid data is logged and ignored.
        """
        self._detect_clock_jump()
        try:
            match message:
                case TrafficUpdate():
                    bucket = TrafficBucket.decode(message.bucket)
                    self._recording.record_bucket(bucket, self._node)
                    if not message.from_load:
                        self._recording.record_reading(
                            bucket.at, oldest_request_seconds=bucket.waiting.oldest_age_seconds
                        )
                        self._engine.control_groups.add(bucket)
                case Observations():
                    self._record_observations(message)
                case PauseRequest():
                    return PauseReply(message.query_id, self._pause())
                case FaultUpdate(complete=True):
                    self._recording.faults.set_active(message.faults, self._recording.present)
                case FaultUpdate():
                    self._engine.register_faults(message.faults)
                case Delivery():
                    return self._accept(message)
                case Query():
                    return self._run_query(message)
        except RaftchaosError as error:
            log.warning("the analyst got an invalid message: %s", error)
        return None

    def advance_queries(self) -> list[QueryResult | QueryFailure]:
        """Start the analyses that are waiting, and return the replies for those that have ended. This never waits."""
        return [
            _failure(query, outcome)
            if isinstance(outcome, RaftchaosError)
            else QueryResult(
                query.query_id, msgspec.json.encode(self._slow_operations[query.operation].respond(outcome))
            )
            for query, outcome in self._statistics.advance()
        ]

    def advance_fits(self) -> None:
        """Store the model that has been fitted, if any, and start the next fit. This never waits for a fit."""
        if self._fitter.process is not None and self._fitter.process.is_done:
            try:
                self._fitter.advance(self._clock.boot())
            except Exception:  # A bug in one analysis must not stop the recording.
                log.exception("could not use a new model")
                self._fitter.close()

    @property
    def busy_processes(self) -> list[StatisticsProcess]:
        """The processes at work. Call `advance_queries` and `advance_fits` when one of them becomes readable."""
        fitting = [] if self._fitter.process is None else [self._fitter.process]
        return [*self._statistics.busy_processes, *fitting]

    def take_objective_reports(self) -> list[ObjectiveReport]:
        """Return a report for each objective that has changed since the last call."""
        return self._objectives.take_reports()

    def tick(self) -> AnalystReport:
        """Analyze completed minutes and return the current report. Also save the recording and forecast when due."""
        self._detect_clock_jump()
        now = self._clock.boot()
        if now - self._saved_at >= SAVE_INTERVAL_SECONDS:
            self.save()
        try:
            self._report = self._analyze(now)
            self._analyzed_at = now
        except Exception:  # A bug in one analysis must not stop the recording.
            log.exception("could not analyze the completed minutes")
            if now - self._analyzed_at > _MAX_FAILING_SECONDS:
                self._report = msgspec.structs.replace(self._report, is_stuck=True)
        # A warning is on disk before anyone sees it, so that it survives even SIGKILL.
        if _warning_states(self._report.insights) != _warning_states(self._saved_warnings):
            self.save()
        return self._report

    def save(self) -> None:
        """Write the warnings and the recording. A failure, such as a full disk, is logged and tried again later."""
        self._saved_at = self._clock.boot()
        self._saved_warnings = tuple(insight for insight in self._report.insights if insight.is_alerting)
        try:
            save_warnings(self._folder, self._saved_warnings)
            storage.save(self._recording, self._folder)
        except RaftchaosError as error:
            log.error("could not save the recording: %s", error)
            self._is_save_failing = True
        else:
            self._is_save_failing = False
            self._saved_observation_count = self._observation_count

    def close(self) -> None:
        """End the child processes."""
        self._statistics.close()
        self._fitter.close()

    # ---- Internals

    def _initial_state(self, objectives: Mapping[str, float] | None) -> AnalystState:
        engine = AdvancedAnalyticsEngine(self._recording, self._node, objectives=objectives)
        engine.insights.restore(self._saved_warnings, self._clock.wall())
        return AnalystState(
            engine=engine,
            insight_updater=InsightUpdater(engine.insight_tracker, engine.insights),
            proxy_directory=self._recording.proxy_directory,
            started_at=self._clock.wall(),
            counted_ids=None if self._recording.end_time else set(),
            inherited_drops=dict(self._recording.dropped),
        )

    def _record_observations(self, observations: Observations, after: float = -math.inf) -> None:
        """Record the observations that are new, and whose time is later than `after`."""
        for number, observation in enumerate(observations.items, observations.first_number):
            if number < self._observation_count:
                continue
            self._observation_count = number + 1
            try:
                if observation.at > after:
                    self._record(observation)
            except RaftchaosError as error:
                log.warning("the analyst got an invalid reading or event: %s", error)

    def _record(self, observation: Observation) -> None:
        at = observation.at
        if isinstance(observation, ClusterEvent):
            self._recording.record_event(observation.kind, at=at, node=observation.node, error=observation.error)
            return
        previous_at = self._state.last_reading_at
        if previous_at is not None and abs(at - previous_at) > CLOCK_JUMP_SECONDS:
            self._recording.mark_gap()
        self._state.last_reading_at = at
        self._recording.record_reading(at, **observation.gauges)
        self._recording.record_file_systems(at, observation.file_systems, observation.inodes)

    def _idle_seconds(self) -> float:
        """Return for how long the analyst is not needed if no query, traffic or unexpected reading arrives."""
        if self._objectives.objectives or self.busy_processes or self._is_save_failing:
            return 0.0
        seconds = self._insight_updater.idle_seconds(self._clock.boot())
        has_open_incident = self._report.max_severity > 0
        return min(seconds, _MAX_PAUSE_DURING_INCIDENT_SECONDS) if has_open_incident else seconds

    def _pause(self) -> Pause | None:
        """Save the recording and return what the main process needs to stop the analyst, or None if it must not."""
        self._insight_updater.plan(self._clock.boot())
        if self._idle_seconds() < _MIN_PAUSE_SECONDS:
            return None
        self.save()
        if self._is_save_failing:
            return None
        return Pause(
            seconds=self._idle_seconds(),
            cached_insights=self._insight_updater.cached_insights,
            state=encode_state(self._state),
            saved_observations=self._saved_observation_count,
        )

    def _common_fields(self) -> dict[str, Any]:
        """Return the fields that every answer shares; see `AnalyticsResponse`."""
        return {"node": self._node, "now_ms": int(self._clock.wall() * 1000)}

    def _metrics(self) -> Metrics:
        names = tuple(self._recording.metrics())
        return Metrics(
            metrics=names,
            labels={name: metric_label(name) for name in names},
            empty=tuple(name for name in names if not self._has_readings(name)),
            **self._common_fields(),
        )

    def _has_readings(self, metric: str) -> bool:
        """Return whether a metric has had a value. That of errors or latencies has if there were requests."""
        name = base_name(metric)
        if name in ("errors", "error_ratio", *LATENCY_METRICS):
            metric = "requests" + metric.removeprefix(name)
        present = self._recording.present
        start = max(0.0, present - limits.DECOMPOSITION_SECONDS)
        readings = self._recording.series(metric, start, present, _HOUR_SECONDS).readings
        return bool(readings.any() if unit_of(metric) == PER_MINUTE else len(readings))

    def _recorded_anomalies(self, since: float) -> Anomalies:
        return Anomalies(
            anomalies=tuple(self._engine.get_anomalies(since)),
            recorded_since=self._recording.start_time,
            is_recording_analyzed=self._engine.has_analyzed,
            **self._common_fields(),
        )

    def _accept(self, delivery: Delivery) -> QueryResult | QueryFailure:
        content = delivery.content
        try:
            match content:
                case ObjectivesUpdate():
                    self._objectives.set_objectives(content.objectives)
                case ObjectiveReadings():
                    self._objectives.add_readings(content)
                case ClusterFaults():
                    self._objectives.set_faults(content.faults)
                    self._objectives.set_peer_hosts(content.peer_hosts)
        except RaftchaosError as error:
            return _failure(delivery, error)
        return QueryResult(delivery.query_id, b"")

    def _source_of(self, metric: str) -> AdvancedAnalyticsEngine | ObjectiveQueries:
        objective = self._objectives.objectives.get(base_name(metric))
        return self._engine if objective is None else ObjectiveQueries(objective)

    def _current_forecast(self, metric: str, horizon: int) -> ForecastResponse | None:
        """Return the path behind a metric's insight, or None if a model has to be fitted for lack of one."""
        forecast = self._source_of(metric).current_forecast(metric, horizon)
        if forecast is None:
            return None
        insight = forecast.insight and worded_for(forecast.insight, self._clock.wall())
        return ForecastResponse(forecast=msgspec.structs.replace(forecast, insight=insight), **self._common_fields())

    def _objective_analysis(self, metric: str) -> ObjectiveAnalysisResponse:
        analysis = self._objectives.get(base_name(metric)).analysis()
        if metric != analysis.name:
            selected = set(select_series(metric, [series.metric for series in analysis.series]))
            analysis = msgspec.structs.replace(
                analysis,
                series=tuple(series for series in analysis.series if series.metric in selected),
                anomalies=tuple(anomaly for anomaly in analysis.anomalies if anomaly.metric in selected),
            )
        now = self._clock.wall()
        worded = tuple(
            msgspec.structs.replace(series, insight=series.insight and worded_for(series.insight, now))
            for series in analysis.series
        )
        analysis = msgspec.structs.replace(analysis, series=worded)
        return ObjectiveAnalysisResponse(analysis=analysis, **self._common_fields())

    def _objective_anomalies(self, since: float) -> Anomalies:
        latest_first = sorted(self._objectives.anomalies(since), key=lambda anomaly: -anomaly.updated_at)
        omitted = latest_first[_MAX_OBJECTIVE_ANOMALIES:]
        return Anomalies(
            anomalies=tuple(latest_first[:_MAX_OBJECTIVE_ANOMALIES]),
            analyzed_objectives={name: tracked.is_analyzed for name, tracked in self._objectives.objectives.items()},
            omitted_until=omitted[0].updated_at if omitted else None,
            **self._common_fields(),
        )

    def _run_query(self, query: Query) -> QueryResult | QueryFailure | None:
        """Run a query, or return None if it has been queued or its deadline has passed.

        Running an expired query would only delay the queries that are waiting behind it.
        """
        query_id = query.query_id
        operation = query.operation
        if self._clock.boot() > query.deadline:
            return None
        try:
            if operation == "currentForecast":
                if response := self._current_forecast(query.fields["metric"], query.fields["horizon"]):
                    return QueryResult(query_id, msgspec.json.encode(response))
                return self._run_query(msgspec.structs.replace(query, operation="forecast"))
            if operation in self._slow_operations:
                analysis = self._slow_operations[operation].plan(**query.fields)
                self._statistics.submit(Job(key=query, kind=operation, function=analysis, deadline=query.deadline))
                return None
            if operation not in self._query_handlers:
                operations = ", ".join([*self._query_handlers, *self._slow_operations])
                raise NotFound(f"found the query {operation!r:.40}, expected one of {operations}")
            return QueryResult(query_id, msgspec.json.encode(self._query_handlers[operation](**query.fields)))
        except RaftchaosError as error:
            return _failure(query, error)
        except Exception as error:  # A bug in one analysis must not stop the recording.
            log.exception("the query %r failed", operation)
            return QueryFailure(query_id, "internal", f"{operation} failed: {error!r}")

    def _analyze(self, now: float) -> AnalystReport:
        anomalies = self._engine.get_anomalies(self._state.started_at - limits.MAX_EVENT_CLOCK_SKEW)
        self._count_new_anomalies(anomalies)
        self._insight_updater.tick(now, is_fitter_running=self._fitter.process is not None)
        self._fitter.advance(now)
        unexplained = [anomaly for anomaly in anomalies if not anomaly.expected]
        insights = self._engine.insights
        has_analyzed = self._engine.has_analyzed
        # An error ratio of at most 1 means that the actual value was inside the forecast's 95% interval.
        error_ratios = [insight.error_ratio for insight in insights.past if insight.error_ratio is not None]
        return AnalystReport(
            anomalies=tuple((*key, count) for key, count in sorted(self._state.anomaly_counts.items())),
            max_severity=self._engine.max_severity() if has_analyzed else math.nan,
            max_unexpected_severity=self._engine.max_severity(expected=False) if has_analyzed else math.nan,
            analyzed_until=self._engine.analyzed_until,
            unexplained_incidents=tuple(
                (anomaly.opened_at, f"{anomaly.type} of {anomaly.metric}")
                for anomaly in unexplained[:_MAX_REPORTED_ANOMALIES]
            ),
            latencies={
                proxy: ProxyLatency(usual_ms=self._engine.usual_latency(proxy), slowdown=self._engine.slowdown(proxy))
                for proxy in self._recording.proxies()
            },
            predictions=self._insight_updater.insight_count,
            forecast_error=median(error_ratios[:_FORECAST_ERROR_WINDOW] or [math.nan]),
            forecast_coverage=sum(error_ratio <= 1 for error_ratio in error_ratios) / len(error_ratios)
            if error_ratios
            else math.nan,
            trends_per_hour=insights.trends_per_hour(),
            insights=tuple(insights.current),
            unknown_resources=tuple(insights.unknown_resources),
            blind_since=insights.blind_since,
            is_restoring=self._insight_updater.is_restoring,
            is_stuck=self._insight_updater.is_stuck,
            components=self._insight_updater.components,
            forecast_failures=dict(self._insight_updater.failure_counts),
            dropped_events={
                reason: count - self._state.inherited_drops.get(reason, 0)
                for reason, count in self._recording.dropped.items()
            },
            detection_delays=self._state.detection_delays.pack(),
            saved_observations=self._saved_observation_count,
            can_pause=self._idle_seconds() >= _MIN_PAUSE_SECONDS,
        )

    def _detect_clock_jump(self) -> None:
        """Mark a gap in the recording if the wall clock has jumped, because it was set or the host was suspended.

        The skipped time must count as unknown, not as a period without events.
        """
        wall = self._clock.wall()
        if abs(wall - self._last_wall_time) > CLOCK_JUMP_SECONDS:
            self._recording.mark_gap()
        self._last_wall_time = wall

    def _count_new_anomalies(self, anomalies: list[Anomaly]) -> None:
        """Count each incident once, with the severity that it had when it first appeared.

        The first analysis after a restart finds the incidents of the inherited recording again. They are skipped,
        because the previous analyst may have counted them.
        """
        already_counted = self._state.counted_ids
        self._state.counted_ids = {anomaly.id for anomaly in anomalies}
        if already_counted is None:
            return
        for anomaly in anomalies:
            if anomaly.id in already_counted:
                continue
            severity_label = next(label for threshold, label in SEVERITY_LABELS if anomaly.severity >= threshold)
            self._state.anomaly_counts[(str(anomaly.type), severity_label, anomaly.expected)] += 1
            fault_start_times = [fault.start for fault in self._recording.faults if fault.id in anomaly.explained_by]
            if fault_start_times:
                self._state.detection_delays.add(1000 * max(0.0, self._clock.wall() - max(fault_start_times)))


def _warning_states(insights: Iterable[Insight]) -> set[tuple[str, str, bool]]:
    return {(insight.metric, insight.status, insight.is_imminent) for insight in insights if insight.is_alerting}


def _failure(query: Query | Delivery, error: RaftchaosError) -> QueryFailure:
    return QueryFailure(query.query_id, error.spec.code, error.message, str(error.hint))
