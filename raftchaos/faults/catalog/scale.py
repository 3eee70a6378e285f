"""The `scale` fault: a Kubernetes Deployment or StatefulSet is scaled up or down."""

from typing import Annotated

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.fault_type import FaultParameters
from raftchaos.faults.parameters.host_fault_type import HostFaultType


class ScaleParameters(FaultParameters):
    """Changes the number of replicas of the Deployment or StatefulSet that owns the selected pods."""

    supports_pods = True
    requires_pods = True
    targets_controllers = True

    replicas: Annotated[
        int, Meta(ge=0, le=limits.MAX_STEP_PODS), "Number of replicas while the fault is active, 0 to 100; default 0."
    ] = 0


FAULT = HostFaultType(
    type="scale",
    implementation="raftchaos.faults.kubernetes.scale",
    kind="continuous",
    parameters=ScaleParameters,
    summary="a Deployment or StatefulSet is scaled down or up",
    symptom="down",
    needs=("kubernetes",),
    revert_seconds=1.5,
    activity_phrase="while scaling it",
    affects_calls_unevenly=False,
    stays_on_host=False,
    moved_storage=frozenset({"memory"}),
    stays_in_pods=True,
)
