"""The `pod_kill` fault: Kubernetes pods are deleted."""

from typing import Annotated

from msgspec import Meta

from raftchaos.common.schema.fault_type import OneShotParameters
from raftchaos.common.schema.values import ServiceName
from raftchaos.common.schema.violations import ExclusiveFields, FieldConflict, Violation
from raftchaos.faults.parameters.host_fault_type import HostFaultType


class PodKillParameters(OneShotParameters):
    """Deletes the pods; their controller creates new ones."""

    supports_pods = True
    requires_pods = True

    grace_seconds: Annotated[
        Annotated[int, Meta(ge=0, le=3600)] | None,
        "Time that the pod's processes have to exit, in seconds, 0 to 3600; if omitted, the pod's own grace period.",
    ] = None
    dependency: Annotated[
        ServiceName | None,
        "The workload to restart, as `raftchaos discover` names it. Only its pods are targeted, and only if they have "
        "a controller. If they are not replaced in time, the task is inconclusive. Requires "
        "`safety: {allow: [restartDependency]}`.",
    ] = None
    service: Annotated[
        ServiceName | None,
        "Like `dependency`, for the workload that is being tested. Requires `safety: {allow: [restartService]}`.",
    ] = None

    def validate(self) -> Violation | None:
        if self.dependency is not None and self.service is not None:
            return ExclusiveFields(("service", "dependency"))
        if (self.dependency or self.service) is not None and self.every is not None:
            return FieldConflict("service or dependency without every")
        return super().validate()


FAULT = HostFaultType(
    type="pod_kill",
    implementation="raftchaos.faults.kubernetes.pod_kill",
    kind="oneShot",
    parameters=PodKillParameters,
    summary="pods are deleted, once or repeatedly",
    symptom="down",
    needs=("kubernetes",),
    revert_seconds=1.5,
    activity_phrase="when deleting it",
    affects_calls_unevenly=False,
    stays_on_host=False,
    moved_storage=frozenset({"memory"}),
    stays_in_pods=True,
)
