"""The base class of faults that patch fields of a Kubernetes resource and later restore them."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final, Generic, TypeVar

from raftchaos.errors import ApiServerFailed, InjectionFailed, NotFound
from raftchaos.faults.base import CatalogueFault, Host, NodeContext
from raftchaos.faults.kubernetes import records
from raftchaos.faults.recent import Recent
from raftchaos.faults.resources import marks
from raftchaos.faults.threads import blocking
from raftchaos.faults.undo_records import Step
from raftchaos.hints import InspectWith
from raftchaos.kubernetes import GONE, JSON_PATCH, Json, Kubernetes, server_of_pod
from raftchaos.model.faults import FaultType
from raftchaos.model.parameters import Parameters
from raftchaos.model.resolved import Pod

P = TypeVar("P", bound=Parameters)
Values = Mapping[str, Any]
"""The values of a resource's fields by JSON pointer. None stands for an absent field."""

NOWHERE: Final = "this peer does not run on a Kubernetes node (apply deploy/kubernetes/nodes)"


@dataclass(frozen=True, slots=True)
class Change:
    """A reversible change to the fields of one resource."""

    path: str
    """The resource's path in the API."""
    name: str
    uid: str
    before: Values
    after: Values

    def patch(self, old: Values, new: Values) -> list[Json]:
        """Return a JSON Patch (RFC 6902) that sets `new`, provided that the UID and the `old` values match."""
        tests = {"/metadata/uid": self.uid, **old}
        return [
            *({"op": "test", "path": pointer, "value": value} for pointer, value in tests.items()),
            *(
                {"op": "remove", "path": pointer} if value is None else {"op": "add", "path": pointer, "value": value}
                for pointer, value in new.items()
            ),
        ]


class ChangeFault(CatalogueFault[P], Generic[P]):
    """A fault that patches resources. Subclasses implement `plan_changes`."""

    ends_targets = True

    def __init__(self, catalogue: FaultType, parameters: type[P], host: Host) -> None:
        super().__init__(catalogue, parameters, host)
        self._found: Recent[Change] = Recent()
        self._uses: dict[tuple[str, str], tuple[Change, Step]] = {}

    @abstractmethod
    def find(self, server: Kubernetes, parameters: P, node: NodeContext) -> Iterator[tuple[str, Change]]:
        """Yield each target with the change to apply to it. Raises `Refused` or `ApiServerFailed`."""

    def why_not(self) -> str | None:
        """Require a peer on a Kubernetes node, since only its service account may patch resources."""
        return super().why_not() or (None if self._host.kubernetes_node else NOWHERE)

    def resolve(self, parameters: P, node: NodeContext) -> tuple[str, ...]:
        """Plan the changes from the current state of the resources, and return their targets."""
        self._node = node.name
        changes = dict(self.find(Kubernetes(server_of_pod()), parameters, node))
        for target, change in changes.items():
            self._found[target] = change
        return tuple(sorted(changes))

    def undo_steps(self, key: str, target: str) -> list[Step]:
        """Return the step that restores the resource and then deletes its record from the remote journal."""
        change = self._found[target]
        step = {
            "do": "kubernetes.revert",
            "server": server_of_pod(),
            "path": change.path,
            "name": change.name,
            "patch": change.patch(change.after, change.before),
            "note": f"undo-{marks.token_of(self._host.owner, key, target)}",
        }
        self._uses[key, target] = change, step
        return [step]

    async def inject(self, key: str, target: str, parameters: P, seed: int, lease_end: float) -> None:
        """Write the remote undo record and apply the patch, which fails if the fields have changed since `resolve`."""
        change, step = self._uses[key, target]
        patch = change.patch(change.before, change.after)
        try:
            await blocking(records.note, step, self._node)
            await blocking(Kubernetes(server_of_pod()).ask, "PATCH", change.path, patch, JSON_PATCH)
        except ApiServerFailed as error:
            raise InjectionFailed(f"{target} cannot be changed: {error}") from None

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Execute the undo step in the same way as the reaper."""
        if (key, target) not in self._uses:
            return {"touched": 0}
        return {"touched": 0, **await blocking(records.revert, self._uses[key, target][1])}

    async def observe(self) -> list[tuple[str, str]] | None:
        """Return the injections whose resources still have the patched values."""
        return [
            injection_id
            for injection_id, (change, _) in list(self._uses.items())
            if await blocking(_is_changed, change)
        ]

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection."""
        self._uses.pop((key, target), None)


def _is_changed(change: Change) -> bool:
    """Return whether the resource currently has the change's new values. Raises `ApiServerFailed`."""
    try:
        resource = Kubernetes(server_of_pod()).get(change.path)
    except ApiServerFailed as error:
        if error.status != GONE:
            raise
        return False
    return all(
        _at(resource, pointer) == value for pointer, value in {"/metadata/uid": change.uid, **change.after}.items()
    )


def _at(value: Any, pointer: str) -> Any:
    """Return the value at a JSON pointer, or None if there is none."""
    for segment in pointer.split("/")[1:]:
        value = value[int(segment)] if isinstance(value, list) else value.get(segment)
        if value is None:
            return None
    return value


def found_pod(server: Kubernetes, pod: Pod) -> Json:
    """Fetch the current resource of a pod.

    Raises:
        NotFound: If the pod was deleted or replaced by one of the same name.
        ApiServerFailed: If the request fails.
    """
    try:
        resource = server.get(path_of(pod))
    except ApiServerFailed as error:
        if error.status != GONE:
            raise
        resource = {"metadata": {"uid": ""}}
    if resource["metadata"]["uid"] != pod.uid:
        raise NotFound(f"the pod {pod} is gone", hint=InspectWith("kubectl get pods", "its replacement"))
    return resource


def path_of(pod: Pod) -> str:
    """Return a pod's path in the API."""
    return f"/api/v1/namespaces/{pod.namespace}/pods/{pod.name}"
