"""The `node_drain` fault, which cordons a Kubernetes node and evicts its pods.

Its parameters are defined in `raftchaos.model.faults.host.node_drain`.

An *injection* is one use of the fault, identified by a key and a target. The counter `touched` is the number of evicted
pods.
"""

from __future__ import annotations

import contextlib
import time
from typing import Final

from raftchaos.errors import ApiServerFailed
from raftchaos.faults.base import EndedInjections, Host
from raftchaos.faults.kubernetes.node_cordon import Cordon
from raftchaos.kubernetes import Json, Kubernetes, consent_annotation, in_cluster_url
from raftchaos.model.faults.host.node_drain import FAULT, NodeDrainParameters
from raftchaos.model.schema.names import FORBIDDEN_NAMESPACE
from raftchaos.threads import run_blocking

_EVICTION_RETRY_SECONDS: Final = 5.0
"""The delay before retrying an eviction that a PodDisruptionBudget has blocked."""
_EVICTION_API_VERSIONS: Final = ("policy/v1", "policy/v1beta1")
"""The API versions to try for an eviction, in order. Kubernetes before 1.22 knows only the second."""
_UNKNOWN_VERSION_STATUS: Final = 400
"""The HTTP status for an API version that the server does not know."""


class NodeDrain(Cordon[NodeDrainParameters]):
    """Drains the node on which this process runs. The target is `node:<name>`."""

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, NodeDrainParameters, host)
        self._evicted_uids: dict[tuple[str, str], set[str]] = {}
        """The UIDs of the evicted pods, by the injection's key and target."""
        self._next_eviction_at = 0.0

    async def inject(self, key: str, target: str, parameters: NodeDrainParameters, seed: int, lease_end: float) -> None:
        """Cordon the node. The pods are evicted later, by `ended_early`."""
        await super().inject(key, target, parameters, seed, lease_end)
        self._evicted_uids[key, target] = set()
        self._next_eviction_at = 0.0

    async def ended_early(self) -> EndedInjections:
        """Evict the remaining pods if an attempt is due, and return no injections, since a drain never ends early.

        The evictions happen here because this method is called periodically while the fault is active.
        """
        if self._evicted_uids and time.monotonic() >= self._next_eviction_at:
            self._next_eviction_at = time.monotonic() + _EVICTION_RETRY_SECONDS
            for injection_id in list(self._evicted_uids):
                await run_blocking(self._evict_all, injection_id)
        return await super().ended_early()

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Uncordon the node. The evicted pods do not return, but new ones may be scheduled."""
        evicted_count = len(self._evicted_uids.pop((key, target), ()))
        return {**await super().revert(key, target), "evicted": evicted_count, "touched": evicted_count}

    def _evict_all(self, injection_id: tuple[str, str]) -> None:
        """Request the eviction of every evictable pod on the node, stopping if the injection is reverted.

        This method runs in a worker thread. It records each eviction itself rather than returning a result, because the
        asyncio task that awaits it can be canceled.
        """
        server = Kubernetes(in_cluster_url())
        with contextlib.suppress(ApiServerFailed):
            pods = server.get(f"/api/v1/pods?fieldSelector=spec.nodeName%3D{self._host.kubernetes_node}")["items"]
            for pod in filter(_is_evictable, pods):
                evicted = self._evicted_uids.get(injection_id)
                if evicted is None:
                    return
                if _evict(server, pod):
                    evicted.add(pod["metadata"]["uid"])


def _is_evictable(pod: Json) -> bool:
    """Return whether a pod may be evicted.

    A pod can opt out of faults with an annotation. The annotations were checked before the injection, but are checked
    again here because the pod might have arrived on the node since then.
    """
    metadata = pod["metadata"]
    is_bound_to_node = any(owner["kind"] in ("DaemonSet", "Node") for owner in metadata.get("ownerReferences", []))
    is_exempt = (
        is_bound_to_node
        or metadata["namespace"] == FORBIDDEN_NAMESPACE
        or consent_annotation(pod, "enabled") != "enabled"
    )
    return not (is_exempt or "deletionTimestamp" in metadata)


def _evict(server: Kubernetes, pod: Json) -> bool:
    """Request a pod's eviction, and return whether it was accepted. A PodDisruptionBudget can block it."""
    metadata = {name: pod["metadata"][name] for name in ("name", "namespace")}
    path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}/eviction"
    for version in _EVICTION_API_VERSIONS:
        try:
            server.request("POST", path, {"apiVersion": version, "kind": "Eviction", "metadata": metadata})
        except ApiServerFailed as error:
            if error.status != _UNKNOWN_VERSION_STATUS:
                return False
        else:
            return True
    return False


def make(host: Host) -> NodeDrain:
    """Create the fault."""
    return NodeDrain(host)
