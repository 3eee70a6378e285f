"""The `scale` fault, which changes the replica count of a workload.

Its parameters are defined in `raftchaos.faults.catalog.scale`.
"""

from collections.abc import Iterator
from typing import Final

from raftchaos.common.errors import Refused
from raftchaos.common.network.kubernetes import Kubernetes, controller_of
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.catalog.scale import FAULT, ScaleParameters
from raftchaos.faults.kubernetes.patch_fault import PatchFault, ResourceChange, fetch_pod

_RESOURCE_BY_KIND: Final = {"Deployment": "deployments", "StatefulSet": "statefulsets", "ReplicaSet": "replicasets"}


class ScaleFault(PatchFault[ScaleParameters]):
    """Scales the controllers of pods. A target is `<kind>:<namespace>/<name>`, such as `deployment:shop/cart`."""

    def plan_changes(
        self, server: Kubernetes, parameters: ScaleParameters, node: NodeContext
    ) -> Iterator[tuple[str, ResourceChange]]:
        """For each pod, yield a change that sets the replica count of the pod's top-level controller."""
        for pod in node.pods:
            controller = controller_of(fetch_pod(server, pod)["metadata"])
            if controller is None:
                raise Refused(f"the pod {pod} has no controller that can be scaled (its controller: none)")
            kind, name = controller
            if kind == "ReplicaSet":
                replica_set = server.get(f"/apis/apps/v1/namespaces/{pod.namespace}/replicasets/{name}")["metadata"]
                kind, name = controller_of(replica_set) or controller
            if kind not in _RESOURCE_BY_KIND:
                raise Refused(f"the pod {pod} has no controller that can be scaled (its controller: {kind})")
            path = f"/apis/apps/v1/namespaces/{pod.namespace}/{_RESOURCE_BY_KIND[kind]}/{name}/scale"
            scale = server.get(path)
            replicas = scale["spec"].get("replicas", 0)
            if replicas == parameters.replicas:
                raise Refused(
                    f"the {kind} {pod.namespace}/{name} already has {replicas} replicas", hint="choose another count"
                )
            # Kubernetes omits the field when the count is zero. None stands for an absent field.
            before = {"/spec/replicas": replicas or None}
            after = {"/spec/replicas": parameters.replicas or None}
            yield (
                f"{kind.lower()}:{pod.namespace}/{name}",
                ResourceChange(path, name, scale["metadata"]["uid"], before, after),
            )


def make(host: Host) -> ScaleFault:
    """Create the fault."""
    return ScaleFault(FAULT, ScaleParameters, host)
