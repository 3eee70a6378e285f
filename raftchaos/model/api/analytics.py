"""What was recorded, and what it shows, as the API answers it. Times are seconds since the epoch."""

from __future__ import annotations

from enum import StrEnum
from typing import Literal

from msgspec import field

from raftchaos.model.api.parts import Answer, Part


class Recorded(Answer, frozen=True, kw_only=True):
    """An answer from the recording of a peer."""

    node: str
    """The peer that was asked."""
    now_ms: int
    """Its clock."""


# ---- anomalies


class AnomalyType(StrEnum):
    """The six kinds of anomaly; `docs/analytics.md` defines each."""

    EVENT_SPIKE = "event_spike"
    UNEXPECTED_QUIET = "unexpected_quiet"
    LATENCY = "latency_anomaly"
    HIGH_ERROR_RATE = "high_error_rate"
    RESOURCE_EXHAUSTION = "resource_exhaustion"
    CASCADING_FAILURE = "cascading_failure"


class Anomaly(Part, frozen=True):
    """One incident: it is opened, updated while it lasts, and closed."""

    id: str
    type: AnomalyType
    metric: str
    opened_at: float
    updated_at: float
    severity: float
    """The worst so far: 0 as usual, 0.5 twice as bad, 1 nothing left."""
    expected: bool
    """Whether active faults explain all of it."""
    closed_at: float | None = None
    node: str = ""
    nodes: tuple[str, ...] = ()
    """In the report of a task: where, in order of onset."""
    service: str = ""
    explained_by: tuple[str, ...] = ()
    """The faults that were active where it was seen."""
    affected: tuple[str, ...] = ()
    """Metrics, or services of a cascade, in order."""
    evidence: dict[str, float | str] = field(default_factory=dict)
    """The numbers at its worst."""
    actions: tuple[str, ...] = ()
    """What to look at first."""


class Anomalies(Recorded, frozen=True, kw_only=True):
    """Incidents: those that no fault explains first, then the worst first."""

    anomalies: tuple[Anomaly, ...]
    recorded_since: float | None = None
    """For how long nothing was unusual, if there are none."""


# ---- metrics, trends, forecasts


class Metrics(Recorded, frozen=True, kw_only=True):
    """The names of what is recorded."""

    metrics: tuple[str, ...]


class Readings(Part, frozen=True):
    """A metric as it was recorded."""

    start: float
    step: float
    """Seconds."""
    values: tuple[float | None, ...]
    """Null where nothing is known."""


class SeriesAnswer(Recorded, frozen=True, kw_only=True):
    """A metric as it was recorded."""

    series: Readings


class ChangePoint(Part, frozen=True):
    """A moment from which the level or the slope was another."""

    at: float
    before: float
    """Median of the part before it, at the time of day of the shorter part."""
    after: float
    """Median of the part after it, at the same time of day."""


Direction = Literal["increasing", "decreasing", "stable", "volatile", "unknown"]


class Trend(Part, frozen=True):
    """The direction of a metric over a window, how fast, and how sure that is."""

    metric: str
    direction: Direction
    confidence: float
    """Probability that the direction is right; 0 where it is unknown."""
    rate_per_hour: float
    """Median of the slopes between all pairs of readings (Theil–Sen)."""
    rate_low: float
    """Lower end of its 95 % interval."""
    rate_high: float
    """Upper end of its 95 % interval."""
    p_value: float
    """Of no trend, two-sided, by the test that decided."""
    test: Literal["generalisedLeastSquares", "mannKendall", "none"]
    swing: float
    """Standard deviation about the trend as a share of the median."""
    readings: int
    """That the test saw, after putting neighbours of a long series together."""
    independent: float
    """This many independent readings say as much."""
    sentence: str
    change_points: tuple[ChangePoint, ...] = ()


class TrendAnswer(Recorded, frozen=True, kw_only=True):
    """Where a metric went."""

    trend: Trend


class Season(Part, frozen=True):
    """A pattern that repeats."""

    period_seconds: float
    strength: float
    """From 0 (only noise) to 1 (no noise)."""
    values: tuple[float, ...]


class Decomposition(Part, frozen=True):
    """A metric split so that observed = trend + seasons + remainder at every step, all in the unit of the metric."""

    metric: str
    start: float
    """The start of the first step."""
    step_seconds: float
    observed: tuple[float | None, ...]
    """Null where nothing was recorded."""
    trend: tuple[float, ...]
    seasons: tuple[Season, ...]
    """Shortest period first; empty if none was detected."""
    remainder: tuple[float | None, ...]
    """Null where nothing was recorded."""
    notes: tuple[str, ...] = ()


class DecompositionAnswer(Recorded, frozen=True, kw_only=True):
    """The trend, seasons and remainder of a metric."""

    decomposition: Decomposition


class Expected(Part, frozen=True):
    """One reading to come."""

    at: float
    """The start of its step."""
    value: float
    """As many readings are expected above it as below."""
    low80: float
    high80: float
    low95: float
    high95: float
    naive: float
    """The reading one season ago, or the last one: what the forecast is to beat."""


class Forecast(Part, frozen=True):
    """The next readings of a metric, each with the intervals that hold it with 80 and 95 %."""

    metric: str
    step_seconds: float
    periods: tuple[int, ...]
    """Seasons that were found, in steps."""
    models: str
    """The name of the model, such as `STL(60) + ARIMA(1,0,1)`."""
    expected: tuple[Expected, ...]
    notes: tuple[str, ...] = ()
    """What was done about gaps, and what else is to be known."""
    failures: dict[str, str] = field(default_factory=dict)
    """The reason for each candidate model that could not be fitted."""


class ForecastAnswer(Recorded, frozen=True, kw_only=True):
    """The next minutes of a metric."""

    forecast: Forecast


class Insight(Part, frozen=True):
    """A prediction that can be checked: it says what, until when, how sure, and what to do."""

    metric: str
    made_at: float
    """The end of the last reading that it knows."""
    due_at: float
    """The start of the reading that is predicted."""
    horizon_seconds: float
    predicted: float
    low: float
    """Lower end of the 95 % interval."""
    high: float
    """Upper end of the 95 % interval."""
    recommendation: str
    limit: float | None = None
    crossing_probability: float | None = None
    """That any reading until then is above the limit."""
    crossing_at: float | None = None
    """When half of the paths that cross have crossed."""
    actual: float | None = None
    """What it was, once due."""
    error_ratio: float | None = None
    """|actual − predicted| by the reach of the interval on that side; above 1 a miss."""


class Insights(Recorded, frozen=True, kw_only=True):
    """Predictions, and how accurate earlier ones were, the newest first."""

    insights: tuple[Insight, ...]


# ---- health


class Factor(Part, frozen=True):
    """What one component takes from the health score."""

    component: str
    value: float
    """The measurement, in the unit that `core.measures.health.Scale.meaning` says."""
    points: float
    """What it is worth, 0 to 100."""
    weight: float
    """Its share of the score, 0 to 1, after the unknown ones were left out."""
    impact: float
    """Points it adds to 100, so 0 or less, in whole hundredths."""


class HealthScore(Part, frozen=True, omit_defaults=True):
    """The health of a target, 0 to 100: exactly 100 plus the impacts of its factors, if it is known."""

    target: str
    score: float | None
    """Null if it is unknown how it serves: the other components alone are not health."""
    factors: tuple[Factor, ...]
    """By impact, the worst first."""
    unknown: tuple[str, ...]
    """Components that nobody could tell."""


class HealthAnswer(Recorded, frozen=True, kw_only=True):
    """The health of the last minute."""

    health: HealthScore | None
    """Null if nothing is known."""


# ---- relations


class Estimate(Part, frozen=True):
    """A difference with its 95 % interval; no interval where there is too little independent data for one."""

    value: float
    low: float | None = None
    high: float | None = None


class Impact(Part, frozen=True):
    """What the faults of a task did to a metric while they were active."""

    metric: str
    unit: str
    effect: Estimate
    """During against what it would have been."""
    method: Literal["controlGroup", "interruptedTimeSeries"]
    sentence: str
    lasting: Estimate | None = None
    """After against before; none beside a control group."""


class ImpactAnswer(Recorded, frozen=True, kw_only=True):
    """What a task did to latency and errors."""

    impact: tuple[Impact, ...]
