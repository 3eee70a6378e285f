"""The `node_drain` fault, which cordons a Kubernetes node and evicts its pods.

Its parameters are defined in `raftchaos.faults.catalog.node_drain`.

The counter `affected` is the number of evicted pods. A pod that should have been evicted but is still in place at the
end counts as a miss, because a real drain would still be waiting for it.
"""

import logging
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from raftchaos.common.errors import ApiServerFailed, Refused
from raftchaos.common.network.kubernetes import HTTP_NOT_FOUND, Json, Kubernetes, in_cluster_url
from raftchaos.common.schema.names import FORBIDDEN_NAMESPACE
from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.base import EndedInjections, Host, NodeContext
from raftchaos.faults.catalog.node_drain import FAULT, NodeDrainParameters
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.kubernetes.authorization import ConsentChecker
from raftchaos.faults.kubernetes.eviction import RETRY_SECONDS, Obstacle, evict, obstacle_for
from raftchaos.faults.kubernetes.node_cordon import Cordon
from raftchaos.proxy.results.coverage import UNMATCHED_COUNTER, MissCause

log = logging.getLogger(__name__)

_NOT_ATTEMPTED: Final = Obstacle(MissCause.EVICTION_FAILED)


@dataclass(slots=True)
class _Drain:
    """The progress of one injection. Pods are identified by their UIDs.

    A worker thread changes these collections, so the event loop copies them before it iterates over them.
    """

    node: NodeContext
    is_active: bool = True
    evicted: set[str] = field(default_factory=set)
    exempt: set[str] = field(default_factory=set)
    """The pods that a drain leaves alone on purpose."""
    remaining: dict[str, Obstacle] = field(default_factory=dict)
    """The pods that should have been evicted, as of the latest attempt."""


class NodeDrain(Cordon[NodeDrainParameters]):
    """Drains the node on which this process runs. The target is `node:<name>`."""

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, NodeDrainParameters, host)
        self._drains: dict[tuple[str, str], _Drain] = {}
        """The progress of each injection, by its key and target."""
        self._resolved_node = NodeContext("", ())
        self._next_eviction_at = 0.0

    def resolve(self, parameters: NodeDrainParameters, node: NodeContext) -> tuple[str, ...]:
        """Return the node as the only target."""
        self._resolved_node = node
        return super().resolve(parameters, node)

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Return the step that uncordons the node, and record the context for which the injection was resolved."""
        self._drains.setdefault((key, target), _Drain(self._resolved_node, is_active=False))
        return super().undo_steps(key, target)

    async def inject(self, key: str, target: str, parameters: NodeDrainParameters, seed: int, lease_end: float) -> None:
        """Cordon the node. The pods are evicted later, by `ended_early`."""
        await super().inject(key, target, parameters, seed, lease_end)
        self._drains[key, target] = _Drain(self._drains[key, target].node)
        self._next_eviction_at = 0.0

    async def ended_early(self) -> EndedInjections:
        """Evict the remaining pods if an attempt is due, and return the injections whose node is no longer cordoned.

        The evictions happen here because this method is called periodically while the fault is active.
        """
        active_drains = [drain for drain in self._drains.values() if drain.is_active]
        if active_drains and time.monotonic() >= self._next_eviction_at:
            self._next_eviction_at = time.monotonic() + RETRY_SECONDS
            for drain in active_drains:
                await run_blocking(self._evict_all, drain)
        return await super().ended_early()

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Uncordon the node. The evicted pods do not return, but new ones may be scheduled."""
        drain = self._drains.get((key, target), _Drain(self._resolved_node))
        drain.is_active = False
        cordon_counters = await super().revert(key, target)
        return {
            **cordon_counters,
            **Counter(obstacle.cause.value for obstacle in list(drain.remaining.values())),
            UNMATCHED_COUNTER: len(drain.exempt),
            "evicted": len(drain.evicted),
            "affected": len(drain.evicted),
        }

    def miss_sources(self, key: str, target: str) -> Sequence[str]:
        """Return the budgets and errors that kept pods on the node, beginning with the target pods' namespaces."""
        drain = self._drains.get((key, target), _Drain(self._resolved_node))
        obstacles = set(drain.remaining.copy().values()) - {_NOT_ATTEMPTED}
        errors = sorted(obstacle.source for obstacle in obstacles if obstacle.cause is MissCause.EVICTION_FAILED)
        target_prefixes = tuple(f"{pod.namespace}/" for pod in drain.node.pods)
        budgets = sorted(
            (obstacle.source for obstacle in obstacles if obstacle.cause is MissCause.DISRUPTION_BUDGET),
            key=lambda budget: (not budget.startswith(target_prefixes), budget),
        )
        return [f"blocked by the disruption budget {', '.join(budgets)}", *errors] if budgets else errors

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection."""
        self._drains.pop((key, target), None)
        await super().forget(key, target)

    def _evict_all(self, drain: _Drain) -> None:
        """Request the eviction of every evictable pod on the node, stopping if the injection is reverted.

        This method runs in a worker thread. It records each eviction itself rather than returning a result, because the
        asyncio task that awaits it can be cancelled.
        """
        server = Kubernetes(in_cluster_url())
        try:
            pods = server.get(f"/api/v1/pods?fieldSelector=spec.nodeName%3D{self._host.kubernetes_node}")["items"]
        except ApiServerFailed as error:
            log.warning("cannot list the pods to evict, and will try again: %s", error)
            return
        pods_by_uid = {pod["metadata"]["uid"]: pod for pod in pods if "deletionTimestamp" not in pod["metadata"]}
        drain.exempt.update(uid for uid, pod in pods_by_uid.items() if _belongs_to_node(pod))
        drain.remaining = {
            uid: drain.remaining.get(uid, _NOT_ATTEMPTED) for uid in pods_by_uid if uid not in drain.exempt
        }
        consent = ConsentChecker(server)
        for uid in list(drain.remaining):
            if not drain.is_active:
                return
            _try_to_evict(server, consent, pods_by_uid[uid], drain)


def _belongs_to_node(pod: Json) -> bool:
    """Return whether a pod is a part of its node's infrastructure, which a drain leaves running."""
    metadata = pod["metadata"]
    is_bound_to_node = any(owner["kind"] in ("DaemonSet", "Node") for owner in metadata.get("ownerReferences", []))
    return is_bound_to_node or metadata["namespace"] == FORBIDDEN_NAMESPACE


def _try_to_evict(server: Kubernetes, consent: ConsentChecker, pod: Json, drain: _Drain) -> None:
    """Evict a pod unless it opts out of faults, and record the result in `drain`.

    Consent was checked before the injection. It is checked again, because the pod might have arrived on the node, or
    its namespace might have opted out, since then.
    """
    uid = pod["metadata"]["uid"]
    try:
        consent.check_on_consenting_node(pod, drain.node.protected_namespaces)
        evict(server, pod)
    except Refused:
        drain.exempt.add(uid)
    except ApiServerFailed as error:
        if error.status != HTTP_NOT_FOUND:  # Otherwise the pod is already gone.
            drain.remaining[uid] = obstacle_for(error, pod["metadata"]["namespace"])
            return
    else:
        drain.evicted.add(uid)
    drain.remaining.pop(uid, None)


def make(host: Host) -> NodeDrain:
    """Create the fault."""
    return NodeDrain(host)
