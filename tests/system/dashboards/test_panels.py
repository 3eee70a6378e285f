"""Every expression of every dashboard, answered by a real Prometheus over a real experiment: not empty, and true."""

from __future__ import annotations

import json
import shutil
import time
from collections.abc import Callable, Iterator

import pytest

from grafana.source import kubernetes
from grafana.source.__main__ import FOLDER
from raftchaos.telemetry.catalogue import METRICS
from tests.support.dashboards import lint
from tests.support.prometheus_rules import prometheus_rules
from tests.system.dashboards.answers import answer_of
from tests.system.dashboards.facts import DECOMPOSITIONS, FACTS
from tests.system.dashboards.watched import Seen, watched

pytestmark = pytest.mark.timeout(600)
"""The first test plays the story, which takes one to two minutes on a machine that has nothing else to do."""

IN_KUBERNETES = f"{kubernetes.NAME}.json"
"""Its test is where Kubernetes is: `tests/system/kubernetes/pods`."""
DOCUMENTS = {
    file.name: json.loads(file.read_text()) for file in sorted(FOLDER.glob("*.json")) if file.name != IN_KUBERNETES
}
PANELS = [(name, panel["title"]) for name, document in DOCUMENTS.items() for panel in lint.panels(document)]


TRIES = 2
PLAYED: list[float] = []
"""When the story was begun, since it last went well."""

STILL = {
    "raftchaos_raft_snapshot_seconds": "a log of less than 16 MiB is not replaced by a snapshot",
    "raftchaos_recording_dropped_total": "nothing is lost",
    "raftchaos_process_restarts_total": "no process is killed but a main",
    "raftchaos_notices_dropped_total": "a receiver that fails does so once",
    "raftchaos_audit_lost_total": "the disk takes every line",
}
"""What does not move in this story."""


_ENDED = "no experiment has ended"
_HOUR = "forecasts begin after half an hour, and come due half an hour later"
LATER = {
    "Success rate": _ENDED,
    "Task duration": _ENDED,
    "Duration of steps": _ENDED,
    "Duration of tasks": _ENDED,
    "Time to revert": "no fault has ended",
    "Time to detect": "an anomaly is found after a minute or two",
    "Forecast band of the CPU": _HOUR,
    "Forecast band of memory": _HOUR,
    "Forecast band of the disk": _HOUR,
    "Resources that run out": _HOUR,
    "Coverage of the intervals": _HOUR,
    "Forecast error": _HOUR,
    **dict.fromkeys(DECOMPOSITIONS, "a decomposition needs ten steps of five minutes"),
}
"""What a panel may be waiting for while the first experiment runs. It says that it is empty."""


@pytest.fixture(scope="module")
def seen(tmp_path_factory: pytest.TempPathFactory, require: Callable[[bool, str], None]) -> Iterator[Seen]:
    """Three peers with a shop, scraped each second while the story is played."""
    require(shutil.which("prometheus") is not None, "prometheus (Debian: prometheus)")
    if len(PLAYED) == TRIES:
        pytest.fail("the story could not be played; the first failures here say why")  # each try takes minutes
    PLAYED.append(time.monotonic())
    with watched(tmp_path_factory.mktemp("dashboards")) as (_, seen):
        PLAYED.clear()
        yield seen


@pytest.mark.parametrize(("dashboard", "title"), PANELS)
def test_a_panel_shows_what_was(seen: Seen, dashboard: str, title: str) -> None:
    panel = next(one for one in lint.panels(DOCUMENTS[dashboard]) if one["title"] == title)
    answer = seen.answer(panel)
    assert FACTS[dashboard][title](answer, seen.story), [
        (one.query, one.labels, one.values[-5:]) for one in answer.series
    ]


@pytest.mark.parametrize("dashboard", sorted(DOCUMENTS))
def test_the_first_experiment_fills_the_panels(seen: Seen, dashboard: str) -> None:
    running = f'raftchaos_task_status{{task="{seen.story.tasks["slow"]}", status="running"}} == 1'
    last = [series["values"][-1][0] for series in seen.prometheus.range(running, seen.story.start, seen.story.end)]
    empty = {panel["title"] for panel in lint.panels(DOCUMENTS[dashboard]) if seen.empty_at(panel, min(last))}
    assert empty <= set(LATER)


def test_there_is_a_fact_for_each_panel() -> None:
    assert {name: set(facts) for name, facts in FACTS.items()} == {
        name: {panel["title"] for panel in lint.panels(document)} for name, document in DOCUMENTS.items()
    }


@pytest.mark.parametrize("dashboard", sorted(DOCUMENTS))
def test_variables_and_annotations_have_values(seen: Seen, dashboard: str) -> None:
    document, story = DOCUMENTS[dashboard], seen.story
    for variable in document["templating"]["list"]:
        if variable["type"] == "query":
            series = seen.expanded(lint.variable_selector(variable))
            label = variable["query"].rpartition(",")[2].strip(" )")
            assert seen.prometheus.label_values(label, series, story.start, story.end), variable["name"]
    for annotation in document["annotations"]["list"]:
        assert seen.prometheus.range(seen.expanded(annotation["expr"]), story.start, story.end)


def test_every_metric_moves(seen: Seen) -> None:
    """Each is there, with a number, and each counter and histogram has counted."""
    still = []
    for metric in METRICS:
        name = f"{metric.name}_count" if metric.type == "histogram" else metric.name
        results = seen.prometheus.range(name, seen.story.start, seen.story.end)
        answer = answer_of([("A", results)])
        if not answer.values or (metric.type != "gauge" and answer.peak == 0):
            still.append(metric.name)
    assert set(still) <= set(STILL), still


def test_the_rules_record_and_only_what_was_wrong_alerts(seen: Seen) -> None:
    def names(expression: str, label: str) -> set[str]:
        found = seen.prometheus.range(expression, seen.story.start, seen.story.end)
        return {series["metric"][label] for series in found}

    assert names('{__name__=~"job:.+"}', "__name__") == {
        rule["record"] for rule in prometheus_rules() if "record" in rule
    }
    fired = names('ALERTS{alertstate="firing"}', "alertname")
    assert "RaftchaosRevertFailed" in fired
    assert not fired & {"RaftchaosNoLeader", "RaftchaosFaultPastItsLease", "RaftchaosNotScraped"}
