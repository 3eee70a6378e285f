"""The `node_drain` fault: the pods of a Kubernetes node are evicted."""

from raftchaos.common.schema.fault_type import FaultParameters
from raftchaos.faults.parameters.host_fault_type import HostFaultType


class NodeDrainParameters(FaultParameters):
    """Cordons the node and evicts its pods, as far as their disruption budgets allow.

    Pods of DaemonSets and pods in `kube-system` are not evicted.
    """

    supports_pods = True


FAULT = HostFaultType(
    type="node_drain",
    implementation="raftchaos.faults.kubernetes.node_drain",
    kind="continuous",
    parameters=NodeDrainParameters,
    summary="a Kubernetes node gets no new pods, and its pods are evicted",
    symptom="down",
    needs=("kubernetes",),
    revert_seconds=1.5,
    activity_phrase="while draining it",
    affects_calls_unevenly=False,
    stays_on_host=False,
    moved_storage=frozenset({"memory"}),
    acts_on_node_of_pods=True,
)
