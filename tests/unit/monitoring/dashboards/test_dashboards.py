"""Tests that the committed dashboards match their source and pass the lint rules."""

import copy
import json
import re
from pathlib import Path
from typing import Any

import pytest

from grafana.source.__main__ import FOLDER, built
from grafana.source.layout import DASHBOARDS
from tests.support.dashboards import lint

DOCUMENTS: dict[str, Any] = {name: json.loads(text) for name, text in built().items()}


def test_the_committed_json_is_what_the_source_builds() -> None:
    committed = {file.name: file.read_text() for file in FOLDER.iterdir()}
    assert committed == built(), "run: make pages"
    assert sorted(DOCUMENTS) == sorted(f"{name}.json" for name in DASHBOARDS)


@pytest.mark.parametrize("rule", lint.RULES, ids=lambda rule: rule.__name__)
@pytest.mark.parametrize("name", sorted(DOCUMENTS))
def test_a_dashboard_passes_the_lint_rules(name: str, rule: lint.Rule) -> None:
    assert list(rule(DOCUMENTS[name])) == []


def test_the_analytics_dashboard_is_short_and_begins_with_the_limits() -> None:
    titles = [panel["title"] for panel in lint.panels(DOCUMENTS["raftchaos-analytics.json"])]
    assert len(titles) <= 20
    assert titles[0] == "Time to the limit"


def _panel(dashboard: str, title: str) -> Any:
    return next(panel for panel in lint.panels(DOCUMENTS[f"raftchaos-{dashboard}.json"]) if panel["title"] == title)


@pytest.mark.parametrize(
    ("dashboard", "title", "caveat"),
    [
        ("overview", "Ended tasks", "whatever its verdict"),
        ("orchestration", "Outcomes", "whatever its verdict"),
        ("orchestration", "Trend of the cells that passed", "15 days"),
        ("overview", "Health of each peer", "its host alone"),
        ("analytics", "Health", "its host alone"),
        ("analytics", "Time to the limit", "may still cross"),
        ("analytics", "Forecast of an objective", "how much sooner or later"),
    ],
)
def test_a_panel_that_is_easy_to_misread_says_what_it_leaves_out(dashboard: str, title: str, caveat: str) -> None:
    assert caveat in _panel(dashboard, title)["description"]


def test_a_crossing_is_not_ruled_out_beyond_the_forecast() -> None:
    assert '"text": "not in forecast"' in json.dumps(_panel("analytics", "Time to the limit"))


def test_the_placeholder_for_no_series_is_alone_in_its_legend() -> None:
    for document in DOCUMENTS.values():
        for panel in lint.panels(document):
            for target in panel["targets"]:
                if placeholder := re.search(r'label_replace\(vector\(0\), "(\w+)", "none"', target["expr"]):
                    assert target["legendFormat"] == f"{{{{{placeholder[1]}}}}}", panel["title"]


def test_links_to_runbooks_resolve() -> None:
    guides = Path(__file__).parents[4] / "docs" / "guides"
    for document in DOCUMENTS.values():
        runbook_names = [link["url"].rpartition("/")[2] for link in document["links"] if link["title"] == "Runbooks"]
        assert runbook_names
        assert all((guides / name).is_file() for name in runbook_names)


def _remove_datasource_variable(document: Any) -> None:
    document["templating"]["list"].pop(0)


def _remove_job_variable(document: Any) -> None:
    document["templating"]["list"] = [
        variable for variable in document["templating"]["list"] if variable["name"] != "job"
    ]


def _allow_only_one_instance(document: Any) -> None:
    next(variable for variable in document["templating"]["list"] if variable["name"] == "instance")["multi"] = False


def _break_variable_query(document: Any) -> None:
    document["templating"]["list"][1]["query"] = "label_values(rate(x[5m]), job)"


def _disable_variable_reload(document: Any) -> None:
    document["templating"]["list"][1]["refresh"] = 1


def _hardcode_datasource(document: Any) -> None:
    next(lint.panels(document))["targets"][0]["datasource"]["uid"] = "prometheus-1"


def _remove_question_from_description(document: Any) -> None:
    next(lint.panels(document))["description"] = "Nodes."


def _set_unknown_unit(document: Any) -> None:
    next(lint.panels(document))["fieldConfig"]["defaults"]["unit"] = "apples"


def _remove_queries(document: Any) -> None:
    next(lint.panels(document))["targets"] = []


def _query_setter(expression: str) -> Any:
    def set_query(document: Any) -> None:
        next(lint.panels(document))["targets"][0]["expr"] = expression

    return set_query


def _make_editable(document: Any) -> None:
    document["editable"] = True


def _duplicate_panel_id(document: Any) -> None:
    first, second, *_ = lint.panels(document)
    second["id"] = first["id"]


def _overlap_panels(document: Any) -> None:
    first, second, *_ = lint.panels(document)
    second["gridPos"] = first["gridPos"]


def _shrink_panel(document: Any) -> None:
    next(lint.panels(document))["gridPos"]["w"] = 2


def _remove_links(document: Any) -> None:
    document["links"] = []


def _duplicate_queries(document: Any) -> None:
    first, second, *_ = lint.panels(document)
    second["targets"] = copy.deepcopy(first["targets"])


def _remove_thresholds(document: Any) -> None:
    next(lint.panels(document))["fieldConfig"]["defaults"]["thresholds"] = {}


def _use_range_query(document: Any) -> None:
    next(lint.panels(document))["targets"][0]["instant"] = False


def _remove_value_mappings(document: Any) -> None:
    del next(lint.panels(document))["fieldConfig"]["defaults"]["mappings"]


def _remove_annotation_title(document: Any) -> None:
    del document["annotations"]["list"][0]["titleFormat"]


SCOPE = 'job=~"$job", instance=~"$instance"'
VIOLATIONS = {
    lint.template_datasource: _remove_datasource_variable,
    lint.template_job: _remove_job_variable,
    lint.template_instance: _allow_only_one_instance,
    lint.template_label_promql: _break_variable_query,
    lint.template_on_time_change_reload: _disable_variable_reload,
    lint.panel_datasource: _hardcode_datasource,
    lint.panel_title_description: _remove_question_from_description,
    lint.panel_units: _set_unknown_unit,
    lint.panel_no_targets: _remove_queries,
    lint.target_promql: _query_setter("sum("),
    lint.target_rate_interval: _query_setter(f"rate(raftchaos_x_total{{{SCOPE}}}[5m])"),
    lint.target_job: _query_setter('raftchaos_x{job="$job", instance=~"$instance"}'),
    lint.target_instance: _query_setter('raftchaos_x{job=~"$job"}'),
    lint.target_counter_agg: _query_setter(f"sum(raftchaos_x_total{{{SCOPE}}})"),
    lint.uneditable: _make_editable,
    lint.unique_numbers: _duplicate_panel_id,
    lint.no_overlaps: _overlap_panels,
    lint.no_holes: _shrink_panel,
    lint.links_resolve: _remove_links,
    lint.no_question_twice: _duplicate_queries,
    lint.legends: _remove_thresholds,
    lint.numbers_are_of_now: _use_range_query,
    lint.emptiness_is_told: _remove_value_mappings,
    lint.marks_have_names: _remove_annotation_title,
}
"""For each lint rule, a function that changes a dashboard so that it violates the rule."""


@pytest.mark.parametrize("rule", lint.RULES, ids=lambda rule: rule.__name__)
def test_each_rule_detects_its_violation(rule: lint.Rule) -> None:
    document = copy.deepcopy(DOCUMENTS["raftchaos-distributed.json"])
    VIOLATIONS[rule](document)
    assert list(rule(document))
