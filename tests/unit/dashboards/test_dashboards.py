"""The committed dashboards are what the source builds, and keep the rules."""

from __future__ import annotations

import copy
import json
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
def test_a_dashboard_keeps_the_rules(name: str, rule: lint.Rule) -> None:
    assert list(rule(DOCUMENTS[name])) == []


def test_links_to_runbooks_resolve() -> None:
    runbooks = Path(__file__).parents[3] / "docs" / "runbooks"
    for document in DOCUMENTS.values():
        named = [link["url"].rpartition("/")[2] for link in document["links"] if link["title"] == "Runbooks"]
        assert named
        assert all((runbooks / name).is_file() for name in named)


def _without_source(document: Any) -> None:
    document["templating"]["list"].pop(0)


def _without_job(document: Any) -> None:
    document["templating"]["list"] = [one for one in document["templating"]["list"] if one["name"] != "job"]


def _one_instance(document: Any) -> None:
    next(one for one in document["templating"]["list"] if one["name"] == "instance")["multi"] = False


def _bad_variable(document: Any) -> None:
    document["templating"]["list"][1]["query"] = "label_values(rate(x[5m]), job)"


def _not_reloaded(document: Any) -> None:
    document["templating"]["list"][1]["refresh"] = 1


def _another_source(document: Any) -> None:
    next(lint.panels(document))["targets"][0]["datasource"]["uid"] = "prometheus-1"


def _no_question(document: Any) -> None:
    next(lint.panels(document))["description"] = "Nodes."


def _no_unit(document: Any) -> None:
    next(lint.panels(document))["fieldConfig"]["defaults"]["unit"] = "apples"


def _no_query(document: Any) -> None:
    next(lint.panels(document))["targets"] = []


def _asks(text: str) -> Any:
    def change(document: Any) -> None:
        next(lint.panels(document))["targets"][0]["expr"] = text

    return change


def _editable(document: Any) -> None:
    document["editable"] = True


def _same_number(document: Any) -> None:
    first, second, *_ = lint.panels(document)
    second["id"] = first["id"]


def _same_place(document: Any) -> None:
    first, second, *_ = lint.panels(document)
    second["gridPos"] = first["gridPos"]


def _narrow(document: Any) -> None:
    next(lint.panels(document))["gridPos"]["w"] = 2


def _no_links(document: Any) -> None:
    document["links"] = []


def _same_question(document: Any) -> None:
    first, second, *_ = lint.panels(document)
    second["targets"] = copy.deepcopy(first["targets"])


def _no_thresholds(document: Any) -> None:
    next(lint.panels(document))["fieldConfig"]["defaults"]["thresholds"] = {}


def _over_time(document: Any) -> None:
    next(lint.panels(document))["targets"][0]["instant"] = False


def _says_nothing(document: Any) -> None:
    del next(lint.panels(document))["fieldConfig"]["defaults"]["mappings"]


def _nameless(document: Any) -> None:
    del document["annotations"]["list"][0]["titleFormat"]


SCOPE = 'job=~"$job", instance=~"$instance"'
BROKEN = {
    lint.template_datasource: _without_source,
    lint.template_job: _without_job,
    lint.template_instance: _one_instance,
    lint.template_label_promql: _bad_variable,
    lint.template_on_time_change_reload: _not_reloaded,
    lint.panel_datasource: _another_source,
    lint.panel_title_description: _no_question,
    lint.panel_units: _no_unit,
    lint.panel_no_targets: _no_query,
    lint.target_promql: _asks("sum("),
    lint.target_rate_interval: _asks(f"rate(raftchaos_x_total{{{SCOPE}}}[5m])"),
    lint.target_job: _asks('raftchaos_x{job="$job", instance=~"$instance"}'),
    lint.target_instance: _asks('raftchaos_x{job=~"$job"}'),
    lint.target_counter_agg: _asks(f"sum(raftchaos_x_total{{{SCOPE}}})"),
    lint.uneditable: _editable,
    lint.unique_numbers: _same_number,
    lint.no_overlaps: _same_place,
    lint.no_holes: _narrow,
    lint.links_resolve: _no_links,
    lint.no_question_twice: _same_question,
    lint.legends: _no_thresholds,
    lint.numbers_are_of_now: _over_time,
    lint.emptiness_is_told: _says_nothing,
    lint.marks_have_names: _nameless,
}


@pytest.mark.parametrize("rule", lint.RULES, ids=lambda rule: rule.__name__)
def test_each_rule_finds_what_it_is_for(rule: lint.Rule) -> None:
    document = copy.deepcopy(DOCUMENTS["raftchaos-distributed.json"])
    BROKEN[rule](document)
    assert list(rule(document))
