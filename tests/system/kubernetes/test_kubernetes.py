"""Tests of the operator with a real API server and a real peer: a resource runs once, whatever fails meanwhile."""

import re
import time
from datetime import UTC, datetime
from typing import Any

import pytest

from raftchaos.operator.reconcile import FINALIZER, PAUSED_ANNOTATION, TASK_ANNOTATION
from tests.support.processes.cluster_driver import ApiError, wait_until
from tests.support.real_kubernetes.api_server import CUSTOM_API_PATH, RESOURCES, granted_permissions, render_manifests
from tests.support.real_kubernetes.operator_driver import NO_TARGETS_SPEC, OperatorDriver, experiment_resource

pytestmark = [pytest.mark.release, pytest.mark.servers]

Json = dict[str, Any]

RBAC = "/apis/rbac.authorization.k8s.io/v1"
ROLE = f"{RBAC}/clusterroles/raftchaos-operator"
ROLES = (ROLE, f"{RBAC}/namespaces/raftchaos/roles/raftchaos-operator")

STEP = {"name": "a", "scenario": "latency"}


def wait_for_events(operator: OperatorDriver, name: str, *reasons: str) -> None:
    """Wait until a resource has events with these reasons. The operator creates each after it has changed the phase."""

    def recorded_reasons() -> set[str]:
        events = operator.api.get("/api/v1/namespaces/default/events")["items"]
        return {event["reason"] for event in events if event["involvedObject"]["name"] == name}

    wait_until(lambda: set(reasons) <= recorded_reasons(), 30, f"{name} has the events {reasons}")


def test_an_experiment_runs_once_though_its_operator_is_killed(operator: OperatorDriver) -> None:
    operator.apply("course", seconds=6)
    running = operator.wait("course", "Running")
    resource = operator.read("course")
    assert resource["metadata"]["finalizers"] == [FINALIZER]
    # Nothing slow comes before the kill: at the end of the task, it could separate the last phase from its event.
    wait_for_events(operator, "course", "Submitting", "Running")
    operator.kill()
    operator.start()
    with pytest.raises(ApiError, match="it was started, so it cannot be changed"):
        operator.api.merge(f"{RESOURCES}/course", {"spec": {"steps": [{**STEP, "parameters": {"latencyMs": 41}}]}})
    changed = [{**resource["spec"]["steps"][0], "parameters": {"latencyMs": 41}}]
    with pytest.raises(ApiError) as refusal:
        operator.api.merge(f"{RESOURCES}/course", {"spec": {"steps": changed}})
    assert "is invalid: spec: Forbidden: it was started, so it cannot be changed" in refusal.value.body["message"]

    ended = operator.wait("course", "Completed")

    assert (ended["verdict"], ended["progress"], ended["currentStep"]) == ("observed", 100, 1)
    assert ended["taskId"] == running["taskId"]
    assert {condition["type"]: condition["status"] for condition in ended["conditions"]} == {
        **{"Valid": "True", "Progressing": "False", "Reverted": "True", "Complete": "True"},
    }
    (task,) = operator.tasks("course")
    assert len(operator.peer.get(f"/api/v1/tasks/{task['id']}")["steps"][0]["runs"]) == 1
    wait_for_events(operator, "course", "Submitting", "Running", "Completed")


def test_it_is_paused_and_resumed_and_deleted_only_when_its_faults_are_off(operator: OperatorDriver) -> None:
    operator.apply("deleted", seconds=600)
    task = operator.wait("deleted", "Running")["taskId"]
    wait_until(operator.peer.injected_faults, 10, "the fault is on")
    operator.api.merge(f"{RESOURCES}/deleted", {"metadata": {"annotations": {PAUSED_ANNOTATION: "true"}}})
    operator.wait("deleted", "Paused")
    wait_until(lambda: not operator.peer.get("/api/v1/faults/active")["faults"], 10, "the fault is off")
    operator.api.merge(f"{RESOURCES}/deleted", {"metadata": {"annotations": {PAUSED_ANNOTATION: "false"}}})
    wait_until(operator.peer.injected_faults, 30, "the fault is on again")
    operator.api.merge(f"{RESOURCES}/deleted", {"metadata": {"finalizers": None, "annotations": None}})
    wait_until(lambda: operator.read("deleted")["metadata"].get("finalizers"), 10, "the finalizer is there again")
    operator.delete("deleted")
    wait_until(lambda: operator.gone("deleted"), 30, "the resource is gone")
    assert operator.peer.get("/api/v1/faults/active")["faults"] == []
    assert operator.peer.get(f"/api/v1/tasks/{task}")["status"] == "cancelled"


def test_what_a_backup_restores_does_not_run_again_and_a_renamed_copy_does(operator: OperatorDriver) -> None:
    operator.apply("kept")
    operator.wait("kept", "Completed")
    annotations = operator.read("kept")["metadata"]["annotations"]
    assert TASK_ANNOTATION in annotations
    operator.delete("kept")
    wait_until(lambda: operator.gone("kept"), 30, "the resource is gone")
    operator.apply("kept", annotations=annotations)
    operator.apply("renamed", annotations=annotations)
    assert "from a backup" in operator.wait("kept", "NotStarted")["message"]
    operator.wait("renamed", "Completed")
    assert (len(operator.tasks("kept")), len(operator.tasks("renamed"))) == (1, 1)
    operator.delete("kept")
    wait_until(lambda: operator.gone("kept"), 30, "one that never ran can be deleted")


def test_without_the_right_to_write_its_status_nothing_begins_and_nothing_is_forgotten(
    operator: OperatorDriver,
) -> None:
    rules = operator.api.get(ROLE)["rules"]
    operator.apply("before", seconds=4)
    operator.wait("before", "Running")
    operator.api.merge(
        ROLE, {"rules": [rule for rule in rules if "chaosorchestrations/status" not in rule["resources"]]}
    )
    try:
        operator.apply("muted")
        operator.apply("unwanted")
        for name in ("muted", "unwanted"):
            wait_until(lambda name=name: operator.read(name)["metadata"].get("finalizers"), 30, "it was seen")
        operator.delete("unwanted")
        wait_until(lambda: operator.gone("unwanted"), 30, "it can be deleted")
        wait_until(lambda: operator.tasks("before")[0]["status"] == "completed", 30, "the task has ended")
        assert operator.tasks("muted") == []
    finally:
        operator.api.merge(ROLE, {"rules": rules})
    operator.wait("before", "Completed")
    operator.wait("muted", "Completed")


def test_an_outage_of_the_api_server_ends_no_experiment(operator: OperatorDriver) -> None:
    operator.apply("through", seconds=600)
    task = operator.wait("through", "Running")["taskId"]
    operator.api.restart()
    operator.apply("after", **NO_TARGETS_SPEC)
    start = time.monotonic()
    operator.wait("after", "Completed", 60)
    assert time.monotonic() - start < 30
    assert operator.peer.get(f"/api/v1/tasks/{task}")["status"] == "running"
    operator.delete("through")
    wait_until(lambda: operator.gone("through"), 30, "the resource is gone")


def test_a_resource_deleted_during_submission_never_starts(operator: OperatorDriver) -> None:
    operator.kill()
    resource = operator.apply("undone")
    task = f"undone-{resource['metadata']['uid']}"
    operator.api.merge(f"{RESOURCES}/undone", {"metadata": {"finalizers": [FINALIZER]}})
    operator.api.merge(f"{RESOURCES}/undone/status", {"status": {"phase": "Submitting", "taskId": task}})
    operator.delete("undone")
    operator.start()
    wait_until(lambda: operator.gone("undone"), 30, "the resource is gone")
    late = experiment_resource({"name": "undone"}, resource["spec"])
    # This is the request that was still in flight.
    with pytest.raises(ApiError, match="already belongs to another"):
        operator.peer.post("/api/v1/tasks", {"document": late, "id": task})


def test_a_refusal_carries_the_message_of_the_cluster(operator: OperatorDriver) -> None:
    operator.apply("wrong", targetNodes={"names": ["node-7"]})
    assert "node-7" in operator.wait("wrong", "Refused")["message"]
    assert "condition met" in operator.kubectl(
        "wait", "chaos/wrong", "--for=condition=Complete", "--timeout=20s", given={}
    )
    operator.delete("wrong")
    wait_until(lambda: operator.gone("wrong"), 30, "the resource is gone")


def test_a_scenario_of_the_namespace_is_found(operator: OperatorDriver) -> None:
    faults = [{"type": "latency", "parameters": {"proxy": "web", "latencyMs": 30}}]
    scenario = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosScenario", "metadata": {"name": "slow-shop"}}
    operator.api.create({**scenario, "spec": {"faults": faults}})
    operator.apply("named", steps=[{"name": "slow", "scenario": "slow-shop", "durationSeconds": 1}])
    operator.wait("named", "Completed")


def test_a_resource_with_a_schedule_is_one_of_the_cluster(operator: OperatorDriver) -> None:
    at = datetime.fromtimestamp(time.time() + 5, UTC).isoformat(timespec="seconds")
    operator.apply("timed", schedule={"at": at}, seconds=60)
    assert operator.wait("timed", "Scheduled")["message"].startswith("next at ")
    (schedule,) = operator.peer.get("/api/v1/schedules")["schedules"]
    wait_until(lambda: operator.tasks(schedule["name"]), 30, "its task runs")
    operator.api.merge(f"{RESOURCES}/timed", {"spec": {"schedule": "0 2 * * *"}})
    wait_until(lambda: "T02:00:00Z" in operator.read("timed")["status"]["message"], 30, "it follows the change")
    operator.delete("timed")
    wait_until(lambda: operator.gone("timed"), 30, "it is gone")
    (task,) = operator.tasks(schedule["name"])
    assert task["status"] == "cancelled"
    assert not operator.peer.get("/api/v1/schedules")["schedules"]


def test_many_at_once_are_one_task_each(operator: OperatorDriver) -> None:
    names = [f"many-{number}" for number in range(200)]
    for name in names:
        operator.apply(name, **NO_TARGETS_SPEC)
    for name in names:
        operator.wait(name, "Completed", 60)
    assert all(len(operator.tasks(name)) == 1 for name in names)


def test_without_a_cluster_a_resource_waits_and_can_be_deleted(operator: OperatorDriver) -> None:
    operator.peer.kill()
    operator.apply("unwanted")
    operator.apply("patient")
    operator.wait("unwanted", "Waiting")
    operator.delete("unwanted")
    wait_until(lambda: operator.gone("unwanted"), 10, "it is gone")
    operator.peer.start()
    operator.wait("patient", "Completed", 60)
    assert operator.api.get(f"{CUSTOM_API_PATH}/chaosorchestrations")["items"]


def test_the_role_grants_what_the_operator_has_used_and_nothing_more(operator: OperatorDriver) -> None:
    # The audit log covers the tests above, so this one passes only if they have run.
    operator.apply("granted")
    operator.wait("granted", "Completed")
    operator.apply_suite("granted")
    operator.wait_for_suite("granted", lambda status: status.get("phase") == "Saved")
    assert operator.api.used_by_operator() == granted_permissions(map(operator.api.get, ROLES))


def test_each_overlay_is_accepted_whole(operator: OperatorDriver) -> None:
    for overlay in ("minimal", "production"):
        documents = {"apiVersion": "v1", "kind": "List", "items": render_manifests(overlay)}
        for item in documents["items"]:
            # The existing webhook points at the tests' operator.
            if item["kind"] == "MutatingWebhookConfiguration":
                item["metadata"]["name"] += "-as-shipped"
        output = operator.kubectl("apply", "--dry-run=server", "-f", "-", given=documents)
        assert len(re.findall(r"\(server dry run\)", output)) == len(documents["items"])
