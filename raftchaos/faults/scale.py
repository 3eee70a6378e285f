"""The `scale` fault, which changes the replica count of a workload.

Its parameters are defined in `raftchaos.model.faults.scale`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from raftchaos.errors import Refused
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.kubernetes.change import Change, ChangeFault, found_pod
from raftchaos.kubernetes import Kubernetes, maker_of
from raftchaos.model.faults.scale import FAULT, ScaleParameters

_SCALED: Final = {"Deployment": "deployments", "StatefulSet": "statefulsets", "ReplicaSet": "replicasets"}


class Scale(ChangeFault[ScaleParameters]):
    """Scales the controllers of pods. A target is `<kind>:<namespace>/<name>`, such as `deployment:shop/cart`."""

    def find(self, server: Kubernetes, parameters: ScaleParameters, node: NodeContext) -> Iterator[tuple[str, Change]]:
        """Yield a change of the replica count for the top-level controller of each pod."""
        for pod in node.pods:
            kind, name = maker_of(found_pod(server, pod)["metadata"])
            if kind == "ReplicaSet":
                replica_set = server.get(f"/apis/apps/v1/namespaces/{pod.namespace}/replicasets/{name}")["metadata"]
                kind, name = maker_of(replica_set) if maker_of(replica_set)[0] else (kind, name)
            if kind not in _SCALED:
                raise Refused(f"the pod {pod} was made by {kind or 'hand'}, which cannot be scaled")
            path = f"/apis/apps/v1/namespaces/{pod.namespace}/{_SCALED[kind]}/{name}/scale"
            scale = server.get(path)
            replicas = scale["spec"].get("replicas", 0)
            if replicas == parameters.replicas:
                raise Refused(
                    f"the {kind} {pod.namespace}/{name} has {replicas} replicas already", hint="choose another count"
                )
            # Kubernetes omits the field when the count is zero.
            before = {"/spec/replicas": replicas or None}
            after = {"/spec/replicas": parameters.replicas or None}
            yield f"{kind.lower()}:{pod.namespace}/{name}", Change(path, name, scale["metadata"]["uid"], before, after)


def make(host: Host) -> Scale:
    """Create the fault."""
    return Scale(FAULT, ScaleParameters, host)
