"""The analytics dashboard: the impact of experiments on the service, and the analysts' findings."""

from __future__ import annotations

from typing import Final, NamedTuple

from grafana.source.panels import (
    BAD_IF_ANY,
    BLUE,
    GREEN,
    RED,
    YELLOW,
    Panel,
    Row,
    bars,
    heatmap_panel,
    lines,
    number,
    table_panel,
)
from grafana.source.queries import (
    Query,
    cluster_growth,
    growth,
    increase,
    increase_by_fault,
    or_none,
    quantile,
    rate,
    selector,
    without_nan,
)
from grafana.source.words import HTTP_STATUSES

NAME: Final = "raftchaos-analytics"
PURPOSE: Final = "What the experiments did to the service: impact, anomalies, forecasts and health."
VARIABLES: Final = ()

_HEALTH: Final = ((None, RED), (60, YELLOW), (80, GREEN))
_SEVERITY: Final = ((None, GREEN), (0.33, YELLOW), (0.66, RED))

_IMPACT: Final = Row(
    "How does it affect the service?",
    (
        number(
            "Impact severity",
            "How severe is the worst open anomaly?",
            Query(f"max({selector('raftchaos_chaos_impact_severity')} >= 0)"),
            unit="percentunit",
            thresholds=_SEVERITY,
        ),
        number(
            "Peak of the impact",
            "How severe was the worst anomaly in the selected time range?",
            Query(f"max(max_over_time({selector('raftchaos_chaos_impact_severity')}[$__range]) >= 0)"),
            unit="percentunit",
            thresholds=_SEVERITY,
        ),
        number(
            "Unexpected anomalies",
            "Was there an anomaly that no fault explains in the selected time range?",
            Query(f"sum({increase('raftchaos_anomalies_total', expected='false')})"),
            thresholds=BAD_IF_ANY,
        ),
        number(
            "Expected anomalies",
            "How many anomalies does a fault explain?",
            Query(f"sum({increase('raftchaos_anomalies_total', expected='true')})"),
        ),
        number(
            "Failed requests",
            "What share of the HTTP requests of all proxies together failed in the selected time range?",
            Query(
                f"sum({increase('raftchaos_requests_total', status='~5xx|broken')})"
                f" / (sum({increase('raftchaos_requests_total')}) > 0)"
            ),
            unit="percentunit",
            thresholds=((None, GREEN), (0.01, YELLOW), (0.05, RED)),
        ),
        number(
            "Slowdown",
            "How far is the 95th percentile of all proxies together now above that of the selected time range?",
            Query(
                f"{quantile(0.95, 'raftchaos_latency_observed_seconds')} - histogram_quantile(0.95, "
                f"sum by (le) ({increase('raftchaos_latency_observed_seconds_bucket')}))"
            ),
            unit="s",
            thresholds=((None, GREEN), (0.1, YELLOW), (0.5, RED)),
        ),
        lines(
            "Latency observed",
            "How long do requests take, through all proxies together?",
            Query(quantile(0.5, "raftchaos_latency_observed_seconds"), "p50"),
            Query(quantile(0.95, "raftchaos_latency_observed_seconds"), "p95"),
            Query(quantile(0.99, "raftchaos_latency_observed_seconds"), "p99"),
            Query(f"max({selector('raftchaos_oldest_request_age_seconds')})", "oldest unanswered"),
            unit="s",
        ),
        lines(
            "Latency injected",
            "How much latency did the faults add?",
            Query(quantile(0.5, "raftchaos_latency_injected_seconds"), "p50"),
            Query(quantile(0.95, "raftchaos_latency_injected_seconds"), "p95"),
            unit="s",
        ),
        lines(
            "Requests by status",
            "How many requests are answered, and with which status?",
            Query(f"sum by (status) ({rate('raftchaos_requests_total')})", "{{status}}"),
            unit="reqps",
            stacked=True,
            colors=HTTP_STATUSES,
        ),
        heatmap_panel(
            "All latencies",
            "Do some requests take much longer than others?",
            Query(f"sum by (le) ({rate('raftchaos_latency_observed_seconds_bucket')})", "{{le}}", format="heatmap"),
        ),
        lines(
            "Slowest commands and queries",
            "What is the 95th percentile of the latency of each command or query?",
            Query(
                "topk(10, histogram_quantile(0.95, sum by (le, proxy, operation) "
                f"({rate('raftchaos_operation_seconds_bucket')})) >= 0)",
                "{{proxy}}: {{operation}}",
            ),
            unit="s",
        ),
        lines(
            "Failed commands and queries",
            "What share of each command or query fails?",
            Query(
                f"topk(10, sum by (proxy, operation) ({rate('raftchaos_operation_failures_total')})"
                f" / (sum by (proxy, operation) ({rate('raftchaos_operations_total')}) > 0))",
                "{{proxy}}: {{operation}}",
            ),
            unit="percentunit",
        ),
    ),
)

_EVENTS: Final = Row(
    "What happened, and where?",
    (
        lines(
            "Events by type",
            "What happened in the cluster, and when?",
            Query(f"{cluster_growth('raftchaos_chaos_events_total')} > 0", "{{type}}"),
            stacked=True,
        ),
        lines(
            "Events",
            "When did most events happen?",
            Query(f"max(sum by (instance) ({rate('raftchaos_chaos_events_total')}))", "events"),
            unit="ops",
        ),
        bars(
            "Most affected endpoints",
            "Which endpoints did the faults affect most?",
            Query(
                f"topk(10, sum by (endpoint) ({increase('raftchaos_endpoint_affected_total')}))",
                "{{endpoint}}",
                instant=True,
            ),
        ),
        bars(
            "Faults by type",
            "Which faults were injected?",
            Query(f"sum by (fault) ({increase('raftchaos_fault_injections_total')}) > 0", "{{fault}}", instant=True),
        ),
        bars(
            "Protocols",
            "Which protocols do the proxied connections use?",
            Query(f"sum by (protocol) ({increase('raftchaos_protocol_events_total')})", "{{protocol}}", instant=True),
        ),
        lines(
            "Rate-limit violations",
            "How many requests did a rate limit reject?",
            Query(f"sum({rate('raftchaos_rate_limit_violations_total')})", "violations"),
            unit="reqps",
        ),
        table_panel(
            "Impact of each fault",
            "How often was each fault injected, how much did it affect, and how often did reverting it fail?",
            *(
                Query(increase_by_fault(counter), instant=True, format="table")
                for counter in (
                    "raftchaos_fault_injections_total",
                    "raftchaos_fault_effect_total",
                    "raftchaos_revert_failures_total",
                )
            ),
            columns={"fault": "fault", "Value #A": "injected", "Value #B": "affected", "Value #C": "not reverted"},
        ),
    ),
)


class _Subject(NamedTuple):
    """A metric that gets insights. `conversion` is the PromQL that turns its values into Grafana's `unit`."""

    metric: str
    name: str
    unit: str
    conversion: str = ""
    soft_max: float | None = None


_SUBJECTS: Final = (
    _Subject("requests", "the traffic", "reqps", " / 60"),
    _Subject("latency_p95", "the latency", "s", " / 1000"),
    _Subject("error_ratio", "the error ratio", "percentunit", soft_max=0.05),  # Its limit is a few percent.
    _Subject("cpu_percent", "CPU use", "percent"),
    _Subject("memory_percent", "memory use", "percent"),
    _Subject("disk_percent", "disk use", "percent"),
)
_BAND_COLORS: Final = {"upper": "light-blue", "lower": "light-blue", "predicted": BLUE}


def _forecast(subject: _Subject) -> Panel:
    """Draw a metric's current insight. Each peer has its own limit, so all lines are those of the peer most at risk."""
    probability = without_nan(selector("raftchaos_forecast_crossing_probability", metric=subject.metric))
    colors = {**_BAND_COLORS, "current": "orange", "limit": RED}
    queries = []
    for statistic in colors:
        series = without_nan(selector("raftchaos_insight", metric=subject.metric, statistic=statistic))
        most_at_risk = f"max by (metric) ({series} and on (job, instance) topk(1, {probability}))"
        queries.append(Query(most_at_risk + subject.conversion, statistic))
    return lines(
        f"Forecast of {subject.name}",
        f"Will {subject.name} stay within its limit for up to half an hour, at the peer and proxy most at risk?",
        *queries,
        band=("upper", "lower"),
        colors=colors,
        unit=subject.unit,
        soft_max=subject.soft_max,
        width=8,
    )


def _past_forecast(subject: _Subject) -> Panel:
    """Draw the last forecast that has come due next to the actual value, taking the maximum over the peers."""
    colors = {**_BAND_COLORS, "actual": "orange"}
    queries = []
    for statistic in colors:
        series = without_nan(selector(f"raftchaos_forecast_{statistic}", metric=subject.metric))
        queries.append(Query(f"max by (metric) {series}{subject.conversion}", statistic))
    return lines(
        f"Past forecasts of {subject.name}",
        f"Was {subject.name} within the 95 % interval of its forecast?",
        *queries,
        band=("upper", "lower"),
        colors=colors,
        unit=subject.unit,
        soft_max=subject.soft_max,
        width=8,
    )


_FORECASTS: Final = Row("Will a limit be crossed?", tuple(map(_forecast, _SUBJECTS)))

_FINDINGS: Final = Row(
    "What did the analysts find?",
    (
        lines(
            "Anomalies",
            "Which anomalies were found, and does a fault explain them?",
            *(
                Query(
                    or_none(
                        f"sum by (type, expected) ({growth('raftchaos_anomalies_total', expected=value)}) > 0", "type"
                    ),
                    f"{{{{type}}}} {word}",
                )
                for value, word in (("true", "expected"), ("false", "unexpected"))
            ),
            stacked=True,
        ),
        lines(
            "Health by component",
            "Which component lowers the health?",
            Query(f"min by (component) ({selector('raftchaos_health_score')} >= 0)", "{{component}}"),
            thresholds=_HEALTH,
        ),
        *map(_past_forecast, _SUBJECTS),
        lines(
            "Risk of crossing a limit",
            "How likely is each metric to be beyond its limit within half an hour?",
            Query(
                without_nan(f"max by (metric) ({selector('raftchaos_forecast_crossing_probability')})"), "{{metric}}"
            ),
            unit="percentunit",
        ),
        lines(
            "Insights",
            "How many forecasts do the analysts make?",
            Query(f"sum by (instance) ({growth('raftchaos_predictions_total')})", "{{instance}}"),
        ),
        number(
            "Coverage of the intervals",
            "What share of the actual values was within the 95 % interval of the forecast?",
            Query(f"avg({selector('raftchaos_forecast_coverage_ratio')} >= 0)"),
            unit="percentunit",
            thresholds=((None, RED), (0.85, YELLOW), (0.91, GREEN)),
            height=8,
        ),
        number(
            "Forecast error",
            "How large are the forecast errors, relative to the intervals?",
            Query(f"avg({selector('raftchaos_forecast_error_ratio')} >= 0)"),
            unit="short",
            thresholds=((None, GREEN), (1, YELLOW)),
            height=8,
        ),
        bars(
            "Failed forecasts",
            "Why could a forecast not be made?",
            Query(f"sum by (reason) ({increase('raftchaos_forecast_failures_total')})", "{{reason}}", instant=True),
        ),
        bars(
            "Not recorded",
            "Is anything missing from the recordings?",
            Query(f"sum by (reason) ({increase('raftchaos_recording_dropped_total')})", "{{reason}}", instant=True),
        ),
    ),
    open=False,
)


def _decomposition(subject: _Subject) -> Panel:
    """Draw the components of a metric. They are averaged over the peers, so that they still add up."""
    colors = {"observed": "light-blue", "trend": BLUE, "seasonal": GREEN, "remainder": "orange"}
    queries = []
    for component in colors:
        series = without_nan(selector("raftchaos_decomposition", metric=subject.metric, component=component))
        queries.append(Query(f"avg by (metric) {series}{subject.conversion}", component))
    return lines(
        f"Decomposition of {subject.name}",
        f"How much of {subject.name} is trend, season or remainder, on average over the peers?",
        *queries,
        colors=colors,
        unit=subject.unit,
        soft_max=subject.soft_max,
        width=8,
    )


_DECOMPOSITIONS: Final = Row("What is trend, and what is season?", tuple(map(_decomposition, _SUBJECTS)), open=False)

ROWS: Final = (_IMPACT, _FORECASTS, _EVENTS, _FINDINGS, _DECOMPOSITIONS)
