"""The `memory_pressure` fault: the node runs low on memory."""

from __future__ import annotations

from typing import Annotated

from raftchaos.model.faults.base import FaultParameters, FaultType
from raftchaos.model.faults.process_selector import ConsumedBytes
from raftchaos.model.schema.values import PositivePercent
from raftchaos.model.schema.violations import FieldConflict, Violation


class MemoryPressureParameters(FaultParameters):
    """Allocates and holds memory.

    At least 256 MiB or 5% of the memory stays available, whichever is more. In a pod, 5% of the pod's memory limit
    stays available.
    """

    supports_pods = True

    bytes: Annotated[ConsumedBytes | None, "How many bytes are held, at least 1 MiB."] = None
    percent: Annotated[
        PositivePercent | None,
        "How much is held in percent of the machine's memory, or of the nearest limit of a control group that the "
        "peer is in, above 0, at most 100; less where others use the rest.",
    ] = None

    def validate(self) -> Violation | None:
        if (self.bytes is None) is (self.percent is None):
            return FieldConflict("either bytes or percent")
        return super().validate()


FAULT = FaultType(
    type="memory_pressure",
    kind="continuous",
    parameters=MemoryPressureParameters,
    summary="memory is used up, down to a floor that keeps the host alive",
    symptom="overloaded",
    revert_seconds=1.5,
    activity_phrase="while it was to be held",
    example={"percent": 50},
)
