"""The `disk_fill` fault: a file system on the node runs low on space."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.faults.base import FaultParameters, FaultType
from raftchaos.model.faults.process_selector import AbsolutePath, ConsumedBytes
from raftchaos.model.schema.values import PositivePercent
from raftchaos.model.schema.violations import FieldConflict, Violation

_MIN_FREE_BYTES: Final = 16 * 1024 * 1024
_DEFAULT_FREE_BYTES: Final = 64 * 1024 * 1024


class DiskFillParameters(FaultParameters):
    """Fills a file system with a single file, which is removed when the fault is reverted."""

    supports_pods = True

    path: Annotated[
        AbsolutePath, "A folder on the file system to fill; the file is written there. In a pod, the path of a volume."
    ]
    bytes: Annotated[
        ConsumedBytes | None, "Bytes to fill at most, at least 1 MiB; 1 GiB unless this or percent is given."
    ] = None
    percent: Annotated[
        PositivePercent | None, "Fills the file system until `df` shows this part of it as used, in percent."
    ] = None
    leave_free_bytes: Annotated[
        int,
        Meta(ge=_MIN_FREE_BYTES, le=limits.MAX_FAULT_SPACE_BYTES),
        "Space that the fault always leaves free, in bytes, at least 16 MiB; default 64 MiB.",
    ] = _DEFAULT_FREE_BYTES

    def validate(self) -> Violation | None:
        if self.bytes is not None and self.percent is not None:
            return FieldConflict("bytes or percent, not both; percent: 100 fills all but leaveFreeBytes")
        return super().validate()


FAULT = FaultType(
    type="disk_fill",
    kind="continuous",
    parameters=DiskFillParameters,
    summary="a file system is filled, down to a floor; that of / or of the peer only if selfHarm is disarmed",
    symptom="overloaded",
    revert_seconds=1.5,
    activity_phrase="while it was to be filled",
    example={"path": "/var/lib/checkout"},
)
