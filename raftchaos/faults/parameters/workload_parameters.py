"""The parameters that the one-shot faults on a named Kubernetes workload share."""

from typing import Annotated

from raftchaos.common.schema.fault_type import OneShotParameters
from raftchaos.common.schema.values import ServiceName
from raftchaos.common.schema.violations import FieldConflict, Violation


class WorkloadParameters(OneShotParameters):
    """The parameters of a fault that ends the processes of a workload once, and waits for their successors."""

    supports_pods = True
    requires_pods = True

    def validate(self) -> Violation | None:
        return super().validate() if self.every is None else FieldConflict("service without every")


class ReplacementParameters(WorkloadParameters):
    """The parameters of a fault that makes Kubernetes replace pods, as it does in its daily work."""

    service: Annotated[
        ServiceName,
        "The workload, as `raftchaos discover` names it. All of its pods must be ready. Requires "
        "`safety: {allow: [replacePods]}`, and also restartDependency if they write to lasting volumes.",
    ]
