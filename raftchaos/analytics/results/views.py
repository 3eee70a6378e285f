"""The API's responses about recorded metrics and their analysis. Times are in seconds since the epoch."""

import math
from enum import StrEnum
from typing import Final, Literal

from msgspec import field

from raftchaos.analytics.results.collection import CollectionState, LeftOutSeries
from raftchaos.analytics.results.metric_descriptor import Resource
from raftchaos.analytics.spec.objective import ObjectiveKind
from raftchaos.common.schema.api_body import ApiObject, ApiResponse

MONTH_SECONDS: Final = 2_629_746
"""The average length of a month, which is the step of monthly readings."""
HORIZON_SECONDS: Final = 1800
"""The short forecast of an insight looks this far ahead, but no further than its history reaches back."""
IMMINENT_SECONDS: Final = 3600
"""Only a warning about this much of the future is a reason not to start an experiment."""
LISTED_NEXT_LIMITS: Final = 5
"""Users see this many of the resources that will run out next. Each node reports as many, since all may be its own."""


class AnalyticsResponse(ApiResponse, frozen=True, kw_only=True):
    """A response that is based on the metrics that one peer has recorded."""

    node: str
    """The name of the responding peer."""
    now_ms: int
    """The wall-clock time of that peer, in milliseconds since the epoch."""

    @property
    def now(self) -> float:
        """The same time in seconds."""
        return self.now_ms / 1000


# ---- anomalies


class AnomalyType(StrEnum):
    """The six kinds of anomaly; `docs/reference/analytics.md` defines each."""

    EVENT_SPIKE = "event_spike"
    UNEXPECTED_QUIET = "unexpected_quiet"
    LATENCY = "latency_anomaly"
    HIGH_ERROR_RATE = "high_error_rate"
    RESOURCE_EXHAUSTION = "resource_exhaustion"
    CASCADING_FAILURE = "cascading_failure"


class Anomaly(ApiObject, frozen=True):
    """An incident, which is opened, updated while it lasts, and then closed."""

    id: str
    type: AnomalyType
    metric: str
    opened_at: float
    updated_at: float
    severity: float
    """The highest severity so far: 0 is normal, 0.5 is twice as bad as normal, and 1 is a complete failure."""
    expected: bool
    """Whether active faults fully explain the anomaly."""
    closed_at: float | None = None
    node: str = ""
    nodes: tuple[str, ...] = ()
    """The affected nodes in order of onset. This field is set only in the report of a task."""
    service: str = ""
    explained_by: tuple[str, ...] = ()
    """The faults that explain an expected anomaly. An unexpected one has none."""
    affected: tuple[str, ...] = ()
    """The affected metrics or, for a cascading failure, the affected services in order."""
    evidence: dict[str, float | str] = field(default_factory=dict)
    """The measurements at the worst moment."""
    actions: tuple[str, ...] = ()
    """Suggestions for what to investigate first."""

    @property
    def urgency(self) -> tuple[bool, bool, float, float]:
        """The key by which anomalies are listed: unexplained ones first, then open ones, and then the most severe."""
        return self.expected, self.closed_at is not None, -self.severity, self.opened_at


class Anomalies(AnalyticsResponse, frozen=True, kw_only=True):
    """A list of anomalies. Those that no fault explains come first, then the open ones, and then the most severe."""

    anomalies: tuple[Anomaly, ...]
    recorded_since: float | None = None
    """The start of the recording."""
    is_recording_analyzed: bool = True
    """Whether a minute of the recording has been analyzed. Until then, an empty list says nothing about it."""
    analyzed_objectives: dict[str, bool] = field(default_factory=dict)
    """For each objective, whether all its series have been searched for anomalies."""
    omitted_until: float | None = None
    """If the objectives had too many anomalies to list, the time up to which some are left out."""
    unchecked_nodes: tuple[UncheckedNode, ...] = ()
    """The nodes that did not answer, so that the anomalies of their objectives are missing."""


# ---- metrics, trends, forecasts


class Metrics(AnalyticsResponse, frozen=True, kw_only=True):
    """The names of the recorded metrics."""

    metrics: tuple[str, ...]
    labels: dict[str, str] = field(default_factory=dict)
    """The name of each metric for readers, such as `p95 latency of GET /cart`."""
    empty: tuple[str, ...] = ()
    """The metrics that have had no readings, or that count something that has not happened."""


class MetricSeries(ApiObject, frozen=True):
    """The values of a metric at regular intervals."""

    start: float
    step: float
    """The interval between values, in seconds."""
    values: tuple[float | None, ...]
    """The values, with null where none is known."""


class SeriesResponse(AnalyticsResponse, frozen=True, kw_only=True):
    """The recorded values of a metric."""

    series: MetricSeries


class ChangePoint(ApiObject, frozen=True):
    """A time at which the level or the slope of a metric changed."""

    at: float
    before: float
    """The median of the values before the change.

    Of the two segments around the change, the shorter one may cover only part of a day. Both medians use only the times
    of day that this shorter segment covers.
    """
    after: float
    """The median of the values after the change, over the same times of day as `before`."""


TrendDirection = Literal["increasing", "decreasing", "stable", "volatile", "unknown"]


class Trend(ApiObject, frozen=True):
    """The direction and rate of a metric's change in its current regime, with their uncertainty."""

    metric: str
    direction: TrendDirection
    since: float | None
    """The time since which the direction holds, or null if there are too few readings.

    It is the start of the current regime, or of the whole period if that regime is both brief and slight.
    """
    confidence: float
    """The probability that the direction is correct, or 0 if the direction is unknown."""
    rate_per_hour: float
    """The present slope. Without change points, it is the median of the slopes between all pairs (Theil–Sen)."""
    rate_low: float | None
    """The lower bound of the rate's 95% confidence interval, or null if too few readings are independent."""
    rate_high: float | None
    """The upper bound of that interval, or null."""
    p_value: float
    """The two-sided p-value of `test` for the null hypothesis that there is no trend."""
    test: Literal["generalizedLeastSquares", "mannKendall", "none"]
    relative_deviation: float
    """The standard deviation around the trend, relative to the median."""
    readings: int
    """The number of values that were tested, after adjacent values of a long series were merged."""
    effective_sample_size: float
    """The effective sample size: the number of independent values that would carry the same information."""
    summary: str
    """The trend in plain words."""
    change_points: tuple[ChangePoint, ...] = ()


class TrendResponse(AnalyticsResponse, frozen=True, kw_only=True):
    """The trend of a metric."""

    trend: Trend


class Season(ApiObject, frozen=True):
    """A periodic component of a metric."""

    period_seconds: float
    strength: float
    """The strength of the pattern, from 0 (only noise) to 1 (no noise)."""
    values: tuple[float, ...]


class Decomposition(ApiObject, frozen=True):
    """A metric split into components, so that observed = trend + seasons + remainder at every step.

    All components are in the unit of the metric.
    """

    metric: str
    start: float
    """The start of the first step."""
    step_seconds: float
    observed: tuple[float | None, ...]
    """The recorded values, with null where nothing was recorded."""
    trend: tuple[float, ...]
    seasons: tuple[Season, ...]
    """The seasons, with the shortest period first. The list is empty if none was detected."""
    remainder: tuple[float | None, ...]
    """The part of each value that the trend and the seasons do not explain, with null where nothing was recorded."""
    notes: tuple[str, ...] = ()
    unit: str = ""
    """The unit of the values, if it is known: `ms`, `s`, `%`, `ratio`, `bytes`, `files`, `days`, or a rate."""
    fault_periods: tuple[tuple[float, float], ...] = ()
    """The start and end of each period that injected faults affected. Trend and seasons are estimated without them."""
    times: tuple[float, ...] | None = None
    """The start of each step, if the steps are calendar months or years, whose lengths differ."""

    def step_times(self) -> list[float]:
        """Return the start of each step."""
        return list(self.times or (self.start + index * self.step_seconds for index in range(len(self.trend))))


class SeriesAnomaly(ApiObject, frozen=True):
    """An incident in a series: unusual readings that are close in time, or a lasting jump."""

    type: Literal["outlier", "levelShift"]
    start: float
    end: float | None
    """The end of the last outlier's step, or null for a level shift."""
    value: float
    """The most extreme outlier, or the first reading at the new level."""
    usual: float
    """What `value` would have been without the anomaly."""
    expected: bool
    """Whether injected faults explain it."""
    score: float
    """The largest deviation, as a multiple of the peaks that are usual in this series."""
    important: bool
    """Whether the score is high enough for the incident to be listed by default."""
    ongoing: bool
    """Whether it lasts until the latest reading. That is false for a level shift, which has become the usual level."""


class DecompositionResponse(AnalyticsResponse, frozen=True, kw_only=True):
    """The trend, seasons and remainder of a metric."""

    decomposition: Decomposition


class ForecastPoint(ApiObject, frozen=True):
    """The forecast for one future step."""

    at: float
    """The start of the step."""
    value: float
    """The median of the forecast."""
    low80: float
    high80: float
    low95: float
    high95: float
    naive: float
    """The naive forecast that the model should beat: the value one season earlier, or else the last value."""


class Forecast(ApiObject, frozen=True):
    """The path of a metric with its 80% and 95% ranges, and the insight that has its limit and its crossing."""

    metric: str
    step_seconds: float
    season_lengths: tuple[int, ...]
    """The lengths of the detected seasons, in steps."""
    model: str
    """The name of the model, such as `STL(60) + ARIMA(1,0,1)`."""
    points: tuple[ForecastPoint, ...]
    """The forecast for each future step."""
    notes: tuple[str, ...] = ()
    """Remarks on the forecast, such as how gaps in the data were handled."""
    fit_errors: dict[str, str] = field(default_factory=dict)
    """The candidate models that could not be fitted, each with the reason."""
    unit: str = ""
    """The unit of the values, as in `Decomposition`."""
    insight: Insight | None = None
    """The insight that was read from this path, and that alerts follow.

    It is null for a metric without an insight, and if the request chose a range, a step or seasons.
    """


class ForecastResponse(AnalyticsResponse, frozen=True, kw_only=True):
    """The forecast of a metric."""

    forecast: Forecast


class ForecastMethod(StrEnum):
    """The source of an insight's path."""

    MODEL = "model"
    """Seasonal decomposition and ARIMA."""
    REGIME = "regime"
    """The course of the latest readings, which the model has not learned yet. The model continues it."""
    PEAKS = "peaks"
    """The trend of the peaks of a resource that runs out."""
    LEVEL = "level"
    """The level of the newest readings, just after a sudden change."""
    DATE = "date"
    """The days until a known date."""


class InsightStatus(StrEnum):
    """How a metric and its forecast compare with a limit, from the most to the least urgent."""

    BREACHED = "breached"
    """The metric is beyond its limit."""
    APPROACHING = "approaching"
    """The metric will probably cross its limit within a week."""
    UNCERTAIN = "uncertain"
    """The forecast neither stays within the limit nor clearly crosses it, or the crossing needs no action yet."""
    OK = "ok"
    """The forecast stays within the limit, or there is no limit."""

    @property
    def is_warning(self) -> bool:
        """Whether someone should act."""
        return self in (InsightStatus.BREACHED, InsightStatus.APPROACHING)


class NoInsightReason(StrEnum):
    """The reason why a metric has no insight."""

    TOO_FEW_READINGS = "tooFewReadings"
    NO_RECENT_READINGS = "noRecentReadings"
    """The traffic has stopped, or an objective's series is stale."""
    READINGS_DELAYED = "readingsDelayed"
    """No new results of an objective's query have reached the analyst, as on an overloaded host."""
    HISTORY_CUT = "historyCut"
    """No crossing is in sight, but a changed label or a long gap has left too little of the history to rely on that."""
    FAULT_ACTIVE = "faultActive"
    """The series is *blind*: injected faults can have moved all of its recent readings."""
    UNKNOWN_ENDPOINT = "unknownEndpoint"
    """An objective names an endpoint that has not been recorded."""
    UNKNOWN_PROXY = "unknownProxy"
    """An objective names a proxy that has had no traffic, or has been removed."""
    UNKNOWN_FILE_SYSTEM = "unknownFileSystem"
    """An objective names a mount point that is not among those that the peer records."""
    MODEL_PENDING = "modelPending"
    """There are enough readings, and the first model is about to be fitted, as after a restart."""
    MODEL_FAILED = "modelFailed"


class Limit(ApiObject, frozen=True):
    """A value that a metric should not cross."""

    value: float
    side: Literal["upper", "lower"]
    source: Literal["objective", "history", "default"]

    @property
    def direction(self) -> int:
        """1 if a rise leads toward the limit, and -1 if a fall does."""
        return 1 if self.side == "upper" else -1

    def excess(self, value: float) -> float:
        """Return how far `value` is beyond the limit. The result is negative within the limit."""
        return self.direction * (value - self.value)


class Crossing(ApiObject, frozen=True):
    """The time at which a metric will cross a limit, up to 30 days ahead, with its 80% range."""

    earliest: float
    latest: float | None
    """The end of the range, or null if that is beyond the horizon."""
    expected: float | None = None
    """The most likely time, or null if that is beyond the horizon."""
    is_exhaustion: bool = False
    """Whether these are the times at which a disk or the memory is full, which is after it crosses its limit."""


class Prediction(ApiObject, frozen=True):
    """The predicted value of a metric at one time, with its 95% range."""

    at: float
    value: float
    low: float
    high: float


class Insight(ApiObject, frozen=True):
    """A metric's forecast, compared with a limit, and a recommendation. Injected faults are left out of all values."""

    metric: str
    label: str
    """The name of the metric for readers."""
    kind: ObjectiveKind
    unit: str
    """The unit of all values, as in `Decomposition`."""
    endpoints: tuple[str, ...]
    """The endpoints that have degraded most, or else the busiest ones. A metric of the host has none."""
    status: InsightStatus
    made_at: float
    """When the metric was assessed. The age of the insight counts from this time."""
    due_at: float
    """The start of the predicted step."""
    step_seconds: float
    horizon_seconds: float
    usual: float
    """The level of the older part of the history."""
    current: float
    """The median of the latest readings or, during a rise or fall, the one of them that is closest to its trend."""
    predicted: float
    low: float
    """The lower bound of the 95% prediction interval."""
    high: float
    """The upper bound of the 95% prediction interval."""
    limit: Limit | None
    """The limit that is most at risk, or null for an objective without one."""
    crossing: Crossing | None
    """When the limit may be crossed, or null if it already is or probably will not be.

    A resource that is beyond its limit may still have the time of its exhaustion here.
    """
    proxy: str | None = None
    """The proxy whose traffic, or whose endpoint, the metric describes. A metric of the host has none."""
    resource: Resource | None = None
    """The resource of the node's host whose usage the metric is, if any."""
    objective: str | None = None
    """The objective whose query returns the metric. A metric that the node records itself has none."""
    is_countdown: bool = False
    """Whether the metric is the number of days until a date. Its limit is then 0, and its crossing is that date."""
    is_sudden: bool = False
    """Whether the metric has just crossed its limit, in either direction, or is beyond it and has no model.

    `current` is then the mean of its newest readings. With the method `level`, so is `predicted`, and `low` and `high`
    are their range.
    """
    summary: str = ""
    """One line with the urgency, the current value and the limit."""
    recommendation: str = ""
    """The sentences that follow the summary: what to expect and, for a warning, what to do."""
    actual: float | None = None
    """The observed value, or null until the prediction is due."""
    error_ratio: float | None = None
    """The absolute error, relative to the prediction interval.

    The error is divided by `high - predicted` if the actual value is higher than predicted, and by `predicted - low`
    otherwise. A ratio above 1 means that the actual value fell outside the prediction interval.
    """
    outlook: str = ""
    """The summary as a clause, without its urgency."""
    lookahead_seconds: float = 0.0
    """How far ahead a crossing was looked for. This grows with the history, up to 30 days."""
    long_range: Prediction | None = None
    """The prediction for the expected crossing, or else for the end of that time, if there is one."""
    method: ForecastMethod = ForecastMethod.MODEL
    """The source of the path from which all predictions and the crossing are read. `Forecast` has that path."""
    trend_per_hour: float = 0.0
    """The slope of the path without its seasons, or 0 if it has none."""

    @property
    def is_alerting(self) -> bool:
        """Whether someone should act, even if the crossing is days away."""
        return self.status.is_warning

    @property
    def is_imminent(self) -> bool:
        """Whether this is a warning about the next hour, and so a reason not to start an experiment."""
        seconds = self.seconds_to_limit(self.made_at)
        return self.is_alerting and (seconds is None or seconds <= IMMINENT_SECONDS)

    def seconds_to_limit(self, now: float) -> float | None:
        """Return the expected time from `now` to the crossing: 0 during a breach, and None if none is expected."""
        if self.status is InsightStatus.BREACHED:
            return 0.0
        if self.crossing is None or self.crossing.expected is None:
            return None
        return max(0.0, self.crossing.expected - now)

    @property
    def is_unforeseen_breach(self) -> bool:
        """Whether the metric is beyond its limit while the forecast ends within it, which nobody should rely on."""
        return self.status is InsightStatus.BREACHED and not self.is_beyond_limit(self.predicted)

    def is_beyond_limit(self, value: float) -> bool:
        """Return whether the metric has a limit, and `value` is beyond it."""
        return self.limit is not None and self.limit.excess(value) > 0


class InsightWarning(ApiObject, frozen=True):
    """An insight that reports a breach or expects one. The times in its sentences count from the response."""

    node: str
    metric: str
    status: InsightStatus
    age_seconds: float
    """The time since the insight was made, by the clock of its node."""
    summary: str
    recommendation: str
    seconds_to_limit: float | None = None
    """The expected time until the limit is crossed: 0 during a breach, and null if it is unknown."""
    is_imminent: bool = True
    """Whether this is a warning about the next hour, and so a reason not to start an experiment."""
    objective: str | None = None
    """The objective, if the metric is the worst series of one. The node then only analyzes it."""

    @classmethod
    def of(cls, insight: Insight, node: str, now: float) -> InsightWarning:
        """Return the warning for an insight of `node`, whose clock shows `now`."""
        return cls(
            node=node,
            metric=insight.metric,
            objective=insight.objective,
            status=insight.status,
            age_seconds=round(max(0.0, now - insight.made_at)),
            summary=insight.summary,
            recommendation=insight.recommendation,
            seconds_to_limit=insight.seconds_to_limit(now),
            is_imminent=insight.is_imminent,
        )


class NextLimit(ApiObject, frozen=True):
    """A resource that is expected to run out, or to cross its limit."""

    node: str
    """The node whose host has the resource, or that analyzes its objective."""
    now: float
    """The present by the clock of that node. The times in the insight's sentences count from it."""
    insight: Insight

    @property
    def seconds_left(self) -> float:
        """The time until the expected crossing, which is negative once that has passed."""
        crossing = self.insight.crossing
        return math.inf if crossing is None or crossing.expected is None else crossing.expected - self.now


class ObjectiveSummary(ApiObject, frozen=True, kw_only=True):
    """The state of an objective, in a size that does not depend on the number of its series."""

    name: str
    node: str | None
    """The node that analyzes the objective, or null if none does."""
    series_count: int = 0
    warning_count: int = 0
    """The number of series on which someone should act."""
    unknown_counts: dict[NoInsightReason, int] = field(default_factory=dict)
    """The number of series without an insight, by reason."""
    worst: Insight | None = None
    """The most urgent insight, or null if no series has one."""
    problem: str | None = None
    """Why the state of the whole objective is unknown, in plain words, or null if its readings are being analyzed."""
    last_warning: str | None = None
    """The summary of a warning that a series had when its state became unknown."""
    left_out: LeftOutSeries | None = None

    @property
    def is_unchecked(self) -> bool:
        """Whether a breach could go unnoticed. A series that only waits for a forecast is still checked."""
        reasons = (NoInsightReason.NO_RECENT_READINGS, NoInsightReason.READINGS_DELAYED, NoInsightReason.MODEL_FAILED)
        return self.problem is not None or any(reason in self.unknown_counts for reason in reasons)

    @property
    def is_unknown(self) -> bool:
        """Whether a part of the objective could be at risk without a warning."""
        return self.problem is not None or bool(self.unknown_counts)


class UncheckedCause(StrEnum):
    """The reason why the warnings of a node are unknown."""

    FAILED = "failed"
    """The leader has declared the node failed."""
    UNREACHABLE = "unreachable"
    """The node has not been declared failed, but the responding peer has no current report or answer from it."""
    ANALYST_DOWN = "analystDown"
    """The node reports, but the process that computes its analytics is stuck, or is being restarted."""


class UncheckedNode(ApiObject, frozen=True):
    """A node whose warnings are unknown."""

    node: str
    cause: UncheckedCause
    detail: str | None = None
    """The error of the request, if the node was asked."""


class SaturatedResource(ApiObject, frozen=True):
    """A resource of a host that is almost used up, but has no insight that could warn of it."""

    metric: str
    percent: float
    """The mean usage in the last minute."""


class NodeWarnings(AnalyticsResponse, frozen=True, kw_only=True):
    """The warnings and the health of one node, from which the status of the cluster is built."""

    warnings: tuple[Insight, ...]
    """The insights on which someone should act, most urgent first. An objective has only the worst of each status."""
    is_analyst_down: bool
    """Whether the process that computes the warnings is stuck or being restarted, so that they are unknown."""
    health_score: float | None
    """The health in the last minute, from 0 to 100, or null if nothing has been measured yet."""
    fault_free_health_score: float | None
    """The same without the times at which a fault was active on the node, or null if those had no traffic."""
    fault_free_health_proxy: str | None = None
    """The proxy that has this score, which is the lowest of the node's proxies."""
    has_traffic: bool = True
    """Whether `healthScore` covers requests through the node's proxies."""
    has_forecasts: bool = True
    """Whether the node has any insight. A new peer needs five minutes of readings."""
    unknown_resources: tuple[str, ...] = ()
    """The metrics of the host's memory, disks and inodes that have no insight, although other metrics have one."""
    saturated_resource: SaturatedResource | None = None
    """The most used resource of the host, if it is almost used up and has no insight yet."""
    next_limits: tuple[Insight, ...] = ()
    """The insights of the few resources that are expected to run out first, whether or not they are warnings."""
    collection: dict[str, CollectionState] = field(default_factory=dict)
    """Whether the readings arrive, for each objective of the node and each one that no node collects."""
    objectives: tuple[ObjectiveSummary, ...] = ()
    """The objectives that the node analyzes."""


class Insights(AnalyticsResponse, frozen=True, kw_only=True):
    """The current insights of one node, the accuracy of its earlier ones, and the warnings of all nodes."""

    insights: tuple[Insight, ...]
    """The latest insight of each metric, most urgent first."""
    past: tuple[Insight, ...] = ()
    """Earlier insights with their actual values, newest first."""
    missing: dict[str, NoInsightReason] = field(default_factory=dict)
    """The metrics that have no insight, each with the reason."""
    warnings: tuple[InsightWarning, ...] = ()
    """The warnings of all nodes, most urgent first. If the request names a node, they are only those of that node."""
    unchecked_nodes: tuple[UncheckedNode, ...] = ()
    """The nodes whose warnings are unknown."""
    objectives: tuple[ObjectiveSummary, ...] = ()
    """The cluster's objectives, most urgent first. If the request names a node, they are only those of that node."""


# ---- health


class HealthFactor(ApiObject, frozen=True):
    """The contribution of one component to a health score."""

    component: str
    value: float
    """The measurement, in a unit that depends on the component."""
    points: float
    """The score of this component, from 0 to 100."""
    weight: float
    """The component's share of the health score, from 0 to 1. With traffic, the unknown components have no share.

    It is 0 for `slowdown`, which subtracts points but never adds any.
    """
    impact: float
    """The change that this component makes to a perfect score of 100: zero or negative, rounded to hundredths."""


class HealthScore(ApiObject, frozen=True, omit_defaults=True):
    """The health of a target, from 0 to 100. The score is exactly 100 plus the impacts of its factors."""

    target: str
    score: float
    """The score. See `coversService` for what it says."""
    factors: tuple[HealthFactor, ...]
    """The factors, with the most harmful first."""
    unmeasured_components: tuple[str, ...]
    """The components that could not be measured."""
    proxy: str | None = None
    """The proxy with the lowest score, whose traffic the factors describe, or null if there is no traffic."""
    covers_service: bool = False
    """Whether the score covers requests to a service. Otherwise, the service may be dead despite a high score."""
    most_used_resource: str | None = None
    """The metric behind the component `saturation`, such as `cpu_percent`, if it is known."""


class HealthResponse(AnalyticsResponse, frozen=True, kw_only=True):
    """The health during the last minute."""

    health: HealthScore | None
    """The score and its factors, or null if there is no data."""


# ---- the impact of faults


class Estimate(ApiObject, frozen=True):
    """An estimated difference with its 95% confidence interval.

    The bounds are null if there are too few independent observations.
    """

    value: float
    low: float | None = None
    high: float | None = None


class Impact(ApiObject, frozen=True):
    """The effect of a task's faults on a metric."""

    metric: str
    unit: str
    effect: Estimate
    """The difference between the metric during the faults and its estimated value without them."""
    method: Literal["controlGroup", "interruptedTimeSeries"]
    summary: str
    """The effect in plain words."""
    lasting_effect: Estimate | None = None
    """The metric after the faults minus the metric before them. It is null if `method` is `controlGroup`."""


class ImpactResponse(AnalyticsResponse, frozen=True, kw_only=True):
    """The effect of a task on latency and errors."""

    impact: tuple[Impact, ...]
