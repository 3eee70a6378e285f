"""The `pod_restart` fault: a container is stopped, and the kubelet starts it again in the same pod."""

from typing import Annotated

from raftchaos.common.schema.values import ServiceName
from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.workload_parameters import WorkloadParameters


class PodRestartParameters(WorkloadParameters):
    """Stops the target container with SIGTERM, and after at most 15 seconds with SIGKILL. The kubelet starts it again.

    The pod keeps its network, so packet faults in the same step hold for the new process. Init containers do not run.
    """

    service: Annotated[
        ServiceName, "The workload, as `raftchaos discover` names it. Requires `safety: {allow: [restartService]}`."
    ]


FAULT = HostFaultType(
    type="pod_restart",
    implementation="raftchaos.faults.kubernetes.pod_restart",
    kind="oneShot",
    parameters=PodRestartParameters,
    summary="a container is restarted within its pod",
    symptom="down",
    needs=("kubernetes",),
    revert_seconds=1.5,
    activity_phrase="when restarting it",
    example={"service": "shop/web"},
    affects_calls_unevenly=False,
    moved_storage=frozenset({"memory"}),
    stays_in_pods=True,
)
