"""Metrics about the cluster's events, and about the anomalies and forecasts that this peer's analyst reports.

An insight is *due* once the time that it predicts has passed, so that it can be compared with the actual value.
"""

from __future__ import annotations

from typing import Final

from raftchaos.analytics.health import COMPONENT_SCALES, TOTAL
from raftchaos.analytics.results.analyst_report import COMPONENTS
from raftchaos.analytics.results.recorded_metrics import FORECAST_METRICS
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

_OF_LAST_DUE_INSIGHT: Final = (
    "of the last insight whose forecast time has passed, at the worst proxy; NaN until an insight is due"
)
"""The shared ending of several descriptions below."""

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
        "Severity of the worst anomaly that is open at this peer, expected or not; NaN while its analyst is down",
    ),
    Metric(
        name="raftchaos_health_score",
        type="gauge",
        unit="0 to 100",
        description="Health of this peer's node in the last minute, at its worst proxy, as a total and as points per "
        "component; NaN if unknown",
        labels={"component": HEALTH_COMPONENTS},
    ),
    Metric(
        "raftchaos_predictions_total",
        "counter",
        "insights",
        "Insights that this peer's analyst has made since it started",
    ),
    Metric(
        "raftchaos_forecast_error_ratio",
        "gauge",
        "ratio",
        "Median forecast error of the most recent due insights, relative to the distance from the prediction to the "
        "end of its 95 % interval; above 1 if the interval missed the actual value; NaN until an insight is due",
    ),
    Metric(
        "raftchaos_forecast_coverage_ratio",
        "gauge",
        "ratio",
        "Fraction of the most recent due insights whose 95 % interval contained the actual value; NaN until an insight "
        "is due",
    ),
    Metric(
        name="raftchaos_forecast_failures_total",
        type="counter",
        unit="forecasts",
        description="How often an update of the insights left a metric without one, by cause",
        labels={"reason": tuple(map(str, NoInsightReason))},
    ),
    Metric(
        name="raftchaos_forecast_predicted",
        type="gauge",
        unit="that of the metric",
        description=f"Predicted value {_OF_LAST_DUE_INSIGHT}",
        labels={"metric": FORECAST_METRICS},
    ),
    Metric(
        name="raftchaos_forecast_lower",
        type="gauge",
        unit="that of the metric",
        description=f"Lower end of the 95 % interval {_OF_LAST_DUE_INSIGHT}",
        labels={"metric": FORECAST_METRICS},
    ),
    Metric(
        name="raftchaos_forecast_upper",
        type="gauge",
        unit="that of the metric",
        description=f"Upper end of the 95 % interval {_OF_LAST_DUE_INSIGHT}",
        labels={"metric": FORECAST_METRICS},
    ),
    Metric(
        name="raftchaos_forecast_actual",
        type="gauge",
        unit="that of the metric",
        description=f"Actual value at the forecast time {_OF_LAST_DUE_INSIGHT}",
        labels={"metric": FORECAST_METRICS},
    ),
    Metric(
        name="raftchaos_forecast_crossing_probability",
        type="gauge",
        unit="0 to 1",
        description="Probability that a metric, of a proxy or of its worst endpoint, is beyond its limit now or within "
        "half an hour; above 0.8 for a warning; NaN without an insight",
        labels={"metric": FORECAST_METRICS, "proxy": DynamicLabel.RECORDED_PROXIES},
    ),
    Metric(
        name="raftchaos_insight",
        type="gauge",
        unit="that of the metric; requests per minute",
        description="The current insight of a metric at the worst proxy, without injected faults: its present value, "
        "the value predicted up to half an hour ahead with its 95 % interval, and its limit; NaN until five minutes "
        "are recorded",
        labels={"metric": FORECAST_METRICS, "statistic": INSIGHT_VALUES},
    ),
    Metric(
        name="raftchaos_decomposition",
        type="gauge",
        unit="that of the metric; requests per minute",
        description="The latest reading of a metric at the worst proxy, split by STL so that observed = trend + "
        "seasonal + remainder; NaN without an insight",
        labels={"metric": FORECAST_METRICS, "component": COMPONENTS},
    ),
    Metric(
        name="raftchaos_recording_dropped_total",
        type="counter",
        unit="events or messages",
        description="Data missing from this peer's recordings, by cause: `queue` if the main process or the analyst "
        "did not keep up, `late` and `ahead` if an event's timestamp was too old or in the future",
        labels={"reason": ("queue", "late", "ahead")},
    ),
)
