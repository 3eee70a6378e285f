"""Metrics about the cluster's events, and about the anomalies and forecasts that this peer's analyst reports.

A *peer* is a running `raftchaos peer`, and the *analyst* is its child process that analyzes metrics. An *insight* is a
forecast for half an hour ahead. An insight is *due* once that half hour has passed, so that it can be compared with the
actual value.
"""

from __future__ import annotations

from typing import Final

from raftchaos.core.ports.analyst_report import (
    COMPONENTS,
    EXHAUSTIBLE_RESOURCES,
    FORECAST_FAILURE_REASONS,
    FORECAST_METRICS,
)
from raftchaos.core.stats.health import COMPONENT_SCALES, TOTAL
from raftchaos.model.api.analytics import AnomalyType
from raftchaos.model.state.events import EventType
from raftchaos.telemetry.catalogue.metric import OTHER, Metric

EVENT_VALUES: Final = (*(str(event) for event in EventType), OTHER)
"""The values of the `type` label of the event counter."""
HEALTH_COMPONENTS: Final = (TOTAL, *COMPONENT_SCALES)
"""The values of the health score's `component` label: one for the total, and one for each component."""
SEVERITIES: Final = ("low", "medium", "high")
"""The values of the `severity` label. They divide an anomaly's severity, from 0 to 1, into three equal ranges."""
DETECTION_BUCKETS: Final = (5.0, 15.0, 30.0, 60.0, 90.0, 120.0, 180.0, 300.0, 600.0)

_OF_LAST_DUE_INSIGHT: Final = "of the last insight whose forecast time has passed; NaN until an insight is due"
"""The shared ending of several descriptions below."""

METRICS: Final = (
    Metric(
        "raftchaos_chaos_events_total",
        "counter",
        "events",
        "Events that this peer has applied since it started, excluding replayed events",
        {"type": EVENT_VALUES},
        cluster_wide=True,
    ),
    Metric(
        "raftchaos_anomalies_total",
        "counter",
        "anomalies",
        "Anomalies that this peer's analyst has found since it started; `expected` is true if a fault explains the "
        "anomaly",
        {"type": tuple(map(str, AnomalyType)), "severity": SEVERITIES, "expected": ("true", "false")},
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
        "raftchaos_health_score",
        "gauge",
        "0 to 100",
        "Health of this peer's node in the last minute, as a total and as points per component; NaN if unknown",
        {"component": HEALTH_COMPONENTS},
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
        "raftchaos_forecast_failures_total",
        "counter",
        "forecasts",
        "Forecasts that failed, by cause: too few minutes without faults were recorded, the data has too many gaps, or "
        "a candidate model could not be fitted and another one was used",
        {"reason": FORECAST_FAILURE_REASONS},
    ),
    Metric(
        "raftchaos_forecast_predicted",
        "gauge",
        "that of the metric",
        f"Value predicted half an hour ahead, {_OF_LAST_DUE_INSIGHT}",
        {"metric": FORECAST_METRICS},
    ),
    Metric(
        "raftchaos_forecast_lower",
        "gauge",
        "that of the metric",
        f"Lower end of the 95 % interval {_OF_LAST_DUE_INSIGHT}",
        {"metric": FORECAST_METRICS},
    ),
    Metric(
        "raftchaos_forecast_upper",
        "gauge",
        "that of the metric",
        f"Upper end of the 95 % interval {_OF_LAST_DUE_INSIGHT}",
        {"metric": FORECAST_METRICS},
    ),
    Metric(
        "raftchaos_forecast_actual",
        "gauge",
        "that of the metric",
        f"Actual value at the forecast time {_OF_LAST_DUE_INSIGHT}",
        {"metric": FORECAST_METRICS},
    ),
    Metric(
        "raftchaos_forecast_crossing_probability",
        "gauge",
        "0 to 1",
        "Probability, according to the newest insight, that the resource is exhausted within half an hour; NaN "
        "before the first insight",
        {"metric": EXHAUSTIBLE_RESOURCES},
    ),
    Metric(
        "raftchaos_decomposition",
        "gauge",
        "that of the metric; events per five minutes",
        "The latest five minutes of a metric, split by STL so that observed = trend + seasonal + remainder; NaN until "
        "50 minutes are recorded, and if the latest five minutes have no reading",
        {"metric": FORECAST_METRICS, "component": COMPONENTS},
    ),
    Metric(
        "raftchaos_recording_dropped_total",
        "counter",
        "events or messages",
        "Data missing from this peer's recordings, by cause: `queue` if the main process or the analyst did not "
        "keep up, `late` and `ahead` if an event's timestamp was too old or in the future",
        {"reason": ("queue", "late", "ahead")},
    ),
)
