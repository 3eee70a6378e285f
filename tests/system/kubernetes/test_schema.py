"""Tests of what the API server refuses by the schema alone, without the admission webhook."""

from collections.abc import Iterator
from typing import Any

import pytest

from raftchaos.common.errors import InvalidDocument
from raftchaos.common.schema.validator import parse_model_or_raise
from raftchaos.experiments.spec.documents import ChaosOrchestration
from raftchaos.operator.crds import build_crds
from raftchaos.operator.webhook_config import WEBHOOK_CONFIG_PATH
from tests.support.processes.cluster_driver import ApiError
from tests.support.real_kubernetes.operator_driver import OperatorDriver, experiment_resource
from tests.support.real_kubernetes.schema_bounds import boundary_cases

pytestmark = pytest.mark.servers

Json = dict[str, Any]

STEP = {"name": "a", "scenario": "latency"}


@pytest.fixture(scope="module", autouse=True)
def without_webhook(operator: OperatorDriver) -> Iterator[None]:
    webhook = operator.api.get(WEBHOOK_CONFIG_PATH)
    operator.api.ask("DELETE", WEBHOOK_CONFIG_PATH)
    yield
    operator.api.create({**webhook, "metadata": {"name": webhook["metadata"]["name"]}})


def _server_error(operator: OperatorDriver, spec: Json, name: str = "tried") -> str:
    """Return the server's reason for refusing a spec, or "" if it accepts the spec."""
    try:
        operator.api.create(experiment_resource({"name": name}, spec), "?dryRun=All&fieldValidation=Strict")
    except ApiError as error:
        if error.status in (400, 422):
            return str(error.body["message"])
        raise
    return ""


def _model_error(spec: Json, name: str = "tried") -> str:
    """Return the model's reason for refusing a spec, or "" if it accepts the spec."""
    try:
        parse_model_or_raise(ChaosOrchestration, experiment_resource({"name": name}, spec))
    except InvalidDocument as error:
        return str(error)
    return ""


def test_the_server_keeps_every_bound_of_the_language(operator: OperatorDriver) -> None:
    schema = build_crds()[0]["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]
    # The other cases break a rule that spans several fields.
    cases = [case for case in boundary_cases(schema) if not _model_error(case.good)]
    assert len(cases) > 95
    for case in cases:
        assert not _server_error(operator, case.good), case
        assert _model_error(case.bad), case
        assert _server_error(operator, case.bad), case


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
def test_the_server_refuses_in_the_words_of_the_command_line(operator: OperatorDriver, more: Json, words: str) -> None:
    spec = {"steps": [STEP], **more}
    assert words in _model_error(spec)
    assert words in _server_error(operator, spec)


def test_only_a_probe_of_an_objective_needs_no_name_and_type(operator: OperatorDriver) -> None:
    assert not _server_error(operator, {"steps": [STEP], "steadyState": [{"objective": "disks"}]})
    assert "name and type" in _server_error(operator, {"steps": [STEP], "steadyState": [{"name": "disks"}]})


def test_steps_are_required(operator: OperatorDriver) -> None:
    assert "steps" in _model_error({})
    assert "steps" in _server_error(operator, {})


def test_the_name_is_one_that_a_cluster_takes(operator: OperatorDriver) -> None:
    spec = {"steps": [STEP]}
    assert _server_error(operator, spec, "a" * 63) == _model_error(spec, "a" * 63) == ""
    for name in ("a.b", "a" * 64):
        assert "lower-case letters" in _model_error(spec, name)
        assert "lower-case letters" in _server_error(operator, spec, name)
        assert "<nil>" not in _server_error(operator, spec, name)
