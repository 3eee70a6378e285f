"""The remote journal: undo steps that are stored in ConfigMaps, so that they survive the loss of a node.

Each record is a ConfigMap with one undo step. When a node is lost, its local copy of the steps is lost too, but the
changes remain. The peer on another node then reverts them from these records.

The reaper, a watchdog process, imports this module and must stay small. The module therefore must not use third-party
libraries.
"""

import json
import re
from collections.abc import Container
from typing import Any, Final

from raftchaos.common.errors import ApiServerFailed, RevertFailed
from raftchaos.common.network.kubernetes import HTTP_NOT_FOUND, JSON_PATCH, SERVICE_ACCOUNT, Json, Kubernetes

_REQUEST_TIMEOUT_SECONDS: Final = 1.3
"""The timeout of each request. The three of a usual revert must fit into `node.agent.agent.REVERT_HANG_TIMEOUT`."""
_MAX_PATCHES: Final = 2
"""The patches of one revert: one for all fields, and one for the rest if somebody else has changed some of them."""
_UID_POINTER: Final = "/metadata/uid"
_NODE_LABEL: Final = "raftchaos.io/undo"
"""The ConfigMap label that names the node whose peer made the change."""
_DIRECTORY_LABEL: Final = "raftchaos.io/directory"
"""The ConfigMap label with the ID of that peer's data directory. A new host may have taken the node's name."""
INVALID_IMAGE: Final = "NONE-while-raftchaos-has-its-fault-on"
"""The image name with which the `pod_failure` fault stops containers.

Valid names are lowercase, so the kubelet rejects this one at once without contacting a registry.
"""
_REVERTIBLE_FIELDS: Final = {
    r"/api/v1/nodes/[\w.-]+": "/spec/unschedulable",
    r"/api/v1/namespaces/[\w-]+/pods/[\w.-]+": r"/spec/(containers|initContainers)/\d+/image",
    r"/apis/apps/v1/namespaces/[\w-]+/(deployments|replicasets|statefulsets)/[\w.-]+/scale": "/spec/replicas",
}
"""The fields that a record may change: each pattern for a resource's path maps to a pattern for a JSON pointer.

This restriction keeps a user who can write ConfigMaps from making arbitrary changes with the peer's privileges.
"""


def store_undo_step(step: dict[str, Any], node: str, directory_id: str) -> None:
    """Store an undo step in a new ConfigMap, whose name is `step["note"]`. Raises `ApiServerFailed`."""
    metadata = {"name": step["note"], "labels": {_NODE_LABEL: node, _DIRECTORY_LABEL: directory_id}}
    config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"step": json.dumps(step)}}
    Kubernetes(str(step["server"])).request("POST", _config_maps_path(), config_map)


def revert(step: dict[str, Any]) -> dict[str, int]:
    """Execute an undo step: apply its JSON Patch (RFC 6902), read the resource back, and delete the step's ConfigMap.

    The revert is done when the resource no longer has any value that the fault set. A field that somebody else has
    changed since the injection is left alone, and a deleted resource counts as reverted. The response to the patch
    proves neither: an admission policy denies a patch with the same status 422 as a failed `test` operation, and a
    mutating webhook can discard a change that the API server then reports as successful.

    Returns:
        The fault's counters. Both `changed` and `affected` are the number of restored resources.

    Raises:
        RevertFailed: If the step must be retried.
    """
    server = Kubernetes(str(step["server"]), timeout=_REQUEST_TIMEOUT_SECONDS)
    counters = {}
    patch = step["patch"]
    for _ in range(_MAX_PATCHES):
        try:
            server.request("PATCH", str(step["path"]), patch, JSON_PATCH)
        except ApiServerFailed as error:
            reason = str(error)
        else:
            reason = "the API server accepted the change, but the resource still has the fault's values"
            counters = {"changed": 1, "affected": 1}
        try:
            remaining_patch = read_remaining_patch(server, step)
        except ApiServerFailed as error:
            raise RevertFailed(f"{step['path']} cannot be read back: {error}") from None
        if remaining_patch in ([], patch):
            break
        patch = remaining_patch
    if remaining_patch:
        raise RevertFailed(f"{step['path']} cannot be restored: {reason}")
    try:
        server.request("DELETE", f"{_config_maps_path()}/{step['note']}")
    except ApiServerFailed as error:
        if error.status != HTTP_NOT_FOUND:
            raise RevertFailed(f"the ConfigMap {step['note']} cannot be deleted: {error}") from None
    return counters


def read_remaining_patch(server: Kubernetes, step: dict[str, Any]) -> list[Json]:
    """Read an undo step's resource, and return the patch that restores the fields that still have the fault's values.

    The patch is empty if there are no such fields, or if the resource was deleted or replaced. Raises
    `ApiServerFailed`.
    """
    try:
        resource = server.get(str(step["path"]))
    except ApiServerFailed as error:
        # A 404 alone does not prove a deletion, because an API server that is starting up also returns 404. Only the
        # response for a deleted resource contains the resource's name.
        if error.status == HTTP_NOT_FOUND and error.resource_name == step["name"]:
            return []
        raise
    tested_values = {operation["path"]: operation["value"] for operation in step["patch"] if operation["op"] == "test"}
    if _resolve_pointer(resource, _UID_POINTER) != tested_values.get(_UID_POINTER):
        return []
    changes = [
        operation
        for operation in step["patch"]
        if operation["op"] != "test"
        and _is_injected_value(_resolve_pointer(resource, operation["path"]), tested_values[operation["path"]])
    ]
    if not changes:
        return []
    pointers = [_UID_POINTER, *(operation["path"] for operation in changes)]
    tests = [{"op": "test", "path": pointer, "value": _resolve_pointer(resource, pointer)} for pointer in pointers]
    return tests + changes


def _is_injected_value(current: object, injected: object) -> bool:
    """Return whether a field still has the value that a fault gave it."""
    if injected == INVALID_IMAGE:
        # Mutating webhooks commonly put the address of a registry mirror in front of every image name.
        return INVALID_IMAGE in str(current)
    return current == injected


def _resolve_pointer(value: Any, pointer: str) -> Any:
    """Return the value at a JSON pointer, or None if there is none."""
    try:
        for segment in pointer.split("/")[1:]:
            value = value[int(segment)] if isinstance(value, list) else value[segment]
    except LookupError:
        return None
    return value


def revert_for_lost_nodes(server: Kubernetes, live_directories: Container[str]) -> dict[str, str | None]:
    """Revert the changes that were made by any peer whose data directory ID is not among `live_directories`.

    Returns a mapping from the name of each of their records to an error message, or to None if the record was reverted.
    Raises `ApiServerFailed` if the records cannot be listed.
    """
    error_by_record: dict[str, str | None] = {}
    for config_map in server.get(f"{_config_maps_path()}?labelSelector={_NODE_LABEL}")["items"]:
        metadata = config_map["metadata"]
        if metadata["labels"].get(_DIRECTORY_LABEL) not in live_directories:
            try:
                revert({**parse_undo_step(config_map), "server": server.url, "note": metadata["name"]})
                error_by_record[metadata["name"]] = None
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
    except KeyError, TypeError, AttributeError, ValueError:
        pass
    raise ValueError("the ConfigMap does not hold a valid undo step; inspect it, and delete it if it is not needed")


def _config_maps_path() -> str:
    namespace = (SERVICE_ACCOUNT / "namespace").read_text().strip()
    return f"/api/v1/namespaces/{namespace}/configmaps"
