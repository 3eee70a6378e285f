"""What the analyst says without being asked, for those who display it."""

from __future__ import annotations

import math
from typing import Final

from msgspec import field

from raftchaos.model.api.analytics import Insight
from raftchaos.records.record import Record

LIMITED: Final = ("cpu_percent", "memory_percent", "disk_percent")
"""The resources that can be used up."""
FORETOLD: Final = ("total_events", "error_ratio", "latency_p95", *LIMITED)
"""The metrics that insights are about."""

TOO_FEW: Final = "tooFewMinutes"
GAPS: Final = "gaps"
MODEL: Final = "model"
FAILURES: Final = (TOO_FEW, GAPS, MODEL)
"""Too few minutes without faults were recorded; they have too many gaps; one of the models could not be fitted and was
left out."""


class LatestComponents(Record, frozen=True):
    """The newest step of a decomposition: observed = trend + seasonal + remainder."""

    observed: float
    trend: float
    seasonal: float
    """The sum of all seasons."""
    remainder: float


COMPONENTS: Final = LatestComponents.__struct_fields__


class AnalystReport(Record, frozen=True, tag=True):
    """What the analyst says each second. NaN: nothing is known."""

    anomalies: tuple[tuple[str, str, bool, int], ...] = ()
    """The type and severity of incidents, whether faults explain them, and how many there were since it started."""
    worst: float = math.nan
    """Severity of the worst open incident, 0 to 1."""
    unexpected: float = math.nan
    """The same of those that no fault explains."""
    examined: float = 0.0
    """Until when it has looked at all minutes, seconds since the epoch."""
    unexplained: tuple[tuple[float, str], ...] = ()
    """Incidents that no fault explains: since when, and what; the worst ones."""
    usual: float = math.nan
    """The usual 95th percentile of latency, ms."""
    predictions: int = 0
    """Made since it started."""
    error: float = math.nan
    """Median error ratio of the newest insights that are due."""
    coverage: float = math.nan
    """The share of them that held."""
    due: dict[str, Insight] = field(default_factory=dict)
    """By metric the newest insight whose time has come."""
    open: dict[str, Insight] = field(default_factory=dict)
    """By metric the newest one whose time has not."""
    components: dict[str, LatestComponents] = field(default_factory=dict)
    """By metric; missing for a metric that cannot be decomposed."""
    failed: dict[str, int] = field(default_factory=dict)
    """How many insights could not be made, by `FAILURES`."""
    dropped: dict[str, int] = field(default_factory=dict)
    """Events that were not recorded, by why."""
    detections: list[int] = field(default_factory=list)
    """A packed `LogHistogram`: ms from the start of a fault to the incident that it explains."""
