"""The `pod_rollout` fault: a workload's controller replaces all of its pods with the same release."""

from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.workload_parameters import ReplacementParameters


class PodRolloutParameters(ReplacementParameters):
    """Makes a Deployment, StatefulSet, DaemonSet or Argo Rollout replace all of its pods.

    It is refused if the strategy lets more than `maxPods` be unavailable at once. No field that Argo CD or Flux
    compares is changed. It cannot be halted.
    """

    targets_controllers = True


FAULT = HostFaultType(
    type="pod_rollout",
    implementation="raftchaos.faults.kubernetes.pod_rollout",
    kind="oneShot",
    parameters=PodRolloutParameters,
    summary="all pods of a workload are replaced with the same release",
    symptom="down",
    needs=("kubernetes",),
    revert_seconds=1.5,
    activity_phrase="when rolling it out",
    example={"service": "shop/web"},
    affects_calls_unevenly=False,
    stays_on_host=False,
    moved_storage=frozenset({"memory"}),
    stays_in_pods=True,
    replaces_pods=True,
)
