"""Tests of the undo steps that a peer accepts from a ConfigMap on behalf of a lost peer, and those it refuses."""

import json
from typing import Any

import pytest

from raftchaos.faults.kubernetes.patch_fault import ResourceChange
from raftchaos.faults.kubernetes.remote_journal import INVALID_IMAGE, parse_undo_step

SCALE = "/apis/apps/v1/namespaces/shop/deployments/web/scale"
POD = "/api/v1/namespaces/shop/pods/web-1"
IMAGE = "/spec/containers/0/image"


def undo_record(path: str, before: Any, after: Any) -> dict[str, Any]:
    change = ResourceChange(path, "web", "uid-1", before, after)
    return {"data": {"step": json.dumps({"path": path, "name": "web", "patch": change.patch(after, before)})}}


def move_record(pointer: str) -> dict[str, Any]:
    """Return an undo record whose patch moves a field out of a pod."""
    patch = [{"op": "test", "path": IMAGE, "value": INVALID_IMAGE}, {"op": "move", "from": pointer, "path": IMAGE}]
    return {"data": {"step": json.dumps({"path": POD, "name": "web", "patch": patch})}}


@pytest.mark.parametrize(
    ("path", "before", "after"),
    [
        (SCALE, {"/spec/replicas": 3}, {"/spec/replicas": None}),
        ("/api/v1/nodes/worker-1.example", {"/spec/unschedulable": None}, {"/spec/unschedulable": True}),
        (POD, {IMAGE: "shop:1"}, {IMAGE: INVALID_IMAGE}),
    ],
)
def test_the_undo_step_of_a_real_fault_is_accepted(path: str, before: Any, after: Any) -> None:
    record = undo_record(path, before, after)
    assert parse_undo_step(record) == json.loads(record["data"]["step"])


@pytest.mark.parametrize(
    "record",
    [
        {},
        {"data": {"step": "["}},
        {"data": {"step": json.dumps({"path": 7, "name": "web", "patch": []})}},
        undo_record("/api/v1/namespaces/shop/secrets/web", {"/data/key": "eA=="}, {"/data/key": "eQ=="}),
        undo_record(SCALE + "/../../web", {"/spec/replicas": 3}, {"/spec/replicas": 0}),
        undo_record(POD, {"/spec/serviceAccountName": "admin"}, {"/spec/serviceAccountName": "web"}),
        undo_record(POD, {IMAGE: "stranger:1"}, {IMAGE: "shop:1"}),
        move_record("/metadata/labels/app"),
    ],
)
def test_any_other_undo_step_is_refused(record: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match="not hold a valid undo step"):
        parse_undo_step(record)
