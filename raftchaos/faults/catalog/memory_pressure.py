"""The `memory_pressure` fault: the node runs low on memory.

The fault is injected by the peer on that node.
"""

from typing import Annotated

from raftchaos.common.schema.fault_type import FaultParameters
from raftchaos.common.schema.values import PositivePercent
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.process_selector import ConsumedBytes


class MemoryPressureParameters(FaultParameters):
    """Allocates and holds memory.

    At least 256 MiB or 5% of the memory stays available, whichever is more. In a pod, 5% of the pod's memory limit
    stays available.
    """

    supports_pods = True

    bytes: Annotated[ConsumedBytes | None, "Amount of memory to hold, in bytes, at least 1 MiB."] = None
    percent: Annotated[
        PositivePercent | None,
        "Amount of memory to hold, in percent, above 0, at most 100. The percentage refers to the machine's memory or, "
        "if a control group limits the peer's memory, to the limit of the nearest such group. The fault holds less if "
        "other processes leave too little memory free.",
    ] = None

    def validate(self) -> Violation | None:
        if (self.bytes is None) is (self.percent is None):
            return FieldConflict("either bytes or percent")
        return super().validate()


FAULT = HostFaultType(
    type="memory_pressure",
    implementation="raftchaos.faults.stress.memory_pressure",
    kind="continuous",
    parameters=MemoryPressureParameters,
    summary="memory is used up, except for a reserve that keeps the host alive",
    symptom="overloaded",
    revert_seconds=1.5,
    activity_phrase="during the memory pressure",
    example={"percent": 50},
    affects_calls_unevenly=False,
    moved_storage=frozenset({"memory"}),
    consumed_resource="memory",
)
