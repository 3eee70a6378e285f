"""The base class of faults that patch fields of a Kubernetes resource and later restore them.

An injection's undo step lets the reaper restore the resource. The step is also stored in a ConfigMap, so that another
peer can restore the resource if this node is lost (see `remote_journal`).

The counter `affected` is the number of resources that the fault changed.

Each change is one JSON Patch whose tests state the expected values, in both directions. It therefore never overwrites
another party's change, and the undo step is self-contained.
"""

import time
from abc import abstractmethod
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from raftchaos.common.errors import ApiServerFailed, InjectionFailed, NotFound
from raftchaos.common.hints import InspectWith
from raftchaos.common.network.kubernetes import HTTP_NOT_FOUND, JSON_PATCH, Json, Kubernetes, in_cluster_url
from raftchaos.common.schema.fault_type import FaultType, Parameters
from raftchaos.common.system.threads import DedicatedThread, run_blocking
from raftchaos.faults.base import CatalogFault, EndedInjections, Host, NodeContext, TargetGone
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.kubernetes import remote_journal
from raftchaos.faults.machine import process_tree
from raftchaos.faults.spec.resolved import Pod
from raftchaos.faults.target_cache import TargetCache

ValuesByPointer = Mapping[str, Any]
"""The values of a resource's fields by JSON pointer. None stands for an absent field."""

_NOT_ON_KUBERNETES_NODE: Final = "this peer does not run on a Kubernetes node (apply deploy/kubernetes/nodes)"
_CHECK_INTERVAL_SECONDS: Final = 1.0  # Limits the rate of requests to Kubernetes.


@dataclass(frozen=True, slots=True)
class ResourceChange:
    """A reversible change to the fields of one resource."""

    path: str
    """The resource's path in the API."""
    name: str
    uid: str
    before: ValuesByPointer
    after: ValuesByPointer

    def patch(self, old: ValuesByPointer, new: ValuesByPointer) -> list[Json]:
        """Return a JSON Patch (RFC 6902) that sets `new`, provided that the UID and the `old` values match."""
        tests = {"/metadata/uid": self.uid, **old}
        return [
            *({"op": "test", "path": pointer, "value": value} for pointer, value in tests.items()),
            *(
                {"op": "remove", "path": pointer} if value is None else {"op": "add", "path": pointer, "value": value}
                for pointer, value in new.items()
            ),
        ]


class KubernetesFault[P: Parameters](CatalogFault[P]):
    """A fault that needs the service account of a peer on a Kubernetes node."""

    def unsupported_reason(self) -> str | None:
        """Return why the fault is unavailable, or None if it is available."""
        return super().unsupported_reason() or (None if self._host.kubernetes_node else _NOT_ON_KUBERNETES_NODE)


class PatchFault[P: Parameters](KubernetesFault[P]):
    """A fault that patches resources. Subclasses implement `plan_changes`."""

    ends_targets = True
    """A patch can stop pods on purpose, so the fault is not injected again into their replacements."""

    def __init__(self, catalog: FaultType, parameters: type[P], host: Host) -> None:
        super().__init__(catalog, parameters, host)
        self._resolved: TargetCache[ResourceChange] = TargetCache()
        self._injections: dict[tuple[str, str], tuple[ResourceChange, UndoStep]] = {}
        self._applied_patches: dict[tuple[str, str], list[Json]] = {}
        """The patch of each active injection. Each call of `inject` creates a new list."""
        self._check_thread = DedicatedThread(f"the check of the fault {catalog.type}")
        self._next_check_at = 0.0

    @abstractmethod
    def plan_changes(
        self, server: Kubernetes, parameters: P, node: NodeContext
    ) -> Iterator[tuple[str, ResourceChange]]:
        """Yield each target with the change to apply to it. Raises `Refused` or `ApiServerFailed`."""

    def resolve(self, parameters: P, node: NodeContext) -> tuple[str, ...]:
        """Plan the changes from the current state of the resources, and return their targets."""
        self._node_name = node.name
        changes = dict(self.plan_changes(Kubernetes(in_cluster_url()), parameters, node))
        for target, change in changes.items():
            self._resolved[target] = change
        return tuple(sorted(changes))

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Return the step that restores the resource and then deletes the step's ConfigMap from the remote journal."""
        change = self._resolved[target]
        step = {
            "do": "kubernetes.revert",
            "server": in_cluster_url(),
            "path": change.path,
            "name": change.name,
            "patch": change.patch(change.after, change.before),
            # The name of the step's ConfigMap.
            "note": f"undo-{process_tree.make_token(self._host.owner_id, key, target)}",
        }
        self._injections[key, target] = change, step
        return [step]

    async def inject(self, key: str, target: str, parameters: P, seed: int, lease_end: float) -> None:
        """Store the undo step in the remote journal and apply the patch.

        The patch fails if the fields have changed since `resolve`.
        """
        change, step = self._injections[key, target]
        patch = change.patch(change.before, change.after)
        try:
            await run_blocking(remote_journal.store_undo_step, step, self._node_name, self._host.data_directory_id)
            await run_blocking(Kubernetes(in_cluster_url()).request, "PATCH", change.path, patch, JSON_PATCH)
        except ApiServerFailed as error:
            raise InjectionFailed(f"{target} cannot be patched: {error}") from None
        self._applied_patches[key, target] = patch

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Execute the undo step in the same way as the reaper."""
        if (key, target) not in self._injections:
            return {"affected": 0}
        self._applied_patches.pop((key, target), None)
        _, step = self._injections[key, target]
        return {"affected": 0, **await run_blocking(remote_journal.revert, step)}

    async def ended_early(self) -> EndedInjections:
        """Return the injections whose resource was deleted, or no longer has the patched values.

        Raises:
            ApiServerFailed: If a resource cannot be read.
        """
        if self._check_thread.busy or time.monotonic() < self._next_check_at:
            return {}
        self._next_check_at = time.monotonic() + _CHECK_INTERVAL_SECONDS
        server = Kubernetes(in_cluster_url())
        ended = {}
        for (key, target), patch in list(self._applied_patches.items()):
            if self._applied_patches.get((key, target)) is not patch:
                continue
            _, step = self._injections[key, target]
            is_patched = await self._check_thread.run(remote_journal.read_remaining_patch, server, step)
            # The fault may have been reverted during the request, and even injected again.
            if not is_patched and self._applied_patches.get((key, target)) is patch:
                ended[key, target] = TargetGone(f"{target} was deleted, or changed by another program")
        return ended

    async def observe(self) -> list[tuple[str, str]] | None:
        """Return the injections whose resources still have the patched values."""
        return [
            injection_id
            for injection_id, (_, step) in list(self._injections.items())
            if await run_blocking(remote_journal.read_remaining_patch, Kubernetes(in_cluster_url()), step)
        ]

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection."""
        self._injections.pop((key, target), None)


def fetch_pod(server: Kubernetes, pod: Pod) -> Json:
    """Fetch the current resource of a pod.

    Raises:
        NotFound: If the pod was deleted or replaced by one of the same name.
        ApiServerFailed: If the request fails.
    """
    try:
        resource = server.get(pod_api_path(pod))
    except ApiServerFailed as error:
        if error.status != HTTP_NOT_FOUND:
            raise
        resource = {"metadata": {"uid": ""}}
    if resource["metadata"]["uid"] != pod.uid:
        raise NotFound(f"the pod {pod} is gone", hint=InspectWith("kubectl get pods", "its replacement"))
    return resource


def pod_api_path(pod: Pod) -> str:
    """Return a pod's path in the API."""
    return f"/api/v1/namespaces/{pod.namespace}/pods/{pod.name}"
