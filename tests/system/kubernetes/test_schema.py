"""What the API server refuses by itself, while no operator is asked."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from raftchaos.errors import InvalidDocument
from raftchaos.model.schema.validator import parse_model_or_raise
from raftchaos.model.spec.documents import ChaosOrchestration
from raftchaos.operator.crds import build_crds
from raftchaos.operator.webhook_config import WEBHOOK_CONFIG_PATH
from tests.support.processes.cluster_driver import ApiError
from tests.support.real_kubernetes.operator_driver import OperatorDriver, experiment_resource
from tests.support.real_kubernetes.schema_bounds import BoundaryCase, boundary_cases

Json = dict[str, Any]

STEP = {"name": "a", "scenario": "latency"}


@pytest.fixture(scope="module", autouse=True)
def nobody_is_asked(world: OperatorDriver) -> Iterator[None]:
    webhook = world.api.get(WEBHOOK_CONFIG_PATH)
    world.api.ask("DELETE", WEBHOOK_CONFIG_PATH)
    yield
    world.api.create({**webhook, "metadata": {"name": webhook["metadata"]["name"]}})


def _refusal(world: OperatorDriver, spec: Json, name: str = "tried") -> str:
    """Why the server would refuse a spec; empty if it takes it."""
    try:
        world.api.create(experiment_resource({"name": name}, spec), "?dryRun=All&fieldValidation=Strict")
    except ApiError as error:
        if error.status in (400, 422):
            return str(error.body["message"])
        raise
    return ""


def _invalid(spec: Json, name: str = "tried") -> str:
    """Why a file with this spec is refused; empty if it is taken."""
    try:
        parse_model_or_raise(ChaosOrchestration, experiment_resource({"name": name}, spec))
    except InvalidDocument as error:
        return str(error)
    return ""


def _alone(spec: Json) -> Json:
    """A search stands in place of the steps."""
    return {name: value for name, value in spec.items() if name != "steps" or "explore" not in spec}


def test_the_server_keeps_every_bound_of_the_language(world: OperatorDriver) -> None:
    schema = build_crds()[0]["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]
    tried = [BoundaryCase(case.place, _alone(case.good), _alone(case.bad)) for case in boundary_cases(schema)]
    found = [case for case in tried if not _invalid(case.good)]  # others break a rule between fields
    assert len(found) > 95
    for case in found:
        assert not _refusal(world, case.good), case
        assert _invalid(case.bad), case
        assert _refusal(world, case.bad), case


@pytest.mark.parametrize(
    ("more", "words"),
    [
        ({"targetNodes": {"names": ["a"], "selector": {"a": "b"}}}, "names or selector, not both"),
        ({"targetNodes": {"count": 1, "percent": 1}}, "count or percent, not both"),
        ({"steps": [{"name": "a"}]}, "one of scenario, faults and orchestration"),
        ({"steps": [{**STEP, "faults": [{"type": "latency"}]}]}, "one of scenario, faults and orchestration"),
        (
            {"steps": [{**STEP, "ramp": {"parameter": "latencyMs", "from": 2, "to": 2}}]},
            "different values for `from` and `to`",
        ),
        ({"maxIterations": 0}, "maxIterations"),
        ({"targetServices": [{"name": "a"}], "targetPods": {"selector": {"a": "b"}}}, "not both"),
        ({"targetPods": {"selector": {"a": "b"}, "count": 1, "percent": 1}}, "count or percent, not both"),
        ({"targetPods": {"count": 1}}, "selector or namespace"),
        ({"targetPods": {"selector": {}}}, "selector or namespace"),
        ({"sted": 1}, "sted"),
    ],
)
def test_the_server_refuses_in_the_words_of_the_command_line(world: OperatorDriver, more: Json, words: str) -> None:
    spec = {"steps": [STEP], **more}
    assert words in _invalid(spec)
    assert words in _refusal(world, spec)


def test_the_name_is_one_that_a_cluster_takes(world: OperatorDriver) -> None:
    spec = {"steps": [STEP]}
    assert _refusal(world, spec, "a" * 63) == _invalid(spec, "a" * 63) == ""
    for name in ("a.b", "a" * 64):
        assert "lower-case letters" in _invalid(spec, name)
        assert "lower-case letters" in _refusal(world, spec, name)
