"""The remote journal: undo steps that are stored in ConfigMaps, so that they survive the loss of a node.

An *undo step* is a dictionary that says how to revert a fault's change to a Kubernetes resource. Each *record* is a
ConfigMap with one step. A *peer* is the raftchaos daemon on a node. When a node is lost, its local copy of the steps is
lost too, but the changes remain. The peer on another node then reverts them from these records.

The reaper, a watchdog process, imports this module and must stay small. The module therefore must not use third-party
libraries.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from typing import Any, Final

from raftchaos.errors import ApiServerFailed, RevertFailed
from raftchaos.kubernetes import HTTP_NOT_FOUND, JSON_PATCH, SERVICE_ACCOUNT, Kubernetes

_REQUEST_TIMEOUT_SECONDS: Final = 1.3
"""The timeout of each request. Both requests of a revert must fit into `limits.REVERT_BUDGET`."""
_PATCH_TEST_FAILED_STATUS: Final = 422
"""The HTTP status for a JSON Patch whose `test` operation fails."""
_NODE_LABEL: Final = "raftchaos.io/undo"
"""The ConfigMap label that names the node whose peer made the change."""
INVALID_IMAGE: Final = "NONE-while-raftchaos-has-its-fault-on"
"""The image name with which the `pod_failure` fault stops containers.

Valid names are lowercase, so the kubelet rejects this one at once without contacting a registry.
"""
_REVERTIBLE_FIELDS: Final = {
    r"/api/v1/nodes/[\w.-]+": "/spec/unschedulable",
    r"/api/v1/namespaces/[\w-]+/pods/[\w.-]+": r"/spec/containers/\d+/image",
    r"/apis/apps/v1/namespaces/[\w-]+/(deployments|replicasets|statefulsets)/[\w.-]+/scale": "/spec/replicas",
}
"""The fields that a record may change: each pattern for a resource's path maps to a pattern for a JSON pointer.

This restriction keeps a user who can write ConfigMaps from making arbitrary changes with the peer's privileges.
"""


def store_undo_step(step: dict[str, Any], node: str) -> None:
    """Store an undo step in a new ConfigMap, whose name is `step["note"]`. Raises `ApiServerFailed`."""
    metadata = {"name": step["note"], "labels": {_NODE_LABEL: node}}
    config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"step": json.dumps(step)}}
    Kubernetes(str(step["server"])).request("POST", _config_maps_path(), config_map)


def revert(step: dict[str, Any]) -> dict[str, int]:
    """Execute an undo step: apply its JSON Patch (RFC 6902), and then delete its ConfigMap.

    The patch applies only if the resource still has the same UID and the values that the fault set. A resource that was
    deleted or modified after the injection counts as reverted.

    Returns:
        The fault's counters. Both `changed` and `touched` are the number of restored resources.

    Raises:
        RevertFailed: If the step must be retried.
    """
    server = Kubernetes(str(step["server"]), timeout=_REQUEST_TIMEOUT_SECONDS)
    counters = {"changed": 1, "touched": 1}
    try:
        server.request("PATCH", str(step["path"]), step["patch"], JSON_PATCH)
    except ApiServerFailed as error:
        # A 404 alone does not prove a deletion, because an API server that is starting up also returns 404. Only the
        # response for a deleted resource contains the resource's name.
        is_deleted = error.status == HTTP_NOT_FOUND and f'"{step["name"]}" not found' in str(error)
        if error.status != _PATCH_TEST_FAILED_STATUS and not is_deleted:
            raise RevertFailed(f"{step['path']} cannot be restored: {error}") from None
        counters = {}
    try:
        server.request("DELETE", f"{_config_maps_path()}/{step['note']}")
    except ApiServerFailed as error:
        if error.status != HTTP_NOT_FOUND:
            raise RevertFailed(f"the ConfigMap {step['note']} cannot be deleted: {error}") from None
    return counters


def revert_for_lost_nodes(server: Kubernetes, is_lost: Callable[[str], bool]) -> dict[str, str]:
    """Revert the changes that the peers of lost nodes have made.

    Returns a mapping from the name of each of their records to an error message, or to "" if the record was reverted.
    Raises `ApiServerFailed` if the records cannot be listed.
    """
    error_by_record = {}
    for config_map in server.get(f"{_config_maps_path()}?labelSelector={_NODE_LABEL}")["items"]:
        metadata = config_map["metadata"]
        if is_lost(metadata["labels"][_NODE_LABEL]):
            try:
                revert({**parse_undo_step(config_map), "server": server.url, "note": metadata["name"]})
                error_by_record[metadata["name"]] = ""
            except (RevertFailed, ValueError) as error:  # The other records are still reverted.
                error_by_record[metadata["name"]] = str(error)
    return error_by_record


def parse_undo_step(config_map: Any) -> dict[str, Any]:
    """Return the undo step in a ConfigMap. Raises `ValueError` if it would do anything but revert a fault."""
    try:
        step = json.loads(config_map["data"]["step"])
        path = step["path"]
        patch = step["patch"]
        allowed_pointer_pattern = next(
            (pointer for path_pattern, pointer in _REVERTIBLE_FIELDS.items() if re.fullmatch(path_pattern, path)), ""
        )
        tested_values = {operation["path"]: operation["value"] for operation in patch if operation["op"] == "test"}
        changed_pointers = [operation["path"] for operation in patch if operation["op"] != "test"]
        if (
            isinstance(step["name"], str)
            and all(operation["op"] in ("test", "add", "remove") for operation in patch)
            and all(
                re.fullmatch(allowed_pointer_pattern, pointer) and pointer in tested_values
                for pointer in changed_pointers
            )
            and all(
                tested_values[pointer] == INVALID_IMAGE for pointer in changed_pointers if pointer.endswith("/image")
            )
        ):
            return {"path": path, "name": step["name"], "patch": patch}
    except (KeyError, TypeError, AttributeError, ValueError):
        pass
    raise ValueError("the ConfigMap does not hold a valid undo step; inspect it, and delete it if it is not needed")


def _config_maps_path() -> str:
    namespace = (SERVICE_ACCOUNT / "namespace").read_text().strip()
    return f"/api/v1/namespaces/{namespace}/configmaps"
