"""The `pod_kill` fault, which deletes pods.

Its parameters are defined in `raftchaos.faults.catalog.pod_kill`.

Pods that have the same controller, such as a ReplicaSet, are *siblings*. The fault is one-shot, but it can be repeated.
The counter `affected` is the number of deleted pods.
"""

import asyncio
import random
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from raftchaos.common.errors import ApiServerFailed, InjectionFailed, Refused
from raftchaos.common.network.kubernetes import (
    HTTP_NOT_FOUND,
    Json,
    Kubernetes,
    consent_annotation,
    controller_of,
    in_cluster_url,
    is_pod_ready,
)
from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.catalog.pod_kill import FAULT, PodKillParameters
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.kubernetes.patch_fault import KubernetesFault, fetch_pod
from raftchaos.faults.spec.resolved import Pod
from raftchaos.faults.spec.traffic_access import TrafficAccess
from raftchaos.faults.target_cache import TargetCache


class _ResolvedPod(NamedTuple):
    """A target pod as it was when it was resolved."""

    pod: Pod
    metadata: Json
    ready_count: int
    """The number of ready pods among the pod and its siblings."""


class PodKill(KubernetesFault[PodKillParameters]):
    """A one-shot fault that deletes a pod. A target is `pod:<namespace>/<name>`.

    Once the pod is gone, each further repetition deletes a random sibling.
    """

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, PodKillParameters, host)
        self._resolved: TargetCache[_ResolvedPod] = TargetCache()
        self._kills: dict[tuple[str, str], tuple[int, int]] = {}
        """For each injection, the number of repetitions so far and the number of pods deleted by the latest one."""

    def resolve(self, parameters: PodKillParameters, node: NodeContext) -> tuple[str, ...]:
        """Return the pods as targets. Raises `NotFound` if one no longer exists."""
        server = Kubernetes(in_cluster_url())
        ready_pods = _list_ready_pods(server, node.pods)
        for pod in node.pods:
            metadata = fetch_pod(server, pod)["metadata"]
            if (parameters.dependency or parameters.service) is not None and controller_of(metadata) is None:
                raise Refused(
                    f"the pod {pod} has no controller, so nothing would start it again",
                    hint="run it in a Deployment or a StatefulSet",
                )
            self._resolved[f"pod:{pod}"] = _ResolvedPod(
                pod, metadata, sum(_is_same_or_sibling(ready_pod, metadata) for ready_pod in ready_pods)
            )
        return tuple(sorted(f"pod:{pod}" for pod in node.pods))

    def traffic_access(self, parameters: PodKillParameters, target: str) -> TrafficAccess:
        """Return that a service or a dependency is restarted, if the parameters name one."""
        return TrafficAccess(restarted_dependency=parameters.dependency, restarted_service=parameters.service)

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Return no steps, because a deletion cannot be reverted."""
        return []

    async def inject(self, key: str, target: str, parameters: PodKillParameters, seed: int, lease_end: float) -> None:
        """Delete the pod, or a sibling if the pod is already gone."""
        repetitions, _ = self._kills.get((key, target), (0, 0))
        self._kills[key, target] = repetitions + 1, 0
        pod, metadata, _ = self._resolved[target]
        grace_seconds = parameters.grace_seconds
        try:
            deleted_count = await run_blocking(_delete_pod, pod, metadata, grace_seconds, f"{seed}/{repetitions}")
        except ApiServerFailed as error:
            raise InjectionFailed(f"{target} cannot be deleted: {error}") from None
        self._kills[key, target] = repetitions + 1, deleted_count

    async def has_targets_down(self, key: str) -> bool:
        """Return whether any target and its siblings have fewer ready pods than before the fault.

        For a deleted pod without a controller, the result stays True, because nothing replaces the pod.
        """
        return await asyncio.to_thread(
            _any_below_ready_count, [self._resolved[target] for kill_key, target in self._kills if kill_key == key]
        )

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Return the number of pods that the last repetition deleted. There is nothing to revert."""
        _, count = self._kills.get((key, target), (0, 0))
        return {"deleted": count, "affected": count}

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return the same counters as `revert`."""
        return await self.revert(key, target)

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection."""
        self._kills.pop((key, target), None)


def _delete_pod(pod: Pod, metadata: Json, grace_seconds: int | None, seed: str) -> int:
    """Delete the pod, or a random sibling if it is gone, and return the number deleted. Raises `ApiServerFailed`."""
    server = Kubernetes(in_cluster_url())
    pods_path = f"/api/v1/namespaces/{pod.namespace}/pods"
    namespace_consent = consent_annotation(server.get(f"/api/v1/namespaces/{pod.namespace}"))
    candidates = [
        listed_pod["metadata"]
        for listed_pod in server.get(pods_path)["items"]
        if _is_candidate(listed_pod, metadata, namespace_consent)
    ]
    target_matches = [candidate for candidate in candidates if candidate["uid"] == pod.uid]
    if not candidates:
        return 0  # The pod is being replaced, and the next repetition will find its successor.
    victim = target_matches[0] if target_matches else random.Random(seed).choice(candidates)
    options: Json = {"preconditions": {"uid": victim["uid"]}}
    if grace_seconds is not None:
        options["gracePeriodSeconds"] = grace_seconds
    try:
        server.request("DELETE", f"{pods_path}/{victim['name']}", options)
    except ApiServerFailed as error:
        if error.status != HTTP_NOT_FOUND:
            raise
        return 0
    return 1


def _is_candidate(pod: Json, metadata: Json, namespace_consent: str) -> bool:
    """Return whether `pod` may be deleted for the target that `metadata` describes.

    The pod must be the target or one of its siblings, and must not be terminating. Its annotation must also allow
    faults. If it has no such annotation, `namespace_consent` (the value of the namespace's annotation) applies.
    """
    return (
        "deletionTimestamp" not in pod["metadata"]
        and consent_annotation(pod, namespace_consent) == "enabled"
        and _is_same_or_sibling(pod, metadata)
    )


def _is_same_or_sibling(pod: Json, metadata: Json) -> bool:
    """Return whether `pod` is the pod that `metadata` describes, or one of its siblings."""
    pod_metadata = pod["metadata"]
    controller = controller_of(metadata)
    is_sibling = (
        controller is not None
        and pod_metadata["namespace"] == metadata["namespace"]
        and controller_of(pod_metadata) == controller
    )
    return pod_metadata["uid"] == metadata["uid"] or is_sibling


def _list_ready_pods(server: Kubernetes, pods: Iterable[Pod]) -> list[Json]:
    """Return all ready pods in the namespaces of the given pods. Raises `ApiServerFailed`."""
    paths = sorted({f"/api/v1/namespaces/{pod.namespace}/pods" for pod in pods})
    return [pod for path in paths for pod in server.get(path)["items"] if is_pod_ready(pod)]


def _any_below_ready_count(killed: Sequence[_ResolvedPod]) -> bool:
    ready_pods = _list_ready_pods(Kubernetes(in_cluster_url()), [target.pod for target in killed])
    return any(
        sum(_is_same_or_sibling(pod, target.metadata) for pod in ready_pods) < target.ready_count for target in killed
    )


def make(host: Host) -> PodKill:
    """Create the fault."""
    return PodKill(host)
