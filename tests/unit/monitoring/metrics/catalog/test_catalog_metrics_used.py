"""Tests that the exported metrics are exactly those that the dashboards and the rules use."""

import json

from grafana.source.__main__ import built
from raftchaos.monitoring.metrics.catalog import BY_NAME
from tests.support.dashboards import lint
from tests.support.dashboards.promql import selectors
from tests.support.prometheus_rules import prometheus_rules

HISTOGRAM_SUFFIXES = ("_bucket", "_count", "_sum")
PROMETHEUS_METRICS = {"up", "ALERTS"}
"""The metrics that Prometheus itself records."""


def family(series: str) -> str:
    """Return the name of the metric that a series belongs to."""
    stem = next((series.removesuffix(suffix) for suffix in HISTOGRAM_SUFFIXES if series.endswith(suffix)), series)
    return stem if stem in BY_NAME and BY_NAME[stem].type == "histogram" else series


def metric_uses() -> dict[str, set[str]]:
    """Return the panels and rules that use each metric."""
    uses: dict[str, set[str]] = {}
    for name, text in built().items():
        for title, expression in lint.expressions(json.loads(text)):
            for selector in selectors(expression):
                uses.setdefault(family(selector.name), set()).add(f"{name}: {title}")
    for rule in prometheus_rules():
        for selector in selectors(rule["expr"]):
            uses.setdefault(family(selector.name), set()).add(rule.get("alert") or rule["record"])
    return uses


def test_every_metric_that_is_used_is_exported() -> None:
    recorded = {rule["record"] for rule in prometheus_rules() if "record" in rule}
    assert {
        name: uses for name, uses in metric_uses().items() if name not in {*BY_NAME, *recorded, *PROMETHEUS_METRICS}
    } == {}


def test_every_exported_metric_is_used() -> None:
    assert sorted(set(BY_NAME) - set(metric_uses())) == []


def test_labels_that_are_used_exist() -> None:
    unknown_labels = []
    for name, text in built().items():
        for title, expression in lint.expressions(json.loads(text)):
            for selector in selectors(expression):
                metric = BY_NAME[family(selector.name)]
                known_labels = {*metric.labels, "job", "instance", *(("le",) if metric.type == "histogram" else ())}
                unknown_labels += [
                    f"{name}: {title}: {matcher.name}"
                    for matcher in selector.matchers.matchers
                    if matcher.name not in known_labels
                ]
    assert unknown_labels == []
