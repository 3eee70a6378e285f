"""The report that the analyst sends every second, for metrics, health scores and status displays.

The *analyst* is the child process that detects anomalies (*incidents*) and makes short-term forecasts (*insights*).
"""

from __future__ import annotations

import math
from typing import Final

from msgspec import field

from raftchaos.model.api.analytics import Insight
from raftchaos.records.record import Record

EXHAUSTIBLE_RESOURCES: Final = ("cpu_percent", "memory_percent", "disk_percent")
"""The gauges of the resources that can run out."""
FORECAST_METRICS: Final = ("total_events", "error_ratio", "latency_p95", *EXHAUSTIBLE_RESOURCES)
"""The metrics for which the analyst generates insights (short-term forecasts)."""

TOO_FEW_MINUTES: Final = "tooFewMinutes"
TOO_MANY_GAPS: Final = "gaps"
MODEL_FIT_FAILED: Final = "model"
FORECAST_FAILURE_REASONS: Final = (TOO_FEW_MINUTES, TOO_MANY_GAPS, MODEL_FIT_FAILED)
"""The reasons why a forecast can fail.

In order: too few minutes without faults were recorded; the series has too many gaps; one of the candidate models could
not be fitted and was skipped.
"""


class LatestComponents(Record, frozen=True):
    """The latest point of a time series decomposition: observed = trend + seasonal + remainder."""

    observed: float
    trend: float
    seasonal: float
    """The sum of all seasonal components."""
    remainder: float


COMPONENTS: Final = LatestComponents.__struct_fields__


class AnalystReport(Record, frozen=True, tag=True):
    """The analyst's periodic report. A value of NaN means unknown."""

    anomalies: tuple[tuple[str, str, bool, int], ...] = ()
    """The incidents since the analyst started, counted by group.

    Each item is (type, severity, whether a fault explains the incidents, number of incidents).
    """
    max_severity: float = math.nan
    """The highest severity among the open incidents, from 0 to 1."""
    max_unexpected_severity: float = math.nan
    """The highest severity among the open incidents that no fault explains."""
    analyzed_until: float = 0.0
    """The time up to which every minute has been analyzed, in seconds since the epoch."""
    unexplained_incidents: tuple[tuple[float, str], ...] = ()
    """The start time and description of the most severe incidents that no fault explains."""
    usual_latency_ms: float = math.nan
    """The usual 95th percentile of latency, in milliseconds."""
    predictions: int = 0
    """The number of insights generated since the analyst started."""
    forecast_error: float = math.nan
    """The median error ratio of the newest insights that can already be compared with the actual value."""
    forecast_coverage: float = math.nan
    """The fraction of insights whose prediction interval contained the actual value, among those that are due."""
    due_insights: dict[str, Insight] = field(default_factory=dict)
    """For each metric, the newest insight that is due: its forecast time has passed and the actual value is known."""
    pending_insights: dict[str, Insight] = field(default_factory=dict)
    """The newest insight that is not yet due, by metric."""
    components: dict[str, LatestComponents] = field(default_factory=dict)
    """The latest decomposition of each metric. A metric that cannot be decomposed is omitted."""
    forecast_failures: dict[str, int] = field(default_factory=dict)
    """The number of failed forecasts, by reason (`FORECAST_FAILURE_REASONS`)."""
    dropped_events: dict[str, int] = field(default_factory=dict)
    """The number of dropped events, by reason."""
    detection_delays: list[int] = field(default_factory=list)
    """A packed `LogHistogram` of the delays, in milliseconds, from the start of a fault to the resulting incident."""
