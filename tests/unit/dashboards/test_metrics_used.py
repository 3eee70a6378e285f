"""Every metric that a dashboard or a rule names is exported, and none is exported that neither looks at."""

from __future__ import annotations

import json

from grafana.source.__main__ import built
from raftchaos.telemetry.catalogue import BY_NAME
from tests.support.dashboards import lint
from tests.support.dashboards.promql import selectors
from tests.support.prometheus_rules import prometheus_rules

PARTS = ("_bucket", "_count", "_sum")
ITS_OWN = {"up"}
"""What Prometheus itself says of a target."""


def family(series: str) -> str:
    """The metric that a series is part of."""
    stem = next((series.removesuffix(part) for part in PARTS if series.endswith(part)), series)
    return stem if stem in BY_NAME and BY_NAME[stem].type == "histogram" else series


def used() -> dict[str, set[str]]:
    """Where each metric is looked at."""
    places: dict[str, set[str]] = {}
    for name, text in built().items():
        for title, expression in lint.expressions(json.loads(text)):
            for selector in selectors(expression):
                places.setdefault(family(selector.name), set()).add(f"{name}: {title}")
    for rule in prometheus_rules():
        for selector in selectors(rule["expr"]):
            places.setdefault(family(selector.name), set()).add(rule.get("alert") or rule["record"])
    return places


def test_every_metric_that_is_used_is_exported() -> None:
    recorded = {rule["record"] for rule in prometheus_rules() if "record" in rule}
    assert {name: where for name, where in used().items() if name not in {*BY_NAME, *recorded, *ITS_OWN}} == {}


def test_no_metric_is_exported_that_nobody_looks_at() -> None:
    assert sorted(set(BY_NAME) - set(used())) == []


def test_labels_that_are_used_exist() -> None:
    wrong = []
    for name, text in built().items():
        for title, expression in lint.expressions(json.loads(text)):
            for selector in selectors(expression):
                metric = BY_NAME[family(selector.name)]
                known = {*metric.labels, "job", "instance", *(("le",) if metric.type == "histogram" else ())}
                wrong += [f"{name}: {title}: {one.name}" for one in selector.matchers.matchers if one.name not in known]
    assert wrong == []
