"""The `pod_evict` fault, which evicts pods as the drain of a node does.

Its parameters are defined in `raftchaos.faults.catalog.pod_evict`. A pod that its disruption budget keeps in place
counts as a miss, because a real drain would still be waiting for it.
"""

import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from raftchaos.common.errors import ApiServerFailed
from raftchaos.common.network.kubernetes import Kubernetes, in_cluster_url
from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.catalog.pod_evict import FAULT, PodEvictParameters
from raftchaos.faults.kubernetes import eviction
from raftchaos.faults.kubernetes.replacement import PodReplacement, Replacement, Workload, traits_of_workload
from raftchaos.faults.spec.resolved import Pod
from raftchaos.proxy.results.coverage import MissCause

_BUDGET_WAIT_SECONDS: Final = 30.0
"""All pods are ready when the fault begins, so a budget that has no room by this time never will."""


@dataclass(slots=True)
class _Blocked:
    """An eviction that a disruption budget has refused."""

    budget: str
    gives_up_at: float
    next_attempt_at: float


class PodEvict(PodReplacement[PodEvictParameters]):
    """A one-shot fault that evicts a pod. A target is `pod:<namespace>/<name>`."""

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, PodEvictParameters, host)
        self._blocked: dict[tuple[str, str], _Blocked] = {}

    def plan(self, server: Kubernetes, pod: Pod, workload: Workload, node: NodeContext) -> tuple[str, Replacement]:
        """Return the pod itself as the target."""
        return f"pod:{pod}", Replacement(workload, frozenset({pod.uid}), frozenset(traits_of_workload(workload)))

    async def request(self, key: str, target: str, replacement: Replacement) -> None:
        """Evict the pod, or note the budget that forbids it."""
        now = time.monotonic()
        earlier = self._blocked.get((key, target))
        if earlier is not None:
            earlier.next_attempt_at = now + eviction.RETRY_SECONDS
        (pod,) = (pod for pod in replacement.before.pods if pod["metadata"]["uid"] in replacement.old_uids)
        try:
            await run_blocking(eviction.evict, Kubernetes(in_cluster_url()), pod)
        except ApiServerFailed as error:
            obstacle = eviction.obstacle_for(error, replacement.before.namespace)
            if obstacle.cause is not MissCause.DISRUPTION_BUDGET:
                raise
            if earlier is None:
                self._blocked[key, target] = _Blocked(
                    obstacle.source, now + _BUDGET_WAIT_SECONDS, now + eviction.RETRY_SECONDS
                )
        else:
            self._blocked.pop((key, target), None)
            replacement.stopped_uids |= replacement.old_uids

    async def has_targets_down(self, key: str) -> bool:
        """Repeat the evictions that are due, and return whether one is still tried, or a replacement is incomplete."""
        for (own_key, target), blocked in list(self._blocked.items()):
            if own_key != key:
                continue
            replacement = self._replacements[key, target]
            if time.monotonic() >= blocked.gives_up_at:
                replacement.is_complete = True
            elif time.monotonic() >= blocked.next_attempt_at:
                await self.request(key, target, replacement)
        return await super().has_targets_down(key)

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return the counters of the replacement, or the miss if the pod is still blocked."""
        if (key, target) in self._blocked:
            return {"affected": 0, MissCause.DISRUPTION_BUDGET.value: 1}
        return await super().effects(key, target)

    def miss_sources(self, key: str, target: str) -> Sequence[str]:
        """Return the budget that has kept the pod in place, if any."""
        blocked = self._blocked.get((key, target))
        return () if blocked is None else [f"blocked by the disruption budget {blocked.budget}"]

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection."""
        self._blocked.pop((key, target), None)
        await super().forget(key, target)


def make(host: Host) -> PodEvict:
    """Create the fault."""
    return PodEvict(host)
