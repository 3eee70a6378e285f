"""Tests that every dashboard expression returns correct data from a real Prometheus after real experiments."""

import json
import time
from collections.abc import Iterator

import pytest

from grafana.source import kubernetes
from grafana.source.__main__ import FOLDER
from raftchaos.monitoring.metrics.catalog import METRICS
from tests.support.dashboards import lint
from tests.support.prometheus_rules import prometheus_rules
from tests.support.requirements import require_programs
from tests.system.dashboards.answers import answer_of
from tests.system.dashboards.facts import FACTS
from tests.system.dashboards.scraped_scenario import ScrapedScenario, scraped_scenario

pytestmark = [pytest.mark.release, pytest.mark.timing, pytest.mark.timeout(600)]
"""The first test runs the scenario, which takes one to two minutes. Its analysts need the machine to themselves."""

IN_KUBERNETES = f"{kubernetes.NAME}.json"
"""This dashboard is tested in `tests/system/kubernetes/pods`, which has a Kubernetes cluster."""
DOCUMENTS = {
    file.name: json.loads(file.read_text()) for file in sorted(FOLDER.glob("*.json")) if file.name != IN_KUBERNETES
}
PANELS = [(name, panel["title"]) for name, document in DOCUMENTS.items() for panel in lint.panels(document)]


MAX_ATTEMPTS = 2
ATTEMPT_TIMES: list[float] = []
"""The start time of each attempt to run the scenario since the last success."""

UNCHANGED = {
    "raftchaos_raft_snapshot_seconds": "a log of less than 16 MiB is not replaced by a snapshot",
    "raftchaos_recording_dropped_total": "nothing is lost",
    "raftchaos_process_restarts_total": "no process is killed but a main",
    "raftchaos_notifications_dropped_total": "a receiver that fails does so once",
    "raftchaos_audit_lines_lost_total": "the disk takes every line",
    "raftchaos_schedule_skipping": "no schedule skips two runs in a row",
    "raftchaos_suite_overdue": "no suite has a schedule",
    "raftchaos_suite_tested_nothing": "each suite run tests a cell",
    "raftchaos_service_broken": "each service recovers",
    "raftchaos_cell_weaker_since_timestamp_seconds": "no cell's figures become worse",
}
"""The metrics that do not change in this scenario, each with the reason."""


_ENDED = "no experiment has ended"
EMPTY_AT_FIRST = {
    "Success rate": _ENDED,
    "Task duration": _ENDED,
    "Duration of steps": _ENDED,
    "Duration of tasks": _ENDED,
    "Cells that passed": _ENDED,
    "Trend of the cells that passed": _ENDED,
    "Cells by result": _ENDED,
    "Standing matrix": _ENDED,
    "Time since the last test": _ENDED,
    "Time to revert": "no fault has ended",
    "Time to detect": "an anomaly is found after a minute or two",
}
"""The panels that may still be empty during the first experiment, each with the reason."""


@pytest.fixture(scope="module")
def scraped(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ScrapedScenario]:
    """Provide three peers with a shop that were scraped every second during the scenario."""
    require_programs("prometheus")
    if len(ATTEMPT_TIMES) == MAX_ATTEMPTS:
        # Each attempt takes minutes.
        pytest.fail("the scenario could not be run; see the first failures in this file")
    ATTEMPT_TIMES.append(time.monotonic())
    with scraped_scenario(tmp_path_factory.mktemp("dashboards")) as (_, scraped):
        ATTEMPT_TIMES.clear()
        yield scraped


@pytest.mark.parametrize(("dashboard", "title"), PANELS)
@pytest.mark.servers
def test_a_panel_shows_what_happened(scraped: ScrapedScenario, dashboard: str, title: str) -> None:
    panel = next(panel for panel in lint.panels(DOCUMENTS[dashboard]) if panel["title"] == title)
    answer = scraped.answer(panel)
    assert FACTS[dashboard][title](answer, scraped.record), [
        (series.query, series.labels, series.values[-5:]) for series in answer.series
    ]


@pytest.mark.parametrize("dashboard", sorted(DOCUMENTS))
@pytest.mark.servers
def test_the_first_experiment_fills_the_panels(scraped: ScrapedScenario, dashboard: str) -> None:
    running = f'raftchaos_task_status{{task="{scraped.record.tasks["slow"]}", status="running"}} == 1'
    last_times = [
        series["values"][-1][0]
        for series in scraped.prometheus.range(running, scraped.record.start, scraped.record.end)
    ]
    empty = {panel["title"] for panel in lint.panels(DOCUMENTS[dashboard]) if scraped.empty_at(panel, min(last_times))}
    assert empty <= set(EMPTY_AT_FIRST)


def test_there_is_a_fact_for_each_panel() -> None:
    assert {name: set(facts) for name, facts in FACTS.items()} == {
        name: {panel["title"] for panel in lint.panels(document)} for name, document in DOCUMENTS.items()
    }


@pytest.mark.parametrize("dashboard", sorted(DOCUMENTS))
@pytest.mark.servers
def test_variables_and_annotations_have_values(scraped: ScrapedScenario, dashboard: str) -> None:
    document = DOCUMENTS[dashboard]
    record = scraped.record
    for variable in document["templating"]["list"]:
        if variable["type"] == "query":
            series = scraped.expanded(lint.variable_selector(variable))
            label = variable["query"].rpartition(",")[2].strip(" )")
            assert scraped.prometheus.label_values(label, series, record.start, record.end), variable["name"]
    for annotation in document["annotations"]["list"]:
        assert scraped.prometheus.range(scraped.expanded(annotation["expr"]), record.start, record.end)


@pytest.mark.servers
def test_every_metric_moves(scraped: ScrapedScenario) -> None:
    """Each metric has a numeric value, and each counter and histogram has counted something."""
    unchanged = []
    for metric in METRICS:
        name = f"{metric.name}_count" if metric.type == "histogram" else metric.name
        results = scraped.prometheus.range(name, scraped.record.start, scraped.record.end)
        answer = answer_of([("A", results)])
        if not answer.values or (metric.type != "gauge" and answer.peak == 0):
            unchanged.append(metric.name)
    assert set(unchanged) <= set(UNCHANGED), unchanged


@pytest.mark.servers
def test_the_rules_record_and_only_real_problems_alert(scraped: ScrapedScenario) -> None:
    def names(expression: str, label: str) -> set[str]:
        results = scraped.prometheus.range(expression, scraped.record.start, scraped.record.end)
        return {series["metric"][label] for series in results}

    assert names('{__name__=~"job:.+"}', "__name__") == {
        rule["record"] for rule in prometheus_rules() if "record" in rule
    }
    fired = names('ALERTS{alertstate="firing"}', "alertname")
    assert fired >= {"RaftchaosRevertFailed", "RaftchaosObjectiveLimit", "RaftchaosCellBeganToFail"}
    assert not fired & {"RaftchaosNoLeader", "RaftchaosFaultPastItsLease", "RaftchaosNotScraped"}
