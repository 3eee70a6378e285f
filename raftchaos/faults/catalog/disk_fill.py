"""The `disk_fill` fault: a file system on the node runs low on space.

A safety check named `selfHarm` protects the root file system, and those on which the peer keeps its data and logs. An
experiment can disable that check.
"""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.fault_type import FaultParameters, FaultType
from raftchaos.common.schema.values import PositivePercent
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.faults.spec.process_selector import AbsolutePath, ConsumedBytes

_MIN_FREE_BYTES: Final = 16 * 1024 * 1024
_DEFAULT_FREE_BYTES: Final = 64 * 1024 * 1024


class DiskFillParameters(FaultParameters):
    """Fills a file system with a single file, which is removed when the fault is reverted."""

    supports_pods = True

    path: Annotated[
        AbsolutePath,
        "A folder on the file system to fill, in which the filler file is created. In a pod, the path of a volume.",
    ]
    bytes: Annotated[
        ConsumedBytes | None,
        "Maximum number of bytes to fill, at least 1 MiB; if both bytes and percent are omitted, 1 GiB.",
    ] = None
    percent: Annotated[
        PositivePercent | None, "Target usage in percent: the file system is filled until `df` reports this value."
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
    summary="a file system is almost filled; to fill the root file system or the peer's own, disable selfHarm",
    symptom="overloaded",
    revert_seconds=1.5,
    activity_phrase="while filling the disk",
    example={"path": "/var/lib/checkout"},
)
