"""Metrics about the cluster's events, and about the anomalies and forecasts that this peer's analyst reports.

An insight is *due* once the time that it predicts has passed, so that it can be compared with the actual value.
"""

from enum import IntEnum
from typing import Final

from raftchaos.analytics.health import COMPONENT_SCALES, TOTAL
from raftchaos.analytics.results.views import AnomalyType, NoInsightReason
from raftchaos.common.events import EventType
from raftchaos.monitoring.metrics.catalog.metric import OTHER, DynamicLabel, Metric

EVENT_VALUES: Final = (*(str(event) for event in EventType), OTHER)
"""The values of the `type` label of the event counter."""
HEALTH_COMPONENTS: Final = (TOTAL, *COMPONENT_SCALES)
"""The values of the health score's `component` label: one for the total, and one for each component."""
SEVERITIES: Final = ("low", "medium", "high")
"""The values of the `severity` label. They divide an anomaly's severity, from 0 to 1, into three equal ranges."""
INSIGHT_VALUES: Final = ("current", "predicted", "lower", "upper", "limit")
"""The values of the `statistic` label of the current insights."""
DETECTION_BUCKETS: Final = (5.0, 15.0, 30.0, 60.0, 90.0, 120.0, 180.0, 300.0, 600.0)

_SERIES_LABELS: Final = {
    "series": DynamicLabel.SERIES,
    "metric": DynamicLabel.SERIES_METRIC,
    "proxy": DynamicLabel.SERIES_PROXY,
    "objective": DynamicLabel.SERIES_OBJECTIVE,
}
"""The labels of a query's result stay inside `series`, so that its `job` or `instance` cannot clash with the peer's."""


class WarningLevel(IntEnum):
    """The values of `raftchaos_limit_warning`."""

    NONE = 0
    LATER = 1
    IMMINENT = 2


SERIES_METRICS: Final = (
    Metric(
        name="raftchaos_insight",
        type="gauge",
        unit="that of the series",
        description="Present value of a series without injected faults, one point of its forecast with the 95 % "
        "interval or, if a resource runs out, with a band up to the latest time of its 80 % range, and the limit "
        "that is most at risk",
        labels={**_SERIES_LABELS, "statistic": INSIGHT_VALUES},
    ),
    Metric(
        name="raftchaos_forecast_horizon_seconds",
        type="gauge",
        unit="seconds",
        description="How far ahead the exported point of the forecast lies: at a distant crossing, or else "
        "up to 30 days for disks and objectives, and up to half an hour for the rest",
        labels=_SERIES_LABELS,
    ),
    Metric(
        name="raftchaos_time_to_limit_seconds",
        type="gauge",
        unit="seconds",
        description="Expected time until a series crosses its limit, or until a disk or the memory is full; 0 beyond "
        "the limit; +Inf if no crossing is expected as far as the history supports a forecast",
        labels=_SERIES_LABELS,
    ),
    Metric(
        name="raftchaos_limit_warning",
        type="gauge",
        unit="0, 1 or 2",
        description="2 for a warning about the present or the next hour, 1 for one about a later time, and else 0, "
        "as for a disk that will be full in more than a week",
        labels=_SERIES_LABELS,
    ),
    Metric(
        name="raftchaos_forecast_blind_seconds",
        type="gauge",
        unit="seconds",
        description="For how long a series has had no forecast because injected faults can have moved its readings; "
        "absent otherwise",
        labels=_SERIES_LABELS,
    ),
    Metric(
        name="raftchaos_decomposition",
        type="gauge",
        unit="that of the series",
        description="Components of the present value of a series; the remainder is that value minus both",
        labels={**_SERIES_LABELS, "component": ("trend", "seasonal")},
    ),
    Metric(
        name="raftchaos_trend_slope",
        type="gauge",
        unit="that of the series, per hour",
        description="Slope that leads to the expected time at which a resource runs out, or else the drift of the "
        "forecast, which is 0 unless it has improved the forecasts of the past",
        labels=_SERIES_LABELS,
    ),
    Metric(
        name="raftchaos_anomaly_severity",
        type="gauge",
        unit="0 to 1",
        description="Severity of the worst open anomaly of an objective's series that no fault explains",
        labels={**_SERIES_LABELS, "alert": DynamicLabel.SERIES_ALERT},
    ),
)
"""The values of each analyzed series. There are at most twelve, since a peer may analyze hundreds of series."""

METRICS: Final = (
    Metric(
        name="raftchaos_chaos_events_total",
        type="counter",
        unit="events",
        description="Events that this peer has applied since it started, excluding replayed events",
        labels={"type": EVENT_VALUES},
        cluster_wide=True,
    ),
    Metric(
        name="raftchaos_anomalies_total",
        type="counter",
        unit="anomalies",
        description="Anomalies that this peer's analyst has found since it started; `expected` is true if a fault "
        "explains the anomaly",
        labels={"type": tuple(map(str, AnomalyType)), "severity": SEVERITIES, "expected": ("true", "false")},
    ),
    Metric(
        "raftchaos_detection_seconds",
        "histogram",
        "seconds",
        "Time from the start of a fault on this peer until the analyst detected the resulting anomaly",
        buckets=DETECTION_BUCKETS,
    ),
    Metric(
        "raftchaos_chaos_impact_severity",
        "gauge",
        "0 to 1",
        "Severity of the worst anomaly that is open at this peer, expected or not; NaN without a current analysis",
    ),
    Metric(
        name="raftchaos_health_score",
        type="gauge",
        unit="0 to 100",
        description="Health of this peer's node in the last minute, from its host and its worst proxy, "
        "as a total and as points per component; NaN if unknown",
        labels={"component": HEALTH_COMPONENTS},
    ),
    Metric(
        "raftchaos_predictions_total",
        "counter",
        "forecasts",
        "Forecasts that this peer's analyst has made since it started",
    ),
    Metric(
        "raftchaos_forecast_error_ratio",
        "gauge",
        "ratio",
        "Median forecast error of the most recent due forecasts, relative to the distance from the prediction to the "
        "end of its 95 % interval; above 1 if the interval missed the actual value; NaN until a forecast is due",
    ),
    Metric(
        "raftchaos_forecast_coverage_ratio",
        "gauge",
        "ratio",
        "Fraction of the most recent due forecasts whose 95 % interval contained the actual value; NaN until a "
        "forecast is due",
    ),
    Metric(
        name="raftchaos_forecast_failures_total",
        type="counter",
        unit="forecasts",
        description="How often an update of the forecasts left a metric without one, by cause",
        labels={"reason": tuple(map(str, NoInsightReason))},
    ),
    Metric(
        "raftchaos_analyst_stuck",
        "gauge",
        "0 or 1",
        "Whether this peer's analyst has not reported for two minutes, or its analyses keep failing",
    ),
    Metric(
        name="raftchaos_objective_series",
        type="gauge",
        unit="series",
        description="Approximate number of series of each objective; 0 until its query has succeeded",
        labels={"objective": DynamicLabel.OBJECTIVES},
        cluster_wide=True,
    ),
    Metric(
        name="raftchaos_objective_status",
        type="gauge",
        unit="always 1",
        description="State of each objective that is assigned to this peer or to none; `ok` means that all of its "
        "series are assessed, whether or not they are within the limit",
        labels={"objective": DynamicLabel.OBJECTIVES, "status": DynamicLabel.OBJECTIVE_STATUS},
    ),
    *SERIES_METRICS,
    Metric(
        name="raftchaos_recording_dropped_total",
        type="counter",
        unit="events or messages",
        description="Data missing from this peer's recordings, by cause: `queue` if the main process or the analyst "
        "did not keep up, `late` and `ahead` if an event's timestamp was too old or in the future",
        labels={"reason": ("queue", "late", "ahead")},
    ),
)
