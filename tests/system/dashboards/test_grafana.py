"""Runs each panel through Grafana's own npm packages, on a real Prometheus that has made-up samples of every metric.

Whether the queries show what has happened in a real cluster is tested in `test_panels.py`.
"""

import itertools
import json
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from grafana.source.__main__ import FOLDER
from raftchaos.monitoring.metrics.catalog import METRICS
from raftchaos.monitoring.metrics.catalog.metric import DynamicLabel, Metric
from raftchaos.monitoring.metrics.catalog.operator import METRICS as OPERATOR_METRICS
from tests.applications.installation import install_from_npm, unpack_from_npm
from tests.support.dashboards import lint
from tests.support.dashboards.promql import ALL_SELECTED
from tests.support.requirements import find_program, require_programs
from tests.support.services.prometheus_server import PrometheusServer, SeriesFunction

pytestmark = [pytest.mark.release, pytest.mark.servers, pytest.mark.timeout(1200)]

PROMETHEUS_PACKAGES = {"11.6": "11.6.0", "12.4": "12.4.0", "13.2": "13.2.3"}
"""The version of `@grafana/prometheus` for the oldest Grafana, for 12.4, and for the newest.

That of `@grafana/data` is in `tests/applications/pins`.
"""
PANELS = {
    f"{file.stem}: {panel['title']}": panel
    for file in sorted(FOLDER.glob("*.json"))
    for panel in lint.panels(json.loads(file.read_text()))
}
MATRIX = "raftchaos-overview: Standing matrix"
VARIABLES = {**ALL_SELECTED, "$__rate_interval": "40s"}
HISTORY_SECONDS = 300
FORECAST_METRICS = ("disk_percent", "cpu_percent", "memory_percent")
INSIGHT = {"current": 50, "lower": 55, "predicted": 60, "upper": 65, "limit": 90}
GAUGES = {"raftchaos_forecast_horizon_seconds": 1200}
"""The values of the gauges that are not 1."""

Json = dict[str, Any]


def label_sets(metric: Metric) -> Iterator[dict[str, str]]:
    """Yield the labels of a metric's series. A label whose values depend on the cluster has its name as its value."""
    choices = {name: (name,) if isinstance(values, DynamicLabel) else values for name, values in metric.labels.items()}
    if metric.labels.get("metric") is DynamicLabel.SERIES_METRIC:
        choices["metric"] = FORECAST_METRICS
    if metric.name == "raftchaos_suite_cell_result":
        choices |= {"dependency": ("db", ""), "event": ("down", "slow")}
    for values in itertools.product(*choices.values()):
        labels = {"job": "raftchaos", "instance": "peer", **dict(zip(choices, values, strict=True))}
        if labels.get("dependency") == "" and labels["event"] == "slow":
            continue  # The matrix has a gap.
        if "series" in labels and "metric" in labels:
            labels["series"] = labels["metric"]
        yield labels


def made_up_series(began_at: float) -> dict[str, SeriesFunction]:
    """Return every series of the catalog. The gauges are constant, and everything else grows."""
    series: dict[str, SeriesFunction] = {}

    def add(name: str, labels: dict[str, str], *, value: float = 0, growth: float = 0) -> None:
        matchers = ",".join(f'{label}="{text}"' for label, text in labels.items())
        series[f"{name}{{{matchers}}}"] = lambda at: value + growth * int(at - began_at)

    for metric in (*METRICS, *OPERATOR_METRICS):
        for labels in label_sets(metric):
            if metric.name == "raftchaos_insight":
                add(metric.name, labels, value=INSIGHT[labels["statistic"]])
            elif metric.type == "gauge":
                add(metric.name, labels, value=GAUGES.get(metric.name, 1))
            elif metric.type == "counter":
                add(metric.name, labels, growth=1)
            else:
                bounds = (*map(str, metric.buckets), "+Inf")
                for count, bound in enumerate(bounds, start=1):
                    add(f"{metric.name}_bucket", {**labels, "le": bound}, growth=count)
                add(f"{metric.name}_count", labels, growth=len(bounds))
                add(f"{metric.name}_sum", labels, growth=1)
    return series


@pytest.fixture(scope="module")
def requests(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Json]]:
    """Provide the input of `grafana_panels.mjs` for each panel."""
    require_programs("node", "npm")
    now = int(time.time())
    start = now - HISTORY_SECONDS
    folder = tmp_path_factory.mktemp("grafana")
    series = made_up_series(start)
    with PrometheusServer(folder, series, history_seconds=HISTORY_SECONDS, history_step=10) as server:
        server.series.clear()
        common = {"url": server.url, "start": start, "end": now, "variables": VARIABLES}
        yield {name: {"panel": panel, **common} for name, panel in PANELS.items()}


@pytest.fixture(scope="module", params=PROMETHEUS_PACKAGES)
def outputs(request: pytest.FixtureRequest, requests: dict[str, Json]) -> dict[str, Json]:
    """Provide what one version of Grafana makes of each panel."""
    node_modules = install_from_npm(f"grafana-{request.param}")
    package = unpack_from_npm("@grafana/prometheus", PROMETHEUS_PACKAGES[request.param])
    command = [find_program("node"), Path(__file__).with_name("grafana_panels.mjs"), node_modules, package]
    output = subprocess.check_output(command, input=json.dumps(list(requests.values())), text=True, timeout=600)
    return dict(zip(requests, json.loads(output), strict=True))


@pytest.mark.parametrize("name", PANELS)
def test_a_panel_gets_values_that_it_can_show(outputs: dict[str, Json], name: str) -> None:
    panel = PANELS[name]
    output = outputs[name]
    assert "error" not in output, output["error"]
    numbers = [field for field in output["fields"] if field["isNumber"]]
    empty_texts = {"", "NaN", "–", panel["fieldConfig"]["defaults"]["noValue"]}
    shown = output["fields"] if panel["type"] == "table" else numbers
    assert {text for field in shown for text in field["texts"]} - empty_texts
    assert all(field["name"].strip() and field["config"]["unit"] for field in numbers)
    if panel["type"] == "heatmap":
        assert output["frameTypes"] == ["heatmap-rows"]
    if panel["type"] == "table" and name != MATRIX:
        (organize,) = (step["options"] for step in panel["transformations"] if step["id"] == "organize")
        headings = [
            organize["renameByName"][name] for name in sorted(organize["indexByName"], key=organize["indexByName"].get)
        ]
        assert len(output["frameTypes"]) == 1
        assert [field["name"] for field in output["fields"]] == headings
        assert all(field["config"]["noValue"] == "–" for field in output["fields"])


def test_the_matrix_has_a_row_for_each_link_and_a_column_for_each_event(outputs: dict[str, Json]) -> None:
    assert [(field["name"], set(field["texts"])) for field in outputs[MATRIX]["fields"]] == [
        ("link", {"caller → db", "caller → one instance"}),
        ("slow", {"! weaker", "–"}),
        ("long outage", {"! weaker"}),
    ]


@pytest.mark.parametrize("name", [name for name in PANELS if ": Forecast of " in name])
def test_a_forecast_is_drawn_after_the_present(outputs: dict[str, Json], requests: dict[str, Json], name: str) -> None:
    now_ms = 1000 * requests[name]["end"]
    ranges = outputs[name]["ranges"]
    from_ms, to_ms = ranges["stepwise"]
    assert ranges["joined"] == [from_ms, to_ms]
    assert from_ms < now_ms == pytest.approx((from_ms + to_ms) / 2, abs=1000)
    fields = {field["name"]: field for field in outputs[name]["fields"]}
    assert all(fields[line]["times"][-1] > now_ms for line in ("predicted", "lower", "upper", "limit"))
    assert fields["upper"]["config"]["custom"]["fillBelowTo"] == "lower"
    (past,) = fields.keys() - {"predicted", "lower", "upper", "limit"}
    assert fields[past]["times"][0] <= now_ms
