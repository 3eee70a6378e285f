"""The fault pod_kill: pods are deleted. Its parameters are in `model.faults.pod_kill`."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from raftchaos.errors import ApiServerFailed, InjectionFailed
from raftchaos.faults.base import CatalogueFault, Host, NodeContext
from raftchaos.faults.kubernetes.change import NOWHERE, found_pod
from raftchaos.faults.recent import Recent
from raftchaos.faults.threads import blocking
from raftchaos.faults.undo_records import Step
from raftchaos.kubernetes import GONE, Json, Kubernetes, consent, maker_of, server_of_pod
from raftchaos.model.faults.pod_kill import FAULT, PodKillParameters
from raftchaos.model.resolved import Pod


class _Found(NamedTuple):
    """A target when it was resolved."""

    pod: Pod
    metadata: Json
    ready: int
    """How many pods of the same maker were."""


class PodKill(CatalogueFault[PodKillParameters]):
    """One-shot. Targets are `pod:<namespace>/<name>`. If it is repeated, the next one is any pod of the same maker."""

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, PodKillParameters, host)
        self._found: Recent[_Found] = Recent()
        self._killed: dict[tuple[str, str], tuple[int, int]] = {}
        """By use: how often it was done, and how many pods were deleted the last time."""

    def why_not(self) -> str | None:
        """Only peers on nodes of Kubernetes have an account that may do it."""
        return super().why_not() or (None if self._host.kubernetes_node else NOWHERE)

    def resolve(self, parameters: PodKillParameters, node: NodeContext) -> tuple[str, ...]:
        """The pods, if they are still there."""
        server = Kubernetes(server_of_pod())
        there = _ready_in(server, node.pods)
        for pod in node.pods:
            metadata = found_pod(server, pod)["metadata"]
            self._found[f"pod:{pod}"] = _Found(pod, metadata, sum(_same(one, metadata) for one in there))
        return tuple(sorted(f"pod:{pod}" for pod in node.pods))

    def undo_steps(self, key: str, target: str) -> list[Step]:
        """None: it is gone."""
        return []

    async def inject(self, key: str, target: str, parameters: PodKillParameters, seed: int, lease_end: float) -> None:
        """Delete the pod; later another one that was made in its place."""
        times, _ = self._killed.get((key, target), (0, 0))
        self._killed[key, target] = times + 1, 0
        pod, metadata, _ = self._found[target]
        grace = parameters.grace_seconds
        try:
            deleted = await blocking(_kill, pod, metadata, grace, f"{seed}/{times}")
        except ApiServerFailed as error:
            raise InjectionFailed(f"{target} cannot be deleted: {error}") from None
        self._killed[key, target] = times + 1, deleted

    async def away(self, key: str) -> bool:
        """Whether fewer pods of a maker are ready than before. A pod that nothing has made stays away."""
        return await asyncio.to_thread(_are_away, [self._found[target] for one, target in self._killed if one == key])

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Reverts nothing: returns how many pods were deleted the last time."""
        _, count = self._killed.get((key, target), (0, 0))
        return {"deleted": count, "touched": count}

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """The same as at the end."""
        return await self.revert(key, target)

    async def forget(self, key: str, target: str) -> None:
        """Drop what is kept of one use."""
        self._killed.pop((key, target), None)


def _kill(pod: Pod, metadata: Json, grace: int | None, draw: str) -> int:
    """Delete the pod, or if it is gone another one of its maker; how many were deleted. Raises ApiServerFailed."""
    server, place = Kubernetes(server_of_pod()), f"/api/v1/namespaces/{pod.namespace}/pods"
    allowed = consent(server.get(f"/api/v1/namespaces/{pod.namespace}"))
    there = [one["metadata"] for one in server.get(place)["items"] if _is_alike(one, metadata, allowed)]
    same = [one for one in there if one["uid"] == pod.uid]
    if not there:
        return 0  # it is being replaced: the next time finds it
    victim = same[0] if same else random.Random(draw).choice(there)
    options: Json = {"preconditions": {"uid": victim["uid"]}}
    if grace is not None:
        options["gracePeriodSeconds"] = grace
    try:
        server.ask("DELETE", f"{place}/{victim['name']}", options)
    except ApiServerFailed as error:
        if error.status != GONE:
            raise
        return 0
    return 1


def _is_alike(pod: Json, metadata: Json, allowed: str) -> bool:
    """Whether it is the pod with this metadata, or made by the same, runs, and allows faults, as its namespace may."""
    return "deletionTimestamp" not in pod["metadata"] and consent(pod, allowed) == "enabled" and _same(pod, metadata)


def _same(pod: Json, metadata: Json) -> bool:
    own, made = pod["metadata"], maker_of(metadata)
    beside = made[0] != "" and (own["namespace"], maker_of(own)) == (metadata["namespace"], made)
    return own["uid"] == metadata["uid"] or beside


def _ready_in(server: Kubernetes, pods: Iterable[Pod]) -> list[Json]:
    """All pods that are ready in the namespaces of these. Raises ApiServerFailed."""
    places = sorted({f"/api/v1/namespaces/{pod.namespace}/pods" for pod in pods})
    there = [one for place in places for one in server.get(place)["items"]]
    ready = {"type": "Ready", "status": "True"}.items()
    return [one for one in there if any(ready <= said.items() for said in one.get("status", {}).get("conditions", ()))]


def _are_away(killed: Sequence[_Found]) -> bool:
    there = _ready_in(Kubernetes(server_of_pod()), [each.pod for each in killed])
    stay = [one for one in there if "deletionTimestamp" not in one["metadata"]]
    return any(sum(_same(one, each.metadata) for one in stay) < each.ready for each in killed)


def make(host: Host) -> PodKill:
    """The fault."""
    return PodKill(host)
