"""The base class of `pod_evict` and `pod_rollout`, which ask Kubernetes to replace pods, and wait until it has.

Neither owes anything afterwards: the workload's controller finishes the job, even if raftchaos is killed. The counter
`affected` is the number of old pods that have been told to stop. The `WorkloadTrait` counters say what the workload
lacks, from which a verdict derives its advice.
"""

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from typing import Final

from raftchaos.common.errors import ApiServerFailed, InjectionFailed, Refused
from raftchaos.common.hints import InspectWith
from raftchaos.common.network.kubernetes import (
    Json,
    Kubernetes,
    in_cluster_url,
    is_pod_ready,
    list_pods,
    long_running_containers,
)
from raftchaos.common.schema.fault_type import FaultType
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.discovery.workloads import has_lasting_volumes, workload_of
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.kubernetes.patch_fault import KubernetesFault, fetch_pod
from raftchaos.faults.parameters.workload_parameters import ReplacementParameters
from raftchaos.faults.results.inventory import PodController
from raftchaos.faults.spec.resolved import Pod
from raftchaos.faults.spec.traffic_access import TrafficAccess
from raftchaos.faults.target_cache import TargetCache
from raftchaos.proxy.results.effects import AFFECTED_COUNTER, WorkloadTrait

_POLL_SECONDS: Final = 1.0
"""Each poll lists the pods of a namespace."""


@dataclass(frozen=True, slots=True)
class Workload:
    """A workload at one time."""

    namespace: str
    name: str
    controller: PodController
    pods: tuple[Json, ...]
    """Its pods, including those that are being deleted, but not those whose containers have ended for good."""

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}"

    @property
    def current_pods(self) -> list[Json]:
        """The pods that are not being deleted."""
        return [pod for pod in self.pods if "deletionTimestamp" not in pod["metadata"]]

    @property
    def ready_count(self) -> int:
        """The number of pods that get new connections."""
        return sum(map(is_pod_ready, self.pods))


def read_workload(server: Kubernetes, namespace: str, name: str, controller: PodController) -> Workload:
    """Return a workload with the pods of all its releases. Raises `ApiServerFailed`."""
    pods = (
        pod
        for pod in list_pods(server, namespace, {})
        if workload_of(pod) == (name, controller) and pod["status"].get("phase") not in ("Succeeded", "Failed")
    )
    return Workload(namespace, name, controller, tuple(pods))


def read_steady_workload(server: Kubernetes, pod: Pod) -> Workload:
    """Return the workload of a pod. Raises `Refused` if nothing would replace the pod, or others are not ready."""
    name, controller = workload_of(fetch_pod(server, pod))
    if controller is None:
        raise Refused(f"no controller would replace the pod {pod}", hint="run it in a Deployment or a StatefulSet")
    workload = read_workload(server, pod.namespace, name, controller)
    if workload.ready_count < len(workload.current_pods):
        raise Refused(
            f"only {workload.ready_count} of the {len(workload.current_pods)} pods of {workload} are ready",
            hint=InspectWith(f"kubectl get pods -n {pod.namespace}", "them"),
        )
    return workload


def traits_of_workload(workload: Workload) -> Iterator[WorkloadTrait]:
    """Yield what the pods of a workload show about how it bears their replacement."""
    if len(workload.current_pods) == 1:
        yield WorkloadTrait.ONE_REPLICA
    for pod in workload.current_pods[:1]:
        if any("persistentVolumeClaim" in volume for volume in pod["spec"].get("volumes", ())):
            yield WorkloadTrait.CLAIM
        # A mesh's sidecar brings a hook and a probe of its own, which say nothing about the program beside it.
        containers = list(long_running_containers(pod["spec"]).values())
        serving = [container for container in containers if container.get("ports")] or containers[:1]
        if not all("preStop" in container.get("lifecycle", {}) for container in serving):
            yield WorkloadTrait.NO_PRE_STOP
        if not all("readinessProbe" in container for container in serving):
            yield WorkloadTrait.NO_READINESS_PROBE


@dataclass(slots=True)
class Replacement:
    """The progress of one injection."""

    before: Workload
    old_uids: frozenset[str]
    """The pods that are to be replaced."""
    traits: frozenset[WorkloadTrait]
    stopped_uids: set[str] = field(default_factory=set)
    is_complete: bool = False
    next_poll_at: float = 0.0

    def update(self, workload: Workload) -> None:
        """Note how far the replacement has got. It is complete once the old pods are gone, and as many are ready."""
        self.stopped_uids |= self.old_uids - _uids(workload.current_pods)
        are_gone = self.old_uids.isdisjoint(_uids(workload.pods))
        self.is_complete = are_gone and workload.ready_count >= self.before.ready_count


def _uids(pods: Collection[Json]) -> set[str]:
    return {pod["metadata"]["uid"] for pod in pods}


class PodReplacement[P: ReplacementParameters](KubernetesFault[P], ABC):
    """A one-shot fault that has pods replaced. A subclass says which, and makes the request."""

    def __init__(self, catalog: FaultType, parameters: type[P], host: Host) -> None:
        super().__init__(catalog, parameters, host)
        self._planned: TargetCache[Replacement] = TargetCache()
        self._replacements: dict[tuple[str, str], Replacement] = {}

    @abstractmethod
    def plan(self, server: Kubernetes, pod: Pod, workload: Workload, node: NodeContext) -> tuple[str, Replacement]:
        """Return the target for a selected pod, and what is to happen to it. The call blocks, and raises `Refused`."""

    @abstractmethod
    async def request(self, key: str, target: str, replacement: Replacement) -> None:
        """Ask Kubernetes for the replacement. Raises `ApiServerFailed`."""

    def resolve(self, parameters: P, node: NodeContext) -> tuple[str, ...]:
        """Return the targets for the selected pods. Raises `NotFound` or `Refused`."""
        server = Kubernetes(in_cluster_url())
        plans = dict(self.plan(server, pod, read_steady_workload(server, pod), node) for pod in node.pods)
        for target, replacement in plans.items():
            self._planned[target] = replacement
        return tuple(sorted(plans))

    def traffic_access(self, parameters: P, target: str) -> TrafficAccess:
        """Return that pods are replaced. One with volumes holds data, so that is also the restart of a dependency."""
        replacement = self._planned[target]
        has_volumes = any(map(has_lasting_volumes, replacement.before.pods))
        return TrafficAccess(
            replaced_workload=f"the pods of {replacement.before}",
            restarted_dependency=f"{replacement.before}, which has volumes" if has_volumes else None,
        )

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Return no steps, because a replacement cannot be reverted."""
        return []

    async def inject(self, key: str, target: str, parameters: P, seed: int, lease_end: float) -> None:
        """Ask Kubernetes for the replacement, without waiting for it."""
        planned = self._planned[target]
        replacement = self._replacements[key, target] = Replacement(planned.before, planned.old_uids, planned.traits)
        try:
            await self.request(key, target, replacement)
        except ApiServerFailed as error:
            raise InjectionFailed(f"{target} cannot be replaced: {error}") from None

    async def has_targets_down(self, key: str) -> bool:
        """Return whether an old pod still exists, or fewer pods are ready than before."""
        replacements = [each for (own_key, _), each in self._replacements.items() if own_key == key]
        for replacement in replacements:
            if not replacement.is_complete and time.monotonic() >= replacement.next_poll_at:
                replacement.next_poll_at = time.monotonic() + _POLL_SECONDS
                before = replacement.before
                server = Kubernetes(in_cluster_url())
                now = await asyncio.to_thread(read_workload, server, before.namespace, before.name, before.controller)
                replacement.update(now)
        return not all(replacement.is_complete for replacement in replacements)

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return the number of pods that have been told to stop, and the traits of their workload."""
        replacement = self._replacements.get((key, target))
        if replacement is None:
            return {AFFECTED_COUNTER: 0}
        traits = {trait.value: 1 for trait in sorted(replacement.traits)}
        return {AFFECTED_COUNTER: len(replacement.stopped_uids), **traits}

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Return the same counters as `effects`. There is nothing to revert."""
        return await self.effects(key, target)

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection."""
        self._replacements.pop((key, target), None)
