"""The fault node_drain: a node loses its pods. Its parameters are in `model.faults.node_drain`."""

from __future__ import annotations

import contextlib
import time
from typing import Final

from raftchaos.errors import ApiServerFailed
from raftchaos.faults.base import Host, Lost
from raftchaos.faults.node_cordon import Cordon
from raftchaos.faults.threads import blocking
from raftchaos.kubernetes import Json, Kubernetes, consent, server_of_pod
from raftchaos.model.faults.node_drain import FAULT, NodeDrainParameters
from raftchaos.model.names import NEVER

_AGAIN: Final = 5.0
"""Seconds until a pod is asked again whose disruption budget has allowed no eviction."""
_VERSIONS: Final = ("policy/v1", "policy/v1beta1")
"""Of an eviction; the second is for Kubernetes before 1.22."""
_UNKNOWN: Final = 400
"""The HTTP status for a version that the server does not know."""


class NodeDrain(Cordon[NodeDrainParameters]):
    """The target is `node:<name>`: the one that this peer is on."""

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, NodeDrainParameters, host)
        self._evicted: dict[tuple[str, str], set[str]] = {}
        """The UIDs of the pods that had to go, by use."""
        self._due = 0.0

    async def inject(self, key: str, target: str, parameters: NodeDrainParameters, seed: int, lease_end: float) -> None:
        """Cordon it; then the pods are evicted, one after another."""
        await super().inject(key, target, parameters, seed, lease_end)
        self._evicted[key, target], self._due = set(), 0.0

    async def lost(self) -> Lost:
        """Loses nothing: evicts the pods that are still there."""
        if self._evicted and time.monotonic() >= self._due:
            self._due = time.monotonic() + _AGAIN
            for use in list(self._evicted):
                await blocking(self._evict_all, use)
        return await super().lost()

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Uncordon it. The pods do not come back; others may."""
        gone = len(self._evicted.pop((key, target), ()))
        return {**await super().revert(key, target), "evicted": gone, "touched": gone}

    def _evict_all(self, use: tuple[str, str]) -> None:
        """Ask for the eviction of every pod of the node that may go, until the use is reverted. Notes the UIDs of those
        that do: here, in the thread, as the caller may be cancelled meanwhile."""
        server = Kubernetes(server_of_pod())
        with contextlib.suppress(ApiServerFailed):
            there = server.get(f"/api/v1/pods?fieldSelector=spec.nodeName%3D{self._host.kubernetes_node}")["items"]
            for pod in filter(_may_go, there):
                evicted = self._evicted.get(use)
                if evicted is None:
                    return
                if _evict(server, pod):
                    evicted.add(pod["metadata"]["uid"])


def _may_go(pod: Json) -> bool:
    """Not if it says no itself: it may have come after the node was asked."""
    metadata = pod["metadata"]
    by_daemon = any(owner["kind"] in ("DaemonSet", "Node") for owner in metadata.get("ownerReferences", []))
    stays = by_daemon or metadata["namespace"] == NEVER or consent(pod, "enabled") != "enabled"
    return not (stays or "deletionTimestamp" in metadata)


def _evict(server: Kubernetes, pod: Json) -> bool:
    """Whether a pod goes: its disruption budget may not allow it now."""
    metadata = {name: pod["metadata"][name] for name in ("name", "namespace")}
    path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}/eviction"
    for version in _VERSIONS:
        try:
            server.ask("POST", path, {"apiVersion": version, "kind": "Eviction", "metadata": metadata})
        except ApiServerFailed as error:
            if error.status != _UNKNOWN:
                return False
        else:
            return True
    return False


def make(host: Host) -> NodeDrain:
    """The fault."""
    return NodeDrain(host)
