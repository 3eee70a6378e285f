"""The `pod_evict` fault: a pod is evicted, as in the drain of its node."""

from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.workload_parameters import ReplacementParameters


class PodEvictParameters(ReplacementParameters):
    """Evicts the pods, as `kubectl drain` does. The step lasts until they are gone, and their replacements are ready.

    If a disruption budget forbids that for 30 seconds, the task is inconclusive.
    """


FAULT = HostFaultType(
    type="pod_evict",
    implementation="raftchaos.faults.kubernetes.pod_evict",
    kind="oneShot",
    parameters=PodEvictParameters,
    summary="pods are evicted, as far as their disruption budget allows",
    symptom="down",
    needs=("kubernetes",),
    revert_seconds=1.5,
    activity_phrase="when evicting it",
    example={"service": "shop/web"},
    affects_calls_unevenly=False,
    stays_on_host=False,
    moved_storage=frozenset({"memory"}),
    stays_in_pods=True,
    replaces_pods=True,
)
