"""What is applied is checked at once, and nobody waits for an operator that is gone."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.processes.cluster_driver import ApiError, run_raftchaos, wait_until
from tests.support.real_kubernetes.api_server import CUSTOM_API_PATH, RESOURCES
from tests.support.real_kubernetes.operator_driver import NO_TARGETS_SPEC, OperatorDriver, experiment_resource

Json = dict[str, Any]

PROBLEM = re.compile(r"spec\.\S+: found .*?(?=; correct the file|$)", re.MULTILINE)
"""One is the whole message, without the hint of the command line; several have a line each."""
DRY = "?dryRun=All"


def step(**parameters: Any) -> Json:
    return {"name": "slow", "scenario": "latency", "parameters": parameters}


@pytest.fixture(scope="module", autouse=True)
def bounded(world: OperatorDriver) -> Iterator[None]:
    """An operator that allows two nodes."""
    world.stop()
    world.start("--max-nodes", "2", "--protect", "vault")
    yield
    world.stop()
    world.start()


def refusal(world: OperatorDriver, spec: Json, namespace: str = "default") -> str:
    """Why a spec is refused."""
    metadata = {"name": "tried", "namespace": namespace}
    with pytest.raises(ApiError) as found:
        world.api.create(experiment_resource(metadata, spec), DRY)
    assert "check.raftchaos.io" in found.value.body["message"], found.value
    return str(found.value.body["message"])


@pytest.mark.parametrize(
    "steps",
    [
        [step(latencyMs=-1)],
        [{"name": "a", "scenario": "latncy"}, {"name": "b", "scenario": "latency", "durationSeconds": -3}],
        [step(latencyMs=5), step(latencyMs=5)],
    ],
)
def test_it_is_refused_with_all_that_the_command_line_says(
    world: OperatorDriver, steps: list[Json], tmp_path: Path
) -> None:
    file = tmp_path / "tried"
    file.write_text(json.dumps(experiment_resource({"name": "tried"}, {"steps": steps})))
    said = run_raftchaos("validate", str(file)).stderr
    problems = PROBLEM.findall(said)
    assert problems
    told = refusal(world, {"steps": steps})
    assert PROBLEM.findall(told) == problems


def test_protected_namespaces_and_the_radius(world: OperatorDriver) -> None:
    good = {"steps": [step()]}
    assert "kube-system, which is protected" in refusal(world, good, "kube-system")
    pods = {"targetPods": {"selector": {"app": "a"}, "namespace": "vault"}}
    assert "spec.steps[0].targetPods.namespace: found vault" in refusal(world, {"steps": [{**step(), **pods}]})
    assert "found 3, expected at most 2" in refusal(world, {**good, "safety": {"maxNodes": 3}})
    made = world.api.create(experiment_resource({"name": "tried"}, good), DRY)
    assert made["spec"]["safety"]["maxNodes"] == 2
    made = world.api.create(experiment_resource({"name": "tried"}, {**good, "safety": {"maxNodes": 1}}), DRY)
    assert made["spec"]["safety"]["maxNodes"] == 1


def test_risky_choices_are_warned_of(world: OperatorDriver) -> None:
    load = {"name": "shop", "url": "http://127.0.0.1:1/", "requestsPerSecond": 1, "headers": {"Authorization": "x"}}
    steps = [{"name": "end it", "scenario": "process_kill", "parameters": {"name": "nobody"}}]
    told = world.kubectl(
        "create",
        "--dry-run=server",
        "-f",
        "-",
        given=experiment_resource({"name": "risky"}, {"steps": steps, "load": [load]}),
    )
    warnings = [line for line in told.splitlines() if line.startswith("Warning: ")]
    assert len(warnings) == 3, told
    for words in (
        "without spec.steadyState",
        "the effects of the step 'end it' cannot be reverted",
        "the secret in the headers of 'shop'",
    ):
        assert any(words in line for line in warnings), told


def test_whoever_may_experiment_in_one_namespace_does_not_reach_the_next(world: OperatorDriver) -> None:
    group = "rbac.authorization.k8s.io"
    rule = {"apiGroups": ["raftchaos.io"], "resources": ["chaosorchestrations"], "verbs": ["create"]}
    one = {"apiVersion": f"{group}/v1", "metadata": {"name": "bob", "namespace": "default"}}
    binding = {
        "subjects": [{"kind": "User", "name": "bob", "apiGroup": group}],
        "roleRef": {"kind": "Role", "name": "bob", "apiGroup": group},
    }
    items = [{**one, "kind": "Role", "rules": [rule]}, {**one, "kind": "RoleBinding", **binding}]
    world.kubectl("apply", "--validate=false", "-f", "-", given={"apiVersion": "v1", "kind": "List", "items": items})

    def apply(**spec: Any) -> str:
        given = experiment_resource({"name": "tried", "namespace": "default"}, {"steps": [step()], **spec})
        return world.kubectl("--as", "bob", "create", "--validate=false", "--dry-run=server", "-f", "-", given=given)

    assert "created" in apply(targetPods={"selector": {"app": "a"}})
    with pytest.raises(AssertionError, match="bob may not create ChaosOrchestrations in the namespace shop"):
        apply(targetPods={"selector": {"app": "a"}, "namespace": "shop"})
    with pytest.raises(AssertionError, match="bob may not create ChaosOrchestrations in all namespaces"):
        apply()


def test_a_scenario_is_checked_too(world: OperatorDriver) -> None:
    scenario = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosScenario", "metadata": {"name": "bad"}}
    with pytest.raises(ApiError, match="latencyMs"):
        world.api.create({**scenario, "spec": {"faults": [{"type": "latency", "parameters": {"latencyMs": -1}}]}})


def test_without_an_operator_everything_can_be_applied_changed_and_deleted(world: OperatorDriver) -> None:
    world.stop()
    try:
        world.apply("unseen", steps=[step(latencyMs=-1)])
        world.apply("wide", safety={"maxNodes": 3})
        world.api.merge(f"{RESOURCES}/unseen", {"spec": {"steps": [step(latencyMs=-2)]}})
        world.apply("dropped", **NO_TARGETS_SPEC)
        world.delete("dropped")
        assert world.gone("dropped")
    finally:
        world.start("--max-nodes", "2")
    assert "found -2" in world.wait("unseen", "Refused")["message"]
    assert "found 3, expected at most 2" in world.wait("wide", "Refused")["message"]
    # its words are wrong still, and nobody asks about them
    world.api.merge(f"{RESOURCES}/unseen", {"metadata": {"labels": {"a": "b"}}})
    for name in ("unseen", "wide"):
        world.delete(name)
        wait_until(lambda name=name: world.gone(name), 10, "it is gone")
    assert world.api.get(f"{CUSTOM_API_PATH}/chaosorchestrations") is not None
