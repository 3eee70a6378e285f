"""The metric families for the analyst's latest report, the node's health score and the cluster's events.

The `catalog` package declares and describes each family.
"""

import math
from collections.abc import Iterator
from itertools import product

from raftchaos.analytics.health import TOTAL
from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.analytics.results.views import AnomalyType, HealthScore, NoInsightReason
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.monitoring.metrics.catalog.analytics import HEALTH_COMPONENTS, SEVERITIES
from raftchaos.monitoring.metrics.counts import PeerCounters
from raftchaos.monitoring.metrics.families import Family, by_label, family, histogram_from_ms, unlabeled


def analytics_families(
    report: AnalystReport, health: HealthScore | None, counts: PeerCounters, dropped_messages: int
) -> Iterator[Family]:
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
    yield unlabeled("raftchaos_analyst_stuck", report.is_stuck)
    dropped_by_reason = {reason: report.dropped_events.get(reason, 0) for reason in ("late", "ahead")}
    yield by_label("raftchaos_recording_dropped_total", {"queue": dropped_messages, **dropped_by_reason})


def _forecast_families(report: AnalystReport) -> Iterator[Family]:
    yield unlabeled("raftchaos_forecast_error_ratio", report.forecast_error)
    yield unlabeled("raftchaos_forecast_coverage_ratio", report.forecast_coverage)
    yield by_label(
        "raftchaos_forecast_failures_total",
        {reason: report.forecast_failures.get(reason, 0) for reason in map(str, NoInsightReason)},
    )
