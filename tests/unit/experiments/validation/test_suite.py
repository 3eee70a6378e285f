"""Tests of the validation of a ChaosSuite."""

import json
from typing import Any

import pytest

from raftchaos.common.errors import InvalidDocument
from raftchaos.experiments.cells import CellPosition, FaultKind
from raftchaos.experiments.spec.variables import VariableOverrides
from raftchaos.experiments.suites import SystemPart
from raftchaos.experiments.validation.loader import load_files, parse_suite

SECRET = "hunter2-hunter2"


def document(kind: str, name: str, **spec: Any) -> dict[str, Any]:
    return {"apiVersion": "raftchaos.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def experiment(name: str = "slow", seconds: object = 10, scenario: str = "latency", **spec: Any) -> dict[str, Any]:
    steps = [{"name": "slow", "scenario": scenario, "durationSeconds": seconds}]
    data = document("ChaosOrchestration", name, steps=steps, **spec)
    data["metadata"]["annotations"] = CellPosition("shop", "db", FaultKind.SLOW).to_annotations()
    return data


def suite(*experiments: object, **spec: Any) -> dict[str, Any]:
    return document("ChaosSuite", "weekly", experiments=list(experiments), **spec)


def test_a_suite_resolves_its_experiments_with_their_own_variables_and_scenarios() -> None:
    saved = parse_suite(
        suite(
            experiment("first", "{{ length }}", variables={"length": 7}),
            document("ChaosScenario", "mine", faults=[{"type": "latency"}]),
            experiment("second", scenario="mine"),
            schedule="0 2 * * 1",
            windowSeconds=3600,
            allow=["restartService"],
            known=[{"service": "shop"}, {"service": "shop", "dependency": "db"}],
        ),
        "request",
    )
    first, second = saved.suite.experiments
    assert (first.steps[0].duration_seconds, second.name) == (7, "second")
    assert (saved.suite.window_seconds, saved.suite.may_restart_services) == (3600, True)
    assert saved.suite.known == (SystemPart("shop"), SystemPart("shop", "db"))
    assert saved.schedule is not None
    assert saved.schedule.timing.cron == "0 2 * * 1"


def test_the_digest_of_a_cell_changes_only_with_its_own_experiment() -> None:
    def digest(*experiments: object) -> str | None:
        cell = parse_suite(suite(*experiments), "request").suite.experiments[0].cell
        return cell.source_digest if cell else None

    assert digest(experiment()) == digest(experiment(), experiment("other")) != digest(experiment(seconds=11))


@pytest.mark.parametrize(
    ("data", "path"),
    [
        (suite(), "spec.experiments"),
        (suite(experiment(seconds=-1)), "spec.experiments[0].spec.steps[0].durationSeconds"),
        (suite(experiment(), experiment()), "spec.experiments[1].metadata.name"),
        (suite(experiment(schedule="@daily")), "spec.experiments[0].spec.schedule"),
        (suite(suite(experiment())), "spec.experiments[0].kind"),
        (suite(experiment(), allow=["disableTls"]), "spec.allow[0]"),
        (suite(experiment(), windowSeconds=5), "spec.windowSeconds"),
        (suite(*(experiment(f"slow-{number}") for number in range(301))), "spec.experiments"),
        (experiment(), "kind"),
    ],
)
def test_a_problem_names_its_place(data: dict[str, Any], path: str) -> None:
    with pytest.raises(InvalidDocument) as raised:
        parse_suite(data, "request")
    assert [problem["path"] for problem in raised.value.details["problems"]] == [path]


def test_a_file_may_leave_the_experiments_to_its_folder_but_inline_ones_are_checked() -> None:
    [loaded] = load_files([("suite.yaml", json.dumps(suite()))])
    assert loaded.kind == "ChaosSuite"
    with pytest.raises(InvalidDocument, match="durationSeconds"):
        load_files([("suite.yaml", json.dumps(suite(experiment(seconds=-1))))])


def test_an_inline_experiment_gets_its_secrets_from_the_environment() -> None:
    parameters = {"url": "https://shop.example/", "headers": {"Authorization": "Bearer {{ key }}"}}
    probes = [{"name": "page", "type": "http", "parameters": parameters}]
    data = suite(experiment(variables={"key": {"fromEnvironment": "KEY"}}, steadyState=probes))
    [loaded] = load_files([("suite.yaml", json.dumps(data))], VariableOverrides({}, {"KEY": SECRET}))
    resolved = parse_suite(loaded.source_data, "request").suite
    assert resolved.secret_values == [SECRET]
    assert SECRET not in str(resolved.without_secrets())
