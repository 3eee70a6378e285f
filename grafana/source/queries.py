"""Builders of the panels' PromQL expressions."""

from dataclasses import dataclass
from typing import Final, Literal

from raftchaos.monitoring.metrics.catalog import BY_NAME
from raftchaos.monitoring.metrics.catalog.metric import DynamicLabel

SCOPE: Final = 'job=~"$job", instance=~"$instance"'
"""The matchers for the variables `job` and `instance`, which every selector includes."""

RANGE: Final = "$__range"
"""The dashboard's time range, for use as the window of an increase."""

SELECTED_NODES: Final = (
    f'topk by (instance) (1, last_over_time(raftchaos_build_info{{{SCOPE}, node=~"$node"}}[{RANGE}] @ end()))'
)
"""The value 1 for each peer that the variable `node` selects, including one that was lost during the time range."""


@dataclass(frozen=True, slots=True)
class Query:
    """An expression of a panel.

    `legend` names its series and may contain `{{label}}`. `instant` requests only the latest value, as tables and bars
    do. `format` is the option of Grafana's Prometheus data source.
    """

    expression: str
    legend: str = ""
    instant: bool = False
    format: Literal["time_series", "table", "heatmap"] = "time_series"


def selector(metric: str, /, **labels: str) -> str:
    """Return a selector for a metric with these labels, within the dashboard's variables.

    A value that begins with `~` is a regular expression, and one that begins with `!` is excluded.
    """
    return f"{metric}{{{', '.join((SCOPE, *(_matcher(*label) for label in labels.items())))}}}"


def cluster(metric: str, /, **labels: str) -> str:
    """Select a cluster-wide metric (see docs/reference/metrics.md) once per scrape job instead of once per peer.

    Only the peers with the highest applied index count, because a partitioned peer still reports old values.
    For a metric about nodes, they are chosen among the voters if any is selected, since only those export all nodes.
    """
    applied = selector("raftchaos_raft_applied_index")
    if BY_NAME[metric].labels.get("node") is DynamicLabel.NODES:
        voters = f"{selector('raftchaos_is_voter')} == 1"
        applied = f"({applied} and on (job, instance) {voters} or {applied} unless on (job) {voters})"
    newest = f"{applied} == on (job) group_left () max by (job) ({applied})"
    return _once_per_job(metric, f"{selector(metric, **labels)} and on (job, instance) ({newest})")


def rate(counter: str, /, **labels: str) -> str:
    """Return the rate per second, over Grafana's window of at least four scrapes."""
    return f"rate({selector(counter, **labels)}[$__rate_interval])"


def increase(counter: str, /, **labels: str) -> str:
    """Return the increase over the dashboard's time range."""
    return f"increase({selector(counter, **labels)}[{RANGE}])"


def rise(counter: str, /, **labels: str) -> str:
    """Return the increase over a short window at each point in time."""
    return f"increase({selector(counter, **labels)}[$__rate_interval])"


def growth(counter: str, /, **labels: str) -> str:
    """Return `rise` rounded to a whole number, for counts of events."""
    return f"round({rise(counter, **labels)})"


def or_none(expression: str, label: str) -> str:
    """Fall back to a zero series with the label value "none" if the expression has no series."""
    return f'{expression} or label_replace(vector(0), "{label}", "none", "", "")'


def cluster_increase(counter: str, /, **labels: str) -> str:
    """Return `increase` of a cluster-wide counter, once per scrape job."""
    return _once_per_job(counter, increase(counter, **labels))


def cluster_growth(counter: str, /, **labels: str) -> str:
    """Return `growth` of a cluster-wide counter, once per scrape job."""
    return _once_per_job(counter, growth(counter, **labels))


def without_nan(expression: str) -> str:
    """Drop NaN values, so that a panel without data says so instead of showing an empty chart."""
    return f"({expression} > -Inf)"


def quantile(share: float, histogram: str, by: str = "", **labels: str) -> str:
    """Return a quantile of a histogram over all peers, grouped by the labels in `by`."""
    split = f"le, {by}" if by else "le"
    return without_nan(f"histogram_quantile({share}, sum by ({split}) ({rate(f'{histogram}_bucket', **labels)}))")


def with_node(expression: str) -> str:
    """Add the peer's name as the label `node` to series that have the label `instance`."""
    names = f"topk by (instance) (1, {selector('raftchaos_build_info')})"
    return f"({expression}) * on (instance) group_left (node) {names}"


def per_node(expression: str, legend: str = "", *, instant: bool = False) -> Query:
    """Return a query whose legends begin with the name of the peer, rather than with its address."""
    return Query(with_node(expression), f"{{{{node}}}} {legend}".rstrip(), instant)


def increase_by_fault(counter: str) -> str:
    """Return a counter's increase, including zero, for each fault that was injected or had an effect."""
    activity = " + ".join(
        f"sum by (fault) ({increase(name)})"
        for name in ("raftchaos_fault_injections_total", "raftchaos_fault_effect_total")
    )
    return f"sum by (fault) ({increase(counter)}) and ({activity} > 0)"


def _once_per_job(metric: str, expression: str) -> str:
    return f"max by ({', '.join(('job', *BY_NAME[metric].labels))}) ({expression})"


def _matcher(label: str, value: str) -> str:
    operator = {"~": "=~", "!": "!="}.get(value[:1], "=")
    return f'{label}{operator}"{value.lstrip("~!")}"'
