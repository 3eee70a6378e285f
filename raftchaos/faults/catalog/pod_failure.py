"""The `pod_failure` fault: pods continue to exist, but none of their containers runs."""

from raftchaos.common.schema.fault_type import FaultParameters
from raftchaos.faults.parameters.host_fault_type import HostFaultType


class PodFailureParameters(FaultParameters):
    """Replaces the containers' images with one that does not exist, so that they stop and the pod is not ready."""

    supports_pods = True
    requires_pods = True


FAULT = HostFaultType(
    type="pod_failure",
    implementation="raftchaos.faults.kubernetes.pod_failure",
    kind="continuous",
    parameters=PodFailureParameters,
    summary="pods stop running without being deleted",
    symptom="down",
    needs=("kubernetes",),
    revert_seconds=1.5,
    activity_phrase="while stopping its containers",
    affects_calls_unevenly=False,
    stays_on_host=False,
    moved_storage=frozenset({"memory"}),
    stays_in_pods=True,
)
