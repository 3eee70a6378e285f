"""What the faults of Kubernetes have in common: each changes some fields of a resource, and changes them back."""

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
"""Values of a resource by their JSON pointers; None is a field that is not there."""

NOWHERE: Final = "this peer is on no node (apply deploy/kubernetes/nodes)"


@dataclass(frozen=True, slots=True)
class Change:
    """A change of one resource."""

    path: str
    """Of the resource in the API."""
    name: str
    uid: str
    before: Values
    after: Values

    def patch(self, old: Values, new: Values) -> list[Json]:
        """From old to new values (RFC 6902), only of this very resource, and only if it has the old ones."""
        tests = {"/metadata/uid": self.uid, **old}
        return [
            *({"op": "test", "path": pointer, "value": value} for pointer, value in tests.items()),
            *(
                {"op": "remove", "path": pointer} if value is None else {"op": "add", "path": pointer, "value": value}
                for pointer, value in new.items()
            ),
        ]


class ChangeFault(CatalogueFault[P], Generic[P]):
    """Subclasses say what is changed."""

    ends_targets = True

    def __init__(self, catalogue: FaultType, parameters: type[P], host: Host) -> None:
        super().__init__(catalogue, parameters, host)
        self._found: Recent[Change] = Recent()
        self._uses: dict[tuple[str, str], tuple[Change, Step]] = {}

    @abstractmethod
    def find(self, server: Kubernetes, wanted: P, node: NodeContext) -> Iterator[tuple[str, Change]]:
        """Each target and what is changed there. Raises `Refused` and ApiServerFailed."""

    def why_not(self) -> str | None:
        """Only peers on nodes of Kubernetes have an account that may do it."""
        return super().why_not() or (None if self._host.kubernetes_node else NOWHERE)

    def resolve(self, parameters: P, node: NodeContext) -> tuple[str, ...]:
        """The resources, as Kubernetes has them now."""
        self._node = node.name
        found = dict(self.find(Kubernetes(server_of_pod()), parameters, node))
        for target, change in found.items():
            self._found[target] = change
        return tuple(sorted(found))

    def undo_steps(self, key: str, target: str) -> list[Step]:
        """Change it back; then drop the note that says so to others."""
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
        """Change it, unless somebody else has meanwhile."""
        change, step = self._uses[key, target]
        patch = change.patch(change.before, change.after)
        try:
            await blocking(records.note, step, self._node)
            await blocking(Kubernetes(server_of_pod()).ask, "PATCH", change.path, patch, JSON_PATCH)
        except ApiServerFailed as error:
            raise InjectionFailed(f"{target} cannot be changed: {error}") from None

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """As the reaper would."""
        if (key, target) not in self._uses:
            return {"touched": 0}
        return {"touched": 0, **await blocking(records.revert, self._uses[key, target][1])}

    async def observe(self) -> list[tuple[str, str]] | None:
        """The resources that are as the fault has left them."""
        return [use for use, (change, _) in list(self._uses.items()) if await blocking(_is_changed, change)]

    async def forget(self, key: str, target: str) -> None:
        """Drop what is kept of one use."""
        self._uses.pop((key, target), None)


def _is_changed(change: Change) -> bool:
    """Whether a resource has the values of a change now. Raises ApiServerFailed."""
    try:
        found = Kubernetes(server_of_pod()).get(change.path)
    except ApiServerFailed as error:
        if error.status != GONE:
            raise
        return False
    return all(_at(found, pointer) == value for pointer, value in {"/metadata/uid": change.uid, **change.after}.items())


def _at(found: Any, pointer: str) -> Any:
    """The value at a JSON pointer; None if there is none."""
    for word in pointer.split("/")[1:]:
        found = found[int(word)] if isinstance(found, list) else found.get(word)
        if found is None:
            return None
    return found


def found_pod(server: Kubernetes, pod: Pod) -> Json:
    """A chosen pod as it is now. Raises `NotFound` if it is gone, and ApiServerFailed."""
    try:
        found = server.get(path_of(pod))
    except ApiServerFailed as error:
        if error.status != GONE:
            raise
        found = {"metadata": {"uid": ""}}
    if found["metadata"]["uid"] != pod.uid:
        raise NotFound(f"the pod {pod} is gone", hint=InspectWith("kubectl get pods", "what has taken its place"))
    return found


def path_of(pod: Pod) -> str:
    """Of a pod in the API."""
    return f"/api/v1/namespaces/{pod.namespace}/pods/{pod.name}"
