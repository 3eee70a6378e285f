"""The `node_cordon` fault, which marks a Kubernetes node as unschedulable.

Its parameters are defined in `raftchaos.faults.catalog.node_cordon`.
"""

from collections.abc import Iterator

from raftchaos.common.errors import Refused
from raftchaos.common.network.kubernetes import Kubernetes
from raftchaos.common.schema.fault_type import Parameters
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.catalog.node_cordon import FAULT, NodeCordonParameters
from raftchaos.faults.kubernetes.patch_fault import PatchFault, ResourceChange


class Cordon[P: Parameters](PatchFault[P]):
    """Cordons the node on which this process runs. The target is `node:<name>`."""

    def plan_changes(
        self, server: Kubernetes, parameters: P, node: NodeContext
    ) -> Iterator[tuple[str, ResourceChange]]:
        """Yield the change that cordons the node. Raises `Refused` if it is already cordoned."""
        name = self._host.kubernetes_node
        resource = server.get(f"/api/v1/nodes/{name}")
        if resource["spec"].get("unschedulable"):
            raise Refused(f"the node {name} is already cordoned", hint=f"kubectl uncordon {name}")
        pointer = "/spec/unschedulable"
        change = ResourceChange(
            f"/api/v1/nodes/{name}", name, resource["metadata"]["uid"], {pointer: None}, {pointer: True}
        )
        yield f"node:{name}", change


def make(host: Host) -> Cordon[NodeCordonParameters]:
    """Create the fault."""
    return Cordon(FAULT, NodeCordonParameters, host)
