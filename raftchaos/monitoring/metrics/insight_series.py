"""The metric families for each analyzed series of the host, the proxies and the objectives, and the objectives' states.

A value that is unknown is not exported. The alert rules rely on this to tell a takeover from a recovery.
"""

import math
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from raftchaos.analytics.results.analyst_report import AnalystReport, LatestComponents
from raftchaos.analytics.results.collection import CollectionState, CollectionStatus
from raftchaos.analytics.results.objectives import ObjectiveAnalysis, SeriesAnalysis
from raftchaos.analytics.results.recorded_metrics import base_name, proxy_of
from raftchaos.analytics.results.views import ForecastMethod, Insight, NoInsightReason, Prediction
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.monitoring.metrics.catalog.analytics import SERIES_METRICS, WarningLevel
from raftchaos.monitoring.metrics.families import Family, Sample, by_label, family

_STATUS_BY_REASON: Final = {
    NoInsightReason.NO_RECENT_READINGS: CollectionStatus.STALE,
    NoInsightReason.MODEL_FAILED: NoInsightReason.MODEL_FAILED,
    NoInsightReason.READINGS_DELAYED: CollectionStatus.LOADING,
    NoInsightReason.TOO_FEW_READINGS: NoInsightReason.TOO_FEW_READINGS,
    NoInsightReason.HISTORY_CUT: NoInsightReason.TOO_FEW_READINGS,
    NoInsightReason.MODEL_PENDING: CollectionStatus.LOADING,
    NoInsightReason.FAULT_ACTIVE: NoInsightReason.FAULT_ACTIVE,
}
"""The status of an objective with a series that has no insight. The first match applies."""


class _Value(NamedTuple):
    """One of the values of an analyzed series."""

    family_name: str
    value: float
    extra_labels: tuple[str, ...] = ()


def insight_families(
    report: AnalystReport, analyses: Mapping[str, ObjectiveAnalysis], state: ClusterState, now: float
) -> Iterator[Family]:
    """Yield the values of every series that this peer analyzes, at the time `now` in seconds since the epoch."""
    values_by_labels: dict[tuple[str, ...], list[_Value]] = {}
    for insight in report.insights:
        labels = (insight.metric, base_name(insight.metric), insight.proxy or "", "")
        values_by_labels[labels] = [
            *_insight_values(insight, now),
            *_model_values(report.components.get(insight.metric), report.trends_per_hour.get(insight.metric)),
        ]
    for metric, since in report.blind_since.items():
        values_by_labels[metric, base_name(metric), proxy_of(metric) or "", ""] = [_blind_value(since, now)]
    # The analyst learns of a removal a little later.
    for name in sorted(analyses.keys() & state.objectives.keys()):
        alert_on_anomalies = state.objectives[name].objective.alert_on_anomalies
        for series in analyses[name].series:
            values = _objective_values(series, now, alert_on_anomalies=alert_on_anomalies)
            values_by_labels[series.metric, "", "", name] = list(values)
    samples: dict[str, list[Sample]] = {metric.name: [] for metric in SERIES_METRICS}
    for series_labels, series_values in values_by_labels.items():
        for family_name, value, extra_labels in series_values:
            samples[family_name].append(((*series_labels, *extra_labels), value))
    for family_name, family_samples in samples.items():
        yield family(family_name, family_samples)


def objective_families(
    state: ClusterState, collection: Mapping[str, CollectionState], analyses: Mapping[str, ObjectiveAnalysis]
) -> Iterator[Family]:
    """Yield the list of the cluster's objectives, and the status of those in `collection`."""
    series_counts = {name: stored.series_count or 0 for name, stored in state.objectives.items()}
    yield by_label("raftchaos_objective_series", series_counts)
    statuses = [((name, _status(collection[name], analyses.get(name))), 1) for name in collection]
    yield family("raftchaos_objective_status", statuses)


def _status(collection: CollectionState, analysis: ObjectiveAnalysis | None) -> str:
    if collection.status is not CollectionStatus.OK:
        return collection.status
    if analysis is None or not analysis.series:
        return CollectionStatus.LOADING
    reasons = {series.missing for series in analysis.series}
    return next((status for reason, status in _STATUS_BY_REASON.items() if reason in reasons), CollectionStatus.OK)


def _objective_values(series: SeriesAnalysis, now: float, *, alert_on_anomalies: bool) -> Iterator[_Value]:
    if series.insight is not None:
        yield from _insight_values(series.insight, now)
    if series.blind_since is not None:
        yield _blind_value(series.blind_since, now)
    yield from _model_values(series.components, series.trend_per_hour)
    if series.anomaly_severity is not None:
        yield _Value(
            "raftchaos_anomaly_severity", series.anomaly_severity, ("true" if alert_on_anomalies else "false",)
        )


def _blind_value(since: float, now: float) -> _Value:
    return _Value("raftchaos_forecast_blind_seconds", max(0.0, now - since))


def _model_values(components: LatestComponents | None, trend_per_hour: float | None) -> Iterator[_Value]:
    if components is not None:
        yield _Value("raftchaos_decomposition", components.trend, ("trend",))
        yield _Value("raftchaos_decomposition", components.seasonal, ("seasonal",))
    if trend_per_hour is not None:
        yield _Value("raftchaos_trend_slope", trend_per_hour)


def _insight_values(insight: Insight, now: float) -> Iterator[_Value]:
    prediction = _exported_prediction(insight)
    yield _Value("raftchaos_insight", insight.current, ("current",))
    yield _Value("raftchaos_insight", prediction.value, ("predicted",))
    yield _Value("raftchaos_insight", prediction.low, ("lower",))
    yield _Value("raftchaos_insight", prediction.high, ("upper",))
    yield _Value("raftchaos_forecast_horizon_seconds", max(0.0, prediction.at - insight.made_at))
    yield _Value("raftchaos_limit_warning", _warning_level(insight))
    if insight.limit is not None:
        yield _Value("raftchaos_insight", insight.limit.value, ("limit",))
        yield _Value("raftchaos_time_to_limit_seconds", _seconds_to_limit(insight, now))


def _exported_prediction(insight: Insight) -> Prediction:
    """Return the long-range prediction of a depletion, distant crossing, disk or objective, or else the short one."""
    if insight.long_range is not None and insight.method is ForecastMethod.PEAKS:
        return insight.long_range
    if insight.long_range is not None and not insight.is_imminent:
        expects_crossing = insight.seconds_to_limit(insight.made_at) is not None
        if expects_crossing or insight.objective is not None or insight.resource == "disk":
            return insight.long_range
    return Prediction(at=insight.due_at, value=insight.predicted, low=insight.low, high=insight.high)


def _seconds_to_limit(insight: Insight, now: float) -> float:
    seconds = insight.seconds_to_limit(now)
    if seconds is not None:
        return seconds
    # A warning without a most likely time still expects the crossing within its short forecast.
    return max(0.0, insight.due_at - now) if insight.is_alerting else math.inf


def _warning_level(insight: Insight) -> WarningLevel:
    if insight.is_imminent:
        return WarningLevel.IMMINENT
    return WarningLevel.LATER if insight.is_alerting else WarningLevel.NONE
