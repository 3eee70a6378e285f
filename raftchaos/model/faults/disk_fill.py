"""The `disk_fill` fault: a file system on the node runs low on space."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.parameters import FaultParameters, FaultType
from raftchaos.model.parameters.selection import AbsolutePath, Room
from raftchaos.model.values import SomePercent
from raftchaos.model.violations import FieldConflict, Violation

_FAULT_DISK_FLOOR: Final = 16 * 1024 * 1024
_FAULT_DISK_LEFT: Final = 64 * 1024 * 1024


class DiskFillParameters(FaultParameters):
    """Fills a file system with a single file, which is removed when the fault is reverted."""

    in_pods = True

    path: Annotated[
        AbsolutePath, "A folder on the file system to fill; the file is written there. In a pod, the path of a volume."
    ]
    bytes: Annotated[Room | None, "Bytes to fill at most, at least 1 MiB; 1 GiB unless this or percent is given."] = (
        None
    )
    percent: Annotated[
        SomePercent | None, "Fills the file system until `df` shows this part of it as used, in percent."
    ] = None
    leave_free_bytes: Annotated[
        int,
        Meta(ge=_FAULT_DISK_FLOOR, le=limits.FAULT_SPACE),
        "Space that the fault always leaves free, in bytes, at least 16 MiB; default 64 MiB.",
    ] = _FAULT_DISK_LEFT

    def validate(self) -> Violation | None:
        if self.bytes is not None and self.percent is not None:
            return FieldConflict("bytes or percent, not both; percent: 100 fills all but leaveFreeBytes")
        return super().validate()


FAULT = FaultType(
    type="disk_fill",
    kind="continuous",
    parameters=DiskFillParameters,
    summary="a file system is filled, down to a floor; that of / or of the peer only if selfHarm is disarmed",
    shows="overloaded",
    revert_seconds=1.5,
    deed="while it was to be filled",
    example={"path": "/var/lib/checkout"},
)
