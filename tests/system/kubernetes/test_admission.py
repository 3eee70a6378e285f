"""Tests of the admission webhook: it validates resources at once, and blocks nothing while the operator is down."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.processes.cluster_driver import ApiError, run_raftchaos, wait_until
from tests.support.real_kubernetes.api_server import CUSTOM_API_PATH, RESOURCES
from tests.support.real_kubernetes.operator_driver import NO_TARGETS_SPEC, OperatorDriver, experiment_resource

pytestmark = pytest.mark.servers

Json = dict[str, Any]

PROBLEM = re.compile(r"spec\.\S+: found .*?(?=; correct the file|$)", re.MULTILINE)
"""Matches one problem. A single one is the whole message without the CLI's hint, and several have a line each."""
DRY = "?dryRun=All"


def step(**parameters: Any) -> Json:
    return {"name": "slow", "scenario": "latency", "parameters": parameters}


@pytest.fixture(scope="module", autouse=True)
def bounded(operator: OperatorDriver) -> Iterator[None]:
    """Restart the operator with a limit of two nodes."""
    operator.stop()
    operator.start("--max-nodes", "2", "--protect-namespace", "vault")
    yield
    operator.stop()
    operator.start()


def refusal(operator: OperatorDriver, spec: Json, namespace: str = "default") -> str:
    """Return the message with which the webhook refuses a spec."""
    metadata = {"name": "tried", "namespace": namespace}
    with pytest.raises(ApiError) as error:
        operator.api.create(experiment_resource(metadata, spec), DRY)
    assert "check.raftchaos.io" in error.value.body["message"], error.value
    return str(error.value.body["message"])


@pytest.mark.parametrize(
    "steps",
    [
        [step(latencyMs=-1)],
        [{"name": "a", "scenario": "latncy"}, {"name": "b", "scenario": "latency", "durationSeconds": -3}],
        [step(latencyMs=5), step(latencyMs=5)],
    ],
)
def test_the_webhook_reports_the_same_problems_as_the_command_line(
    operator: OperatorDriver, steps: list[Json], tmp_path: Path
) -> None:
    file = tmp_path / "tried"
    file.write_text(json.dumps(experiment_resource({"name": "tried"}, {"steps": steps})))
    cli_errors = run_raftchaos("validate", str(file)).stderr
    problems = PROBLEM.findall(cli_errors)
    assert problems
    output = refusal(operator, {"steps": steps})
    assert PROBLEM.findall(output) == problems


def test_protected_namespaces_and_the_radius(operator: OperatorDriver) -> None:
    good = {"steps": [step()]}
    assert "kube-system, which is protected" in refusal(operator, good, "kube-system")
    pods = {"targetPods": {"selector": {"app": "a"}, "namespace": "vault"}}
    assert "spec.steps[0].targetPods.namespace: found vault" in refusal(operator, {"steps": [{**step(), **pods}]})
    assert "found 3, expected at most 2" in refusal(operator, {**good, "safety": {"maxNodes": 3}})
    created = operator.api.create(experiment_resource({"name": "tried"}, good), DRY)
    assert created["spec"]["safety"]["maxNodes"] == 2
    created = operator.api.create(experiment_resource({"name": "tried"}, {**good, "safety": {"maxNodes": 1}}), DRY)
    assert created["spec"]["safety"]["maxNodes"] == 1


def test_risky_choices_are_warned_of(operator: OperatorDriver) -> None:
    load = {"name": "shop", "url": "http://127.0.0.1:1/", "requestsPerSecond": 1, "headers": {"Authorization": "x"}}
    steps = [{"name": "end it", "scenario": "process_kill", "parameters": {"name": "nobody"}}]
    output = operator.kubectl(
        "create",
        "--dry-run=server",
        "-f",
        "-",
        given=experiment_resource({"name": "risky"}, {"targetNodes": {"count": 1}, "steps": steps, "load": [load]}),
    )
    warnings = [line for line in output.splitlines() if line.startswith("Warning: ")]
    assert len(warnings) == 3, output
    for fragment in (
        "without spec.steadyState",
        "the effects of the step 'end it' cannot be reverted",
        "the secret in the headers of 'shop'",
    ):
        assert any(fragment in line for line in warnings), output


def test_rights_in_one_namespace_do_not_reach_another(operator: OperatorDriver) -> None:
    group = "rbac.authorization.k8s.io"
    rule = {"apiGroups": ["raftchaos.io"], "resources": ["chaosorchestrations"], "verbs": ["create"]}
    common = {"apiVersion": f"{group}/v1", "metadata": {"name": "bob", "namespace": "default"}}
    binding = {
        "subjects": [{"kind": "User", "name": "bob", "apiGroup": group}],
        "roleRef": {"kind": "Role", "name": "bob", "apiGroup": group},
    }
    items = [{**common, "kind": "Role", "rules": [rule]}, {**common, "kind": "RoleBinding", **binding}]
    operator.kubectl("apply", "-f", "-", given={"apiVersion": "v1", "kind": "List", "items": items})

    def apply(**spec: Any) -> str:
        resource = experiment_resource({"name": "tried", "namespace": "default"}, {"steps": [step()], **spec})
        return operator.kubectl("--as", "bob", "create", "--dry-run=server", "-f", "-", given=resource)

    assert "created" in apply(targetPods={"selector": {"app": "a"}})
    with pytest.raises(AssertionError, match="bob may not create ChaosOrchestrations in the namespace shop"):
        apply(targetPods={"selector": {"app": "a"}, "namespace": "shop"})
    with pytest.raises(AssertionError, match="bob may not create ChaosOrchestrations in all namespaces"):
        apply(targetNodes={"percent": 100})
    assert "Warning: without targetServices or targetPods" in apply()


def test_a_destructive_fault_without_a_target_is_denied(operator: OperatorDriver) -> None:
    message = refusal(operator, {"steps": [{"name": "test", "scenario": "process_kill"}]})
    assert "found process_kill without a target, expected targetServices or targetPods" in message


def test_a_scenario_is_checked_too(operator: OperatorDriver) -> None:
    scenario = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosScenario", "metadata": {"name": "bad"}}
    with pytest.raises(ApiError, match="latencyMs"):
        operator.api.create({**scenario, "spec": {"faults": [{"type": "latency", "parameters": {"latencyMs": -1}}]}})


def test_without_an_operator_everything_can_be_applied_changed_and_deleted(operator: OperatorDriver) -> None:
    operator.stop()
    try:
        operator.apply("unseen", steps=[step(latencyMs=-1)])
        operator.apply("wide", safety={"maxNodes": 3})
        operator.api.merge(f"{RESOURCES}/unseen", {"spec": {"steps": [step(latencyMs=-2)]}})
        operator.apply("dropped", **NO_TARGETS_SPEC)
        operator.delete("dropped")
        assert operator.gone("dropped")
    finally:
        operator.start("--max-nodes", "2")
    assert "found -2" in operator.wait("unseen", "Refused")["message"]
    assert "found 3, expected at most 2" in operator.wait("wide", "Refused")["message"]
    # The spec is still invalid, but a change of the metadata is not validated.
    operator.api.merge(f"{RESOURCES}/unseen", {"metadata": {"labels": {"a": "b"}}})
    for name in ("unseen", "wide"):
        operator.delete(name)
        wait_until(lambda name=name: operator.gone(name), 10, "it is gone")
    assert operator.api.get(f"{CUSTOM_API_PATH}/chaosorchestrations") is not None
