"""Finds out whether a peer's Kubernetes node belongs to the control plane, so that target selection can spare it."""

import asyncio
import logging
from typing import Final

from raftchaos.common.errors import ApiServerFailed, HostEnvironmentError
from raftchaos.common.network.kubernetes import Json, Kubernetes
from raftchaos.common.node_selection import CONTROL_PLANE_LABEL, ControlPlane

_ROLE_KEYS: Final = frozenset(
    f"node-role.kubernetes.io/{role}" for role in ("control-plane", "master", "controlplane", "etcd")
)
"""The labels and taints with which kubeadm, k3s, OpenShift and RKE mark the nodes of the control plane."""
_DEDICATING_TAINTS: Final = _ROLE_KEYS | {"CriticalAddonsOnly"}
_RETRY_SECONDS: Final = 2.0
_CHECK_INTERVAL_SECONDS: Final = 15.0

log = logging.getLogger(__name__)


def control_plane_of(node: Json) -> ControlPlane | None:
    """Return how a Kubernetes node hosts the control plane, or None if it is a worker."""
    labels = node["metadata"].get("labels") or {}
    taints = {taint["key"] for taint in node["spec"].get("taints") or () if taint["effect"] != "PreferNoSchedule"}
    if _ROLE_KEYS.isdisjoint({*labels, *taints}):
        return None
    return ControlPlane.DEDICATED if taints & _DEDICATING_TAINTS else ControlPlane.SHARED


class NodeRole:
    """The role of this peer's Kubernetes node. The peer becomes a target by registering, so it must `load` it first."""

    def __init__(self, server: Kubernetes, node_name: str) -> None:
        self._server = server
        self._node_name = node_name
        self._control_plane: ControlPlane | None = None

    @property
    def labels(self) -> dict[str, str]:
        """The labels with which the peer registers its role."""
        return {} if self._control_plane is None else {CONTROL_PLANE_LABEL: self._control_plane.value}

    async def load(self) -> None:
        """Wait until the role is known."""
        self._control_plane = await self._read()

    async def watch(self) -> None:
        """Raise `HostEnvironmentError` when the role changes, since a peer registers its labels once for each start.

        kubeadm, for one, marks a node only after its kubelet has begun to run pods.
        """
        while await self._read() is self._control_plane:  # noqa: ASYNC110 - polls the API server
            await asyncio.sleep(_CHECK_INTERVAL_SECONDS)
        raise HostEnvironmentError(
            f"the control-plane labels or taints of the node {self._node_name} have changed",
            hint="Kubernetes restarts this peer, which then registers the new role",
        )

    async def _read(self) -> ControlPlane | None:
        has_warned = False
        while True:
            try:
                return control_plane_of(await asyncio.to_thread(self._server.get, f"/api/v1/nodes/{self._node_name}"))
            except ApiServerFailed as error:
                if not has_warned:
                    log.warning("cannot tell whether %s is a control-plane node: %s", self._node_name, error)
                has_warned = True
            await asyncio.sleep(_RETRY_SECONDS)
