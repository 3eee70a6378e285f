"""The report that the analyst sends to the main process every second, for metrics, health scores and status displays.

An insight is *due* once the time that it predicts has passed and the actual value is known. An incident is *explained*
if an injected fault accounts for it.
"""

import math

from msgspec import field

from raftchaos.analytics.results.views import Insight
from raftchaos.common.records.record import Record


class LatestComponents(Record, frozen=True):
    """The latest point of a time series decomposition: observed = trend + seasonal + remainder."""

    observed: float
    trend: float
    seasonal: float
    """The sum of all seasonal components."""
    remainder: float


class ProxyLatency(Record, frozen=True):
    """The latency history of one proxy, for the health score. A value of NaN means unknown."""

    usual_ms: float = math.nan
    """The usual 95th percentile of latency, in milliseconds."""
    slowdown: float = math.nan
    """The factor of a lasting rise in latency that no fault explains. It is 1 if there is no such rise."""


class AnalystReport(Record, frozen=True, tag=True):
    """The analyst's periodic report. A value of NaN means unknown."""

    anomalies: tuple[tuple[str, str, bool, int], ...] = ()
    """The number of incidents since the analyst started, for each combination of type, severity and explanation.

    Each item is (type, severity, whether a fault explains the incidents, number of incidents).
    """
    max_severity: float = math.nan
    """The highest severity among the open incidents, from 0 to 1."""
    max_unexpected_severity: float = math.nan
    """The highest severity among the open incidents that no fault explains."""
    analyzed_until: float = 0.0
    """The time up to which every minute has been analyzed, in seconds since the epoch."""
    unexplained_incidents: tuple[tuple[float, str], ...] = ()
    """The most severe incidents that no fault explains, each as (start time, description)."""
    latencies: dict[str, ProxyLatency] = field(default_factory=dict)
    """The usual latency and the slowdown of each proxy."""
    predictions: int = 0
    """The number of insights generated since the analyst started."""
    forecast_error: float = math.nan
    """The median forecast error of the newest due insights.

    Each error is scaled so that 1 means that the actual value was on the edge of the prediction interval.
    """
    forecast_coverage: float = math.nan
    """The fraction of due insights whose prediction interval contained the actual value."""
    insights: tuple[Insight, ...] = ()
    """The current insights, worst first."""
    unknown_resources: tuple[str, ...] = ()
    """The metrics of the host's memory, disks and inodes that have no insight."""
    blind_since: dict[str, float] = field(default_factory=dict)
    """The metrics that have no insight because of faults, each with the time at which that began."""
    is_restoring: bool = False
    """Whether a restarted analyst has not fitted its models again yet. `insights` then has its earlier warnings."""
    is_stuck: bool = False
    """Whether the analyses or fits keep failing. The main process also sets this if the reports stop coming."""
    components: dict[str, LatestComponents] = field(default_factory=dict)
    """The latest decomposition of each metric. A metric that cannot be decomposed is omitted."""
    trends_per_hour: dict[str, float] = field(default_factory=dict)
    """The drift of each metric's forecast."""
    forecast_failures: dict[str, int] = field(default_factory=dict)
    """The number of failed forecasts, by `NoInsightReason`."""
    dropped_events: dict[str, int] = field(default_factory=dict)
    """The number of traffic events that were dropped instead of recorded since the analyst started, by reason."""
    detection_delays: list[int] = field(default_factory=list)
    """A packed `LogHistogram` of the delays, in milliseconds, from the start of a fault to the resulting incident."""
    saved_observations: int = 0
    """The readings and events whose numbers are below this are in the saved recording."""
    can_pause: bool = False
    """Whether the analyst has nothing to do for at least a minute, unless it gets a query or unexpected readings."""
