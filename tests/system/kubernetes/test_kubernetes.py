"""The operator with a real API server and a real peer: what is applied runs once, whatever fails meanwhile."""

from __future__ import annotations

import re
import time
from datetime import UTC, datetime
from typing import Any

import pytest

from raftchaos.operator.reconcile import FINALIZER, PAUSED_ANNOTATION, TASK_ANNOTATION
from tests.support.processes.cluster_driver import ApiError, wait_until
from tests.support.real_kubernetes.api_server import CUSTOM_API_PATH, RESOURCES, granted_permissions, render_manifests
from tests.support.real_kubernetes.operator_driver import NO_TARGETS_SPEC, OperatorDriver, experiment_resource

Json = dict[str, Any]

RBAC = "/apis/rbac.authorization.k8s.io/v1"
ROLE = f"{RBAC}/clusterroles/raftchaos-operator"
ROLES = (ROLE, f"{RBAC}/namespaces/raftchaos/roles/raftchaos-operator")

STEP = {"name": "a", "scenario": "latency"}


def test_an_experiment_runs_once_though_its_operator_is_killed(world: OperatorDriver) -> None:
    world.apply("course", seconds=6)
    running = world.wait("course", "Running")
    resource = world.read("course")
    assert resource["metadata"]["finalizers"] == [FINALIZER]
    with pytest.raises(ApiError, match="it was started, so it cannot be changed"):
        world.api.merge(f"{RESOURCES}/course", {"spec": {"steps": [{**STEP, "parameters": {"latencyMs": 41}}]}})
    changed = [{**resource["spec"]["steps"][0], "parameters": {"latencyMs": 41}}]
    with pytest.raises(ApiError, match="it was started, so it cannot be changed"):
        world.api.merge(f"{RESOURCES}/course", {"spec": {"steps": changed}})
    world.kill()
    world.start()

    ended = world.wait("course", "Completed")

    assert (ended["verdict"], ended["progress"], ended["currentStep"]) == ("observed", 100, 1)
    assert ended["taskId"] == running["taskId"]
    assert {one["type"]: one["status"] for one in ended["conditions"]} == {
        **{"Valid": "True", "Progressing": "False", "Reverted": "True", "Complete": "True"},
    }
    (task,) = world.tasks("course")
    assert len(world.peer.get(f"/api/v1/tasks/{task['id']}")["steps"][0]["runs"]) == 1
    events = world.api.get("/api/v1/namespaces/default/events")["items"]
    told = {event["reason"] for event in events if event["involvedObject"]["name"] == "course"}
    assert {"Submitting", "Running", "Completed"} <= told


def test_it_is_paused_and_resumed_and_deleted_only_when_its_faults_are_off(world: OperatorDriver) -> None:
    world.apply("deleted", seconds=600)
    task = world.wait("deleted", "Running")["taskId"]
    wait_until(lambda: world.peer.get("/api/v1/faults/active")["faults"], 10, "the fault is on")
    world.api.merge(f"{RESOURCES}/deleted", {"metadata": {"annotations": {PAUSED_ANNOTATION: "true"}}})
    world.wait("deleted", "Paused")
    wait_until(lambda: not world.peer.get("/api/v1/faults/active")["faults"], 10, "the fault is off")
    world.api.merge(f"{RESOURCES}/deleted", {"metadata": {"annotations": {PAUSED_ANNOTATION: "false"}}})
    wait_until(lambda: world.peer.get("/api/v1/faults/active")["faults"], 30, "the fault is on again")
    world.api.merge(f"{RESOURCES}/deleted", {"metadata": {"finalizers": None, "annotations": None}})
    wait_until(lambda: world.read("deleted")["metadata"].get("finalizers"), 10, "the finalizer is there again")
    world.delete("deleted")
    wait_until(lambda: world.gone("deleted"), 30, "the resource is gone")
    assert world.peer.get("/api/v1/faults/active")["faults"] == []
    assert world.peer.get(f"/api/v1/tasks/{task}")["status"] == "cancelled"


def test_what_a_backup_restores_does_not_run_again_and_a_renamed_copy_does(world: OperatorDriver) -> None:
    world.apply("kept")
    world.wait("kept", "Completed")
    trace = world.read("kept")["metadata"]["annotations"]
    assert TASK_ANNOTATION in trace
    world.delete("kept")
    wait_until(lambda: world.gone("kept"), 30, "the resource is gone")
    world.apply("kept", annotations=trace)
    world.apply("renamed", annotations=trace)
    assert "from a backup" in world.wait("kept", "NotStarted")["message"]
    world.wait("renamed", "Completed")
    assert (len(world.tasks("kept")), len(world.tasks("renamed"))) == (1, 1)
    world.delete("kept")
    wait_until(lambda: world.gone("kept"), 30, "one that never ran can be deleted")


def test_without_the_right_to_write_its_status_nothing_begins_and_nothing_is_forgotten(world: OperatorDriver) -> None:
    rules = world.api.get(ROLE)["rules"]
    world.apply("before", seconds=4)
    world.wait("before", "Running")
    world.api.merge(ROLE, {"rules": [rule for rule in rules if "chaosorchestrations/status" not in rule["resources"]]})
    try:
        world.apply("muted")
        world.apply("unwanted")
        for name in ("muted", "unwanted"):
            wait_until(lambda name=name: world.read(name)["metadata"].get("finalizers"), 30, "it was seen")
        world.delete("unwanted")
        wait_until(lambda: world.gone("unwanted"), 30, "it can be deleted")
        wait_until(lambda: world.tasks("before")[0]["status"] == "completed", 30, "the task has ended")
        assert world.tasks("muted") == []
    finally:
        world.api.merge(ROLE, {"rules": rules})
    world.wait("before", "Completed")
    world.wait("muted", "Completed")


def test_an_outage_of_the_api_server_ends_no_experiment(world: OperatorDriver) -> None:
    world.apply("through", seconds=600)
    task = world.wait("through", "Running")["taskId"]
    world.api.kill_core()
    world.api.start_core()
    world.apply("after", **NO_TARGETS_SPEC)
    began = time.monotonic()
    world.wait("after", "Completed", 60)
    assert time.monotonic() - began < 30
    assert world.peer.get(f"/api/v1/tasks/{task}")["status"] == "running"
    world.delete("through")
    wait_until(lambda: world.gone("through"), 30, "the resource is gone")


def test_one_that_was_deleted_while_it_was_handed_over_begins_never(world: OperatorDriver) -> None:
    world.kill()
    made = world.apply("undone")
    task = f"undone-{made['metadata']['uid']}"
    world.api.merge(f"{RESOURCES}/undone", {"metadata": {"finalizers": [FINALIZER]}})
    world.api.merge(f"{RESOURCES}/undone/status", {"status": {"phase": "Submitting", "taskId": task}})
    world.delete("undone")
    world.start()
    wait_until(lambda: world.gone("undone"), 30, "the resource is gone")
    late = experiment_resource({"name": "undone"}, made["spec"])
    with pytest.raises(ApiError, match="already belongs to another"):  # the request that was on its way
        world.peer.post("/api/v1/tasks", {"document": late, "id": task})


def test_a_refusal_is_told_in_the_words_of_the_cluster(world: OperatorDriver) -> None:
    world.apply("wrong", targetNodes={"names": ["node-7"]})
    assert "node-7" in world.wait("wrong", "Refused")["message"]
    assert "condition met" in world.kubectl(
        "wait", "chaos/wrong", "--for=condition=Complete", "--timeout=20s", given={}
    )
    world.delete("wrong")
    wait_until(lambda: world.gone("wrong"), 30, "the resource is gone")


def test_a_scenario_of_the_namespace_is_found(world: OperatorDriver) -> None:
    faults = [{"type": "latency", "parameters": {"latencyMs": 30}}]
    scenario = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosScenario", "metadata": {"name": "slow-shop"}}
    world.api.create({**scenario, "spec": {"faults": faults}})
    world.apply("named", steps=[{"name": "slow", "scenario": "slow-shop", "durationSeconds": 1}])
    world.wait("named", "Completed")


def test_a_resource_with_a_schedule_is_one_of_the_cluster(world: OperatorDriver) -> None:
    at = datetime.fromtimestamp(time.time() + 5, UTC).isoformat(timespec="seconds")
    world.apply("timed", schedule={"at": at}, seconds=60)
    assert world.wait("timed", "Scheduled")["message"].startswith("next at ")
    (schedule,) = world.peer.get("/api/v1/schedules")["schedules"]
    wait_until(lambda: world.tasks(schedule["name"]), 30, "its task runs")
    world.api.merge(f"{RESOURCES}/timed", {"spec": {"schedule": "0 2 * * *"}})
    wait_until(lambda: "T02:00:00Z" in world.read("timed")["status"]["message"], 30, "it follows the change")
    world.delete("timed")
    wait_until(lambda: world.gone("timed"), 30, "it is gone")
    (task,) = world.tasks(schedule["name"])
    assert task["status"] == "cancelled"
    assert not world.peer.get("/api/v1/schedules")["schedules"]


def test_many_at_once_are_one_task_each(world: OperatorDriver) -> None:
    names = [f"many-{number}" for number in range(200)]
    for name in names:
        world.apply(name, **NO_TARGETS_SPEC)
    for name in names:
        world.wait(name, "Completed", 60)
    assert all(len(world.tasks(name)) == 1 for name in names)


def test_without_a_cluster_a_resource_waits_and_can_be_deleted(world: OperatorDriver) -> None:
    world.peer.kill()
    world.apply("unwanted")
    world.apply("patient")
    world.wait("unwanted", "Waiting")
    world.delete("unwanted")
    wait_until(lambda: world.gone("unwanted"), 10, "it is gone")
    world.peer.start()
    world.wait("patient", "Completed", 60)
    assert world.api.get(f"{CUSTOM_API_PATH}/chaosorchestrations")["items"]


def test_the_role_grants_what_the_operator_has_used_and_nothing_more(world: OperatorDriver) -> None:
    world.apply("granted")
    world.wait("granted", "Completed")
    assert world.api.used_by_operator() == granted_permissions(map(world.api.get, ROLES))


def test_each_overlay_is_accepted_whole(world: OperatorDriver) -> None:
    for overlay in ("minimal", "production"):
        documents = {"apiVersion": "v1", "kind": "List", "items": render_manifests(overlay)}
        for item in documents["items"]:
            if item["kind"] == "MutatingWebhookConfiguration":  # the one that is there asks the operator of the tests
                item["metadata"]["name"] += "-as-shipped"
        told = world.kubectl("apply", "--validate=false", "--dry-run=server", "-f", "-", given=documents)
        assert len(re.findall(r"\(server dry run\)", told)) == len(documents["items"])
