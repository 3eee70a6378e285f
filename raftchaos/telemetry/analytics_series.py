"""The families about the analyst's last report, the health that main computes, and the cluster's events."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from itertools import product

from raftchaos.core.foretold import COMPONENTS, FAILURES, FORETOLD, LIMITED, AnalystReport
from raftchaos.core.measures.health import TOTAL
from raftchaos.core.measures.histogram import LogHistogram
from raftchaos.model.api.analytics import AnomalyType, HealthScore
from raftchaos.telemetry.catalogue.analytics import HEALTH, SEVERITIES
from raftchaos.telemetry.counts import Counts
from raftchaos.telemetry.families import Family, by_label, family, milliseconds, single


def analytics_families(report: AnalystReport, health: HealthScore | None, counts: Counts) -> Iterator[Family]:
    """All of them, even without a report (the analyst is down, or was not needed yet)."""
    yield by_label("raftchaos_chaos_events_total", counts.events)
    counted: dict[tuple[str, ...], int] = {
        (kind, severity, "true" if expected else "false"): number
        for kind, severity, expected, number in report.anomalies
    }
    known = product(map(str, AnomalyType), SEVERITIES, ("true", "false"))
    yield family("raftchaos_anomalies_total", [(key, counted.get(key, 0)) for key in known])
    yield milliseconds("raftchaos_detection_seconds", LogHistogram.unpacked(report.detections))
    yield single("raftchaos_chaos_impact_severity", report.worst)
    points = {factor.component: factor.points for factor in health.factors} if health else {}
    if health and health.score is not None:
        points[TOTAL] = health.score
    yield by_label("raftchaos_health_score", {name: points.get(name, math.nan) for name in HEALTH})
    yield single("raftchaos_predictions_total", report.predictions)
    yield from _forecasts(report)
    yield _decomposition(report)
    dropped = {name: report.dropped.get(name, 0) for name in ("queue", "late", "ahead")}
    yield by_label("raftchaos_recording_dropped_total", dropped)


def _forecasts(report: AnalystReport) -> Iterator[Family]:
    yield single("raftchaos_forecast_error_ratio", report.error)
    yield single("raftchaos_forecast_coverage_ratio", report.coverage)
    yield by_label("raftchaos_forecast_failures_total", {reason: report.failed.get(reason, 0) for reason in FAILURES})
    due = report.due.items()
    yield _by_metric("raftchaos_forecast_predicted", FORETOLD, {metric: one.predicted for metric, one in due})
    yield _by_metric("raftchaos_forecast_lower", FORETOLD, {metric: one.low for metric, one in due})
    yield _by_metric("raftchaos_forecast_upper", FORETOLD, {metric: one.high for metric, one in due})
    yield _by_metric("raftchaos_forecast_actual", FORETOLD, {metric: one.actual for metric, one in due})
    crossing = {metric: one.crossing_probability for metric, one in report.open.items()}
    yield _by_metric("raftchaos_forecast_crossing_probability", LIMITED, crossing)


def _decomposition(report: AnalystReport) -> Family:
    samples: list[tuple[tuple[str, ...], float]] = []
    for metric, component in product(FORETOLD, COMPONENTS):
        latest = report.components.get(metric)
        samples.append(((metric, component), math.nan if latest is None else getattr(latest, component)))
    return family("raftchaos_decomposition", samples)


def _by_metric(name: str, metrics: Sequence[str], found: Mapping[str, float | None]) -> Family:
    """A value for each metric, NaN where there is none."""
    return by_label(name, {metric: math.nan if (one := found.get(metric)) is None else one for metric in metrics})
