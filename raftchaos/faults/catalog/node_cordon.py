"""The `node_cordon` fault: no new pods are scheduled on a Kubernetes node."""

from raftchaos.common.schema.fault_type import FaultParameters
from raftchaos.faults.parameters.host_fault_type import HostFaultType


class NodeCordonParameters(FaultParameters):
    """Marks the node as unschedulable. If the targets are pods, the nodes on which they run are marked."""

    supports_pods = True


FAULT = HostFaultType(
    type="node_cordon",
    implementation="raftchaos.faults.kubernetes.node_cordon",
    kind="continuous",
    parameters=NodeCordonParameters,
    summary="a Kubernetes node gets no new pods",
    symptom="down",
    needs=("kubernetes",),
    revert_seconds=1.5,
    activity_phrase="while cordoning it",
    affects_calls_unevenly=False,
    stays_on_host=False,
    moved_storage=frozenset(),
    acts_on_node_of_pods=True,
)
