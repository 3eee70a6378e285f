"""The metric families for the analyst's latest report, the node's health score and the cluster's events.

A *family* is a Prometheus metric with all of its series. The `catalog` package declares and describes each one.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from itertools import product
from typing import TypeVar

from raftchaos.analytics.health import TOTAL
from raftchaos.analytics.results.analyst_report import COMPONENTS, AnalystReport
from raftchaos.analytics.results.recorded_metrics import FORECAST_METRICS, base_name, endpoint_of
from raftchaos.analytics.results.views import AnomalyType, HealthScore, NoInsightReason
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.monitoring.metrics.catalog.analytics import HEALTH_COMPONENTS, INSIGHT_VALUES, SEVERITIES
from raftchaos.monitoring.metrics.counts import PeerCounters
from raftchaos.monitoring.metrics.families import Family, by_label, family, histogram_from_ms, unlabeled

T = TypeVar("T")


def analytics_families(report: AnalystReport, health: HealthScore | None, counts: PeerCounters) -> Iterator[Family]:
    """Yield every analytics family, even if the report is empty because the analyst is down or has not started."""
    yield by_label("raftchaos_chaos_events_total", counts.events)
    anomaly_counts: dict[tuple[str, ...], int] = {
        (anomaly_type, severity, "true" if is_explained_by_fault else "false"): count
        for anomaly_type, severity, is_explained_by_fault, count in report.anomalies
    }
    label_sets = product(map(str, AnomalyType), SEVERITIES, ("true", "false"))
    yield family("raftchaos_anomalies_total", [(labels, anomaly_counts.get(labels, 0)) for labels in label_sets])
    yield histogram_from_ms("raftchaos_detection_seconds", LogHistogram.unpack(report.detection_delays))
    yield unlabeled("raftchaos_chaos_impact_severity", report.max_severity)
    scores_by_component = {factor.component: factor.points for factor in health.factors} if health else {}
    if health:
        scores_by_component[TOTAL] = health.score
    yield by_label(
        "raftchaos_health_score",
        {component: scores_by_component.get(component, math.nan) for component in HEALTH_COMPONENTS},
    )
    yield unlabeled("raftchaos_predictions_total", report.predictions)
    yield from _forecast_families(report)
    yield _decomposition_family(report)
    dropped_by_reason = {reason: report.dropped_events.get(reason, 0) for reason in ("queue", "late", "ahead")}
    yield by_label("raftchaos_recording_dropped_total", dropped_by_reason)


def _forecast_families(report: AnalystReport) -> Iterator[Family]:
    yield unlabeled("raftchaos_forecast_error_ratio", report.forecast_error)
    yield unlabeled("raftchaos_forecast_coverage_ratio", report.forecast_coverage)
    yield by_label(
        "raftchaos_forecast_failures_total",
        {reason: report.forecast_failures.get(reason, 0) for reason in map(str, NoInsightReason)},
    )
    due_insights = _of_worst_proxy(report, report.due_insights).items()
    yield _by_metric(
        "raftchaos_forecast_predicted",
        {metric: insight.predicted for metric, insight in due_insights},
    )
    yield _by_metric("raftchaos_forecast_lower", {metric: insight.low for metric, insight in due_insights})
    yield _by_metric("raftchaos_forecast_upper", {metric: insight.high for metric, insight in due_insights})
    yield _by_metric("raftchaos_forecast_actual", {metric: insight.actual for metric, insight in due_insights})
    yield _crossing_probability_family(report)
    yield _insight_family(report)


def _crossing_probability_family(report: AnalystReport) -> Family:
    """Return the family with a series for each metric and proxy, so that an alert can name the proxy."""
    probabilities: dict[tuple[str, ...], float] = {}
    for insight in report.insights:
        labels = (base_name(insight.metric), insight.proxy or "")
        probabilities[labels] = max(insight.crossing_probability, probabilities.get(labels, 0.0))
    assessed_metrics = {base_name(insight.metric) for insight in report.insights}
    probabilities |= {(metric, ""): math.nan for metric in FORECAST_METRICS if metric not in assessed_metrics}
    return family("raftchaos_forecast_crossing_probability", probabilities.items())


def _insight_family(report: AnalystReport) -> Family:
    """Return the family with the values of each forecast metric's current insight, at the worst proxy."""
    values: dict[tuple[str, ...], float] = {}
    for metric, insight in _of_worst_proxy(report, {insight.metric: insight for insight in report.insights}).items():
        values[metric, "current"] = insight.current
        values[metric, "predicted"] = insight.predicted
        values[metric, "lower"] = insight.low
        values[metric, "upper"] = insight.high
        values[metric, "limit"] = math.nan if insight.limit is None else insight.limit.value
    label_sets = product(FORECAST_METRICS, INSIGHT_VALUES)
    return family("raftchaos_insight", [(labels, values.get(labels, math.nan)) for labels in label_sets])


def _decomposition_family(report: AnalystReport) -> Family:
    """Return the family that splits the latest value of each forecast metric into trend, season and remainder."""
    samples: list[tuple[tuple[str, ...], float]] = []
    components = _of_worst_proxy(report, report.components)
    for metric, component in product(FORECAST_METRICS, COMPONENTS):
        latest = components.get(metric)
        samples.append(((metric, component), math.nan if latest is None else getattr(latest, component)))
    return family("raftchaos_decomposition", samples)


def _of_worst_proxy(report: AnalystReport, values: Mapping[str, T]) -> dict[str, T]:
    """Return the value of each forecast metric, taken from the proxy whose current insight is the worst."""
    worst_last = (insight.metric for insight in reversed(report.insights) if not endpoint_of(insight.metric))
    sources = {metric: metric for metric in FORECAST_METRICS} | {base_name(metric): metric for metric in worst_last}
    return {metric: values[source] for metric, source in sources.items() if source in values}


def _by_metric(name: str, values: Mapping[str, float | None]) -> Family:
    """Return the family `name`, with a series for each forecast metric. A missing value becomes NaN."""
    return by_label(
        name, {metric: math.nan if (value := values.get(metric)) is None else value for metric in FORECAST_METRICS}
    )
