"""Tests of `raftchaos template`, and of experiments that refer to other documents."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from raftchaos.experiments import scenarios
from raftchaos.experiments.validation.loader import load_documents
from tests.support.cli import LATENCY_EXPERIMENT, AsyncCliRunner, CliResult


def _write(file: str | Path, text: str) -> str:
    Path(file).write_text(text)
    return str(file)


@pytest.mark.parametrize("name", scenarios.names())
def test_built_in_scenarios_ask_a_question_and_have_a_steady_state(name: str) -> None:
    [document] = load_documents(scenarios.read_yaml(name) or "", name)
    assert document.name == name
    assert document.data["spec"]["description"].endswith("?")
    assert document.data["spec"]["steadyState"]


def test_list_has_every_built_in_scenario(raftchaos: Callable[..., CliResult]) -> None:
    assert (
        json.loads(raftchaos("template", "--list", "-o", "json").out)["templates"].items()
        > scenarios.descriptions().items()
    )
    assert "flapping" in raftchaos("template", "--list").out


def test_show_prints_the_file_or_its_documents(raftchaos: Callable[..., CliResult]) -> None:
    assert raftchaos("template", "flapping").out == scenarios.read_yaml("flapping")
    document = json.loads(raftchaos("template", "flapping", "-o", "json").out)
    assert document["metadata"]["name"] == "flapping"


def test_show_rejects_an_unknown_name(raftchaos: Callable[..., CliResult]) -> None:
    result = raftchaos("template", "missing", "-o", "json")
    assert result.code == 2
    assert json.loads(result.out)["code"] == "not-found"


def test_an_unknown_scenario_is_reported_without_a_cluster(raftchaos: Callable[..., CliResult], tmp_path: Path) -> None:
    file = _write(tmp_path / "experiment.yaml", LATENCY_EXPERIMENT.replace("latency", "bad-day"))
    result = raftchaos("run", file, "--peer", "127.0.0.1:9")
    assert result.code == 2
    assert "bad-day" in result.err


async def test_an_orchestration_that_is_a_step_of_another_is_not_run_by_itself(
    ask: AsyncCliRunner, tmp_path: Path
) -> None:
    outer = LATENCY_EXPERIMENT.replace("slow-payments", "week").partition("  steps:")[0]
    outer += "  steps: [{name: monday, orchestration: slow-payments}]\n"
    inner = LATENCY_EXPERIMENT.replace("  targetNodes: {names: [node-1, node-2]}\n", "")
    file = _write(tmp_path / "own.yaml", f"{outer}---\n{inner}")
    [preview] = json.loads((await ask("run", file, "--dry-run", "-o", "json")).out)["previews"]
    assert preview["name"] == "week"
    assert all(step["name"].startswith("monday: ") for step in preview["steps"])
