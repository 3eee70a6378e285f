"""The results for the series of an objective. Times are in seconds since the epoch, and values in the query's unit."""

from __future__ import annotations

from typing import Final

from raftchaos.analytics.results.analyst_report import LatestComponents
from raftchaos.analytics.results.views import AnalyticsResponse, Anomaly, Insight, NoInsightReason
from raftchaos.analytics.spec.objective import ObjectiveKind
from raftchaos.common.schema.api_body import ApiObject

OUTLOOK_SECONDS: Final = (3600, 86_400, 7 * 86_400)
"""The distances into the future for which each series reports its forecast."""


class OutlookPoint(ApiObject, frozen=True):
    """The forecast for one time, with its 95% prediction interval."""

    seconds_ahead: int
    value: float
    low: float
    high: float


class SeriesAnalysis(ApiObject, frozen=True, kw_only=True):
    """The present state and the forecast of one series of an objective."""

    metric: str
    """The name of the objective with the labels of the series, such as `disks{mountpoint="/var"}`."""
    labels: dict[str, str]
    current: float | None
    """The newest reading, or null if the series is stale."""
    last_reading_at: float
    insight: Insight | None = None
    """The comparison with the limit, or null if its outcome is unknown."""
    missing: NoInsightReason | None = None
    """The reason why there is no insight."""
    fitted_at: float | None = None
    """When the model was fitted, or null if there is none."""
    components: LatestComponents | None = None
    """The decomposition of the newest reading."""
    trend_per_hour: float | None = None
    """The drift of the forecast. It is 0 unless a drift has improved the forecasts of the past."""
    outlook: tuple[OutlookPoint, ...] = ()
    """The forecasts for an hour, a day and a week ahead, as far as the history supports them."""
    anomaly_severity: float = 0.0
    """The highest severity among the open anomalies that no fault explains, from 0 to 1."""

    @property
    def is_stale(self) -> bool:
        """Whether the newest reading is too old to describe the present."""
        return self.current is None


class ObjectiveAnalysis(ApiObject, frozen=True, kw_only=True):
    """The results for all series of an objective."""

    name: str
    kind: ObjectiveKind
    series: tuple[SeriesAnalysis, ...]
    """The series with a warning, most urgent first, then those whose state is unknown, and then the others."""
    anomalies: tuple[Anomaly, ...] = ()
    """The open anomalies."""


class ObjectiveAnalysisResponse(AnalyticsResponse, frozen=True, kw_only=True):
    """The results of an objective, from the node that analyzes it."""

    analysis: ObjectiveAnalysis
