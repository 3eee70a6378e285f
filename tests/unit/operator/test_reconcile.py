"""Tests that the operator's next action follows from the resource alone."""

from typing import Any

import pytest

from raftchaos.common import limits
from raftchaos.operator.reconcile import (
    FINALIZER,
    START_DEADLINE_SECONDS,
    TASK_ANNOTATION,
    ExperimentResource,
    ReconcileAction,
    next_action,
)
from raftchaos.operator.status import ResourcePhase

CREATED = 1_800_000_000.0
UID = "0d3b0f3a-6b0e-4f5e-9f5e-3a8d3f1c2b4a"
TASK = f"slow-web-{UID}"
OTHER_TASK = f"slow-web-{UID[::-1]}"


def resource(status: dict[str, Any] | None = None, **metadata: Any) -> ExperimentResource:
    full_metadata = {"name": "slow-web", "uid": UID, "creationTimestamp": "2027-01-15T08:00:00Z", **metadata}
    return ExperimentResource({"metadata": full_metadata, "spec": {}, "status": status or {}})


def status_in(phase: ResourcePhase) -> dict[str, Any]:
    return {"phase": phase, "taskId": TASK}


CLAIMED = {"finalizers": [FINALIZER], "annotations": {TASK_ANNOTATION: TASK}}
DELETED = {**CLAIMED, "deletionTimestamp": "2027-01-15T09:00:00Z"}


@pytest.mark.parametrize(
    ("experiment", "age", "expected"),
    [
        (resource(), 1, ReconcileAction.CLAIM),
        # The operator was killed, or was denied access, before it could write the status.
        (resource(**CLAIMED), 1, ReconcileAction.CLAIM),
        (resource({"phase": ResourcePhase.WAITING}), 1, ReconcileAction.CLAIM),
        (resource(status_in(ResourcePhase.SUBMITTING)), 1, ReconcileAction.SUBMIT),
        (resource(status_in(ResourcePhase.SUBMITTING)), START_DEADLINE_SECONDS, ReconcileAction.GIVE_UP),
        (resource(status_in(ResourcePhase.RUNNING)), START_DEADLINE_SECONDS, ReconcileAction.MIRROR),
        (resource(status_in(ResourcePhase.COMPLETED)), 1, ReconcileAction.NOTHING),
        # created years before this operator first starts
        (resource(), START_DEADLINE_SECONDS, ReconcileAction.REJECT_OLD),
        (resource({"phase": ResourcePhase.WAITING}), START_DEADLINE_SECONDS, ReconcileAction.REJECT_OLD),
        (resource({"phase": ResourcePhase.NOT_STARTED}), START_DEADLINE_SECONDS, ReconcileAction.NOTHING),
        # restored from a backup, without its status and with it
        (resource(annotations={TASK_ANNOTATION: OTHER_TASK}), 1, ReconcileAction.REJECT_COPY),
        (resource({"phase": ResourcePhase.RUNNING, "taskId": OTHER_TASK}), 1, ReconcileAction.REJECT_COPY),
        # copied under another name
        (resource(annotations={TASK_ANNOTATION: f"fast-web-{UID[::-1]}"}), 1, ReconcileAction.CLAIM),
        # deleted
        (resource(**{**DELETED, "finalizers": ["another"]}), 1, ReconcileAction.NOTHING),
        (resource(status_in(ResourcePhase.RUNNING), **DELETED), 1, ReconcileAction.WITHDRAW),
        (resource(status_in(ResourcePhase.SUBMITTING), **DELETED), 1, ReconcileAction.WITHDRAW),
        (resource(status_in(ResourcePhase.COMPLETED), **DELETED), 1, ReconcileAction.REMOVE_FINALIZER),
        (resource({"phase": ResourcePhase.NOT_STARTED}, **DELETED), 1, ReconcileAction.REMOVE_FINALIZER),
        (resource(**DELETED), 1, ReconcileAction.REMOVE_FINALIZER),
    ],
)
def test_the_next_action_follows_from_the_resource_and_its_age(
    experiment: ExperimentResource, age: float, expected: ReconcileAction
) -> None:
    assert next_action(experiment, CREATED + age) is expected


def test_a_task_id_fits_the_clusters_length_limit() -> None:
    assert resource().task_id == TASK
    longest = resource(name="a" * 42 + "-" + "b" * 20).task_id
    assert longest == f"{'a' * 42}-{UID}"
    assert len(resource(name="a" * 63).task_id) == limits.MAX_TASK_ID_LENGTH
