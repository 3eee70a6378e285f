"""The analytics dashboard: what will cross a limit and when, and the impact of experiments on the service."""

from typing import Final

from grafana.source.forecasts import NO_CROSSING_SECONDS, AnalyzedSeries, decomposition_panel, forecast_panel
from grafana.source.panels import GREEN, GREY, RED, YELLOW, Row, bars, heatmap_panel, lines, table_panel
from grafana.source.queries import (
    SELECTED_NODES,
    Query,
    cluster,
    cluster_growth,
    growth,
    increase,
    or_none,
    rate,
    selector,
    without_nan,
)
from grafana.source.words import HEALTH_NOTE, HTTP_STATUSES, YES_IS_BAD

NAME: Final = "raftchaos-analytics"
PURPOSE: Final = "What will cross a limit and when, and what the experiments did to the service."
VARIABLES: Final = ("node", "proxy", "objective", "series")

_SHORT_LOOKAHEAD_MINUTES: Final = 30
_LONG_LOOKAHEAD_MINUTES: Final = 24 * 60
_WAITING_FOR_READINGS: Final = "Waiting for six minutes of readings of a selected series"
_WAITING_FOR_OBJECTIVE: Final = "Waiting for an objective with enough readings"
# The empty alternatives keep the series that have no proxy or no objective.
_ALL_SERIES: Final = AnalyzedSeries('proxy=~"$proxy|", objective=~"$objective|"')


def _at_nodes(expression: str) -> str:
    """Keep the series of the selected nodes, and add the label `node`."""
    return f"{expression} * on (instance) group_left (node) {SELECTED_NODES}"


def _sum_by(labels: str, expression: str) -> str:
    return f"sum by ({labels}) ({_at_nodes(expression)})"


def _column(expression: str) -> Query:
    return Query(expression, instant=True, format="table")


def _latency(share: float) -> str:
    buckets = _sum_by("le, proxy", rate("raftchaos_latency_observed_seconds_bucket", proxy="~$proxy"))
    return without_nan(f"histogram_quantile({share}, {buckets})")


def _objective_statuses() -> str:
    """Return the number of series of each objective, with its status. It is unknown if no peer reports one."""
    counts = cluster("raftchaos_objective_series", objective="~$objective")
    statuses = f"max by (job, objective, status) ({selector('raftchaos_objective_status')})"
    unreported = f'label_replace({counts}, "status", "unknown", "", "")'
    return f"{statuses} * on (job, objective) group_left () {counts} or on (job, objective) {unreported}"


def _by_operation(counter: str, labels: str = "proxy, operation") -> str:
    return _sum_by(labels, increase(counter, proxy="~$proxy"))


def _by_fault(counter: str) -> str:
    """Return a counter's increase, including zero, for each fault that was injected or had an effect."""
    injections = _sum_by("fault", increase("raftchaos_fault_injections_total"))
    effects = _sum_by("fault", increase("raftchaos_fault_effect_total"))
    return f"{_sum_by('fault', increase(counter))} and ({injections} + {effects} > 0)"


def _anomalies(expected: str, word: str) -> str:
    """Return the new anomalies with this value of the label `expected`, with `word` after each type."""
    counts = _sum_by("type, expected", growth("raftchaos_anomalies_total", expected=expected))
    return f'label_replace({counts} > 0, "type", "$1 ({word})", "type", "(.+)")'


_SECONDS_TO_LIMIT: Final = _ALL_SERIES.value("raftchaos_time_to_limit_seconds")
_LIMITS: Final = Row(
    "What will cross a limit, and when?",
    (
        table_panel(
            "Time to the limit",
            "A proxy's latency is in milliseconds, and its requests are per minute. "
            "A short history gives a short forecast, and a series may still cross its limit after that ends. "
            "Which series will cross its limit or be full next?",
            _column(f"clamp_max({_SECONDS_TO_LIMIT}, {NO_CROSSING_SECONDS})"),
            *(
                _column(f"{values} and {_SECONDS_TO_LIMIT}")
                for values in (
                    _ALL_SERIES.value("raftchaos_limit_warning"),
                    _ALL_SERIES.value("raftchaos_insight", 'statistic="current"'),
                    _ALL_SERIES.value("raftchaos_insight", 'statistic="limit"'),
                    f"round({_ALL_SERIES.value('raftchaos_trend_slope')}, 1e-9)",
                    _ALL_SERIES.value("raftchaos_forecast_horizon_seconds"),
                )
            ),
            columns={
                "series": "series",
                "node": "node",
                "Value #A": "time left",
                "Value #B": "warning",
                "Value #C": "now",
                "Value #D": "limit",
                "Value #E": "trend/hour",
                "Value #F": "forecast for",
            },
            unit="short",
            column_units={"time left": "s", "forecast for": "s"},
            column_texts={
                "time left": {"0": ("crossed", RED), str(NO_CROSSING_SECONDS): ("not in forecast", GREY)},
                "warning": {"0": ("none", GREY), "1": ("later", YELLOW), "2": ("urgent", RED)},
            },
            wide_column="series",
            sort_by="time left",
            width=18,
        ),
        table_panel(
            "Objectives",
            "Is each objective analyzed, and if not, why is it unknown?",
            _column(_objective_statuses()),
            columns={"objective": "objective", "status": "data", "Value": "series"},
            width=6,
        ),
        forecast_panel(
            "disk use",
            AnalyzedSeries('metric="disk_percent"'),
            _LONG_LOOKAHEAD_MINUTES,
            unit="percent",
            width=12,
            empty=_WAITING_FOR_READINGS,
        ),
        forecast_panel(
            "an objective",
            # A series stays the same when another peer takes it over.
            AnalyzedSeries('objective=~"$objective"', identity="job, series"),
            _LONG_LOOKAHEAD_MINUTES,
            unit="short",
            width=12,
            empty=_WAITING_FOR_OBJECTIVE,
        ),
        *(
            forecast_panel(name, AnalyzedSeries(matcher), _SHORT_LOOKAHEAD_MINUTES, unit=unit, width=8, empty=empty)
            for name, matcher, unit, empty in (
                ("CPU use", 'metric="cpu_percent"', "percent", _WAITING_FOR_READINGS),
                ("memory use", 'metric="memory_percent"', "percent", _WAITING_FOR_READINGS),
                ("a proxy", 'proxy=~"$proxy"', "short", "Waiting for six minutes of traffic through a proxy"),
            )
        ),
    ),
)

_FINDINGS: Final = Row(
    "Is anything unusual?",
    (
        lines(
            "Health",
            f"{HEALTH_NOTE} How healthy is each node, and which component lowers the health?",
            Query(
                f"min by (node) ({_at_nodes(selector('raftchaos_health_score', component='total'))} >= 0)", "{{node}}"
            ),
            Query(
                f"min by (component) ({_at_nodes(selector('raftchaos_health_score', component='!total'))} < 100)",
                "{{component}}",
            ),
            thresholds=((None, RED), (60, YELLOW), (80, GREEN)),
            width=8,
        ),
        decomposition_panel(_ALL_SERIES, width=8),
        lines(
            "Anomalies",
            "Which anomalies of the hosts and proxies were found, and does a fault explain them?",
            Query(
                or_none(f"{_anomalies('true', 'expected')} or {_anomalies('false', 'unexpected')}", "type"), "{{type}}"
            ),
            stacked=True,
            width=8,
        ),
    ),
)

_OBSERVED_LATENCIES: Final = _sum_by("le", rate("raftchaos_latency_observed_seconds_bucket", proxy="~$proxy"))
_INJECTED_LATENCIES: Final = _sum_by("le", rate("raftchaos_latency_injected_seconds_bucket"))
_OPERATION_LATENCIES: Final = _by_operation("raftchaos_operation_seconds_bucket", "le, proxy, operation")
_OPERATIONS: Final = f"({_by_operation('raftchaos_operations_total')} > 0)"
_IMPACT: Final = Row(
    "How is the service affected?",
    (
        lines(
            "Impact severity",
            "How severe is the worst open anomaly of each node, and the worst unexplained one of each objective?",
            Query(f"max by (node) ({_at_nodes(selector('raftchaos_chaos_impact_severity'))} >= 0)", "{{node}}"),
            Query(f"max by (objective) ({_ALL_SERIES.values('raftchaos_anomaly_severity')})", "{{objective}}"),
            unit="percentunit",
            width=8,
        ),
        lines(
            "Latency",
            "How long do requests take through each proxy, and how much did the faults of all proxies add?",
            Query(_latency(0.5), "{{proxy}} p50"),
            Query(_latency(0.95), "{{proxy}} p95"),
            Query(_latency(0.99), "{{proxy}} p99"),
            Query(without_nan(f"histogram_quantile(0.95, {_INJECTED_LATENCIES})"), "injected p95"),
            Query(f"max({_at_nodes(selector('raftchaos_oldest_request_age_seconds'))})", "oldest without a response"),
            unit="s",
            width=8,
        ),
        lines(
            "Requests by status",
            "Which responses do the HTTP requests of all proxies get, and how many did a rate limit reject?",
            Query(f"{_sum_by('status', rate('raftchaos_requests_total'))} > 0", "{{status}}"),
            Query(f"sum({_at_nodes(rate('raftchaos_rate_limit_violations_total'))}) > 0", "rate-limit violations"),
            unit="reqps",
            colors={**HTTP_STATUSES, "rate-limit violations": "purple"},
            width=8,
        ),
        heatmap_panel(
            "All latencies",
            "Do some requests through the selected proxies take much longer than others?",
            Query(
                # Rounding errors of the sums would show as requests in empty buckets.
                f"round({_OBSERVED_LATENCIES}, 0.001)",
                "{{le}}",
                format="heatmap",
            ),
        ),
        table_panel(
            "Commands and queries",
            "How slow was each command or query in the selected time range, and what share of it failed?",
            _column(f"histogram_quantile(0.95, {_OPERATION_LATENCIES}) >= 0"),
            _column(f"{_by_operation('raftchaos_operation_failures_total')} / {_OPERATIONS}"),
            columns={"proxy": "proxy", "operation": "operation", "Value #A": "p95", "Value #B": "failed"},
            unit="s",
            column_units={"failed": "percentunit"},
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
        table_panel(
            "Impact of each fault",
            "How often was each fault injected, how much did it affect, and how often did reverting it fail?",
            _column(_by_fault("raftchaos_fault_injections_total")),
            _column(_by_fault("raftchaos_fault_effect_total")),
            _column(_by_fault("raftchaos_revert_failures_total")),
            columns={"fault": "fault", "Value #A": "injected", "Value #B": "affected", "Value #C": "not reverted"},
        ),
        bars(
            "Most affected endpoints",
            "Which endpoints did the faults affect most?",
            Query(
                f"topk(10, {_sum_by('endpoint', increase('raftchaos_endpoint_affected_total'))})",
                "{{endpoint}}",
                instant=True,
            ),
            width=12,
        ),
        bars(
            "Protocols",
            "Which protocols do the proxied connections use?",
            Query(_sum_by("protocol", increase("raftchaos_protocol_events_total")), "{{protocol}}", instant=True),
            width=12,
        ),
    ),
)

_ANALYSTS: Final = Row(
    "Can the forecasts be trusted?",
    (
        table_panel(
            "Analysts",
            "Does each analyst make progress, and did the actual values stay within its 95 % intervals?",
            _column(_sum_by("node", selector("raftchaos_analyst_stuck"))),
            _column(f"round({_sum_by('node', increase('raftchaos_predictions_total'))})"),
            _column(f"round({_sum_by('node', increase('raftchaos_forecast_failures_total'))})"),
            _column(without_nan(_sum_by("node", selector("raftchaos_forecast_coverage_ratio")))),
            _column(without_nan(_sum_by("node", selector("raftchaos_forecast_error_ratio")))),
            _column(f"round({_sum_by('node', increase('raftchaos_recording_dropped_total'))})"),
            _column(f"max by (node) ({selector('raftchaos_forecast_blind_seconds')})"),
            columns={
                "node": "node",
                "Value #A": "stuck",
                "Value #B": "forecasts",
                "Value #C": "not possible",
                "Value #D": "within the interval",
                "Value #E": "relative error",
                "Value #F": "events not recorded",
                "Value #G": "blind for",
            },
            unit="short",
            column_units={"within the interval": "percentunit", "blind for": "s"},
            column_texts={"stuck": YES_IS_BAD},
            width=24,
        ),
    ),
    open=False,
)

ROWS: Final = (_LIMITS, _FINDINGS, _IMPACT, _EVENTS, _ANALYSTS)
