"""The `disk_fill` fault: a file system on the node runs low on space, or out of it.

A safety check named `selfHarm` protects the root file system, and those on which the peer keeps its data and logs. An
experiment can disable that check.
"""

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.fault_type import FaultParameters
from raftchaos.common.schema.values import PositivePercent
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.process_selector import AbsolutePath, ConsumedBytes

_MIN_FREE_BYTES: Final = 16 * 1024 * 1024
_DEFAULT_FREE_BYTES: Final = 64 * 1024 * 1024
_FULL_PERCENT: Final = 100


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
        PositivePercent | None,
        "Target usage in percent: the file system is filled until `df` reports this value. "
        "Because leaveFreeBytes still applies, an experiment cannot pass with 100; use `full` for that.",
    ] = None
    full: Annotated[
        bool,
        "Whether to take all free space, including what is reserved for root or freed later, so that writes fail. This "
        "can stop a database; `--dry-run` names the programs that write there. Default false.",
    ] = False
    leave_free_bytes: Annotated[
        int,
        Meta(ge=_MIN_FREE_BYTES, le=limits.MAX_FAULT_SPACE_BYTES),
        "Space that the fault leaves free unless `full` is set, in bytes, at least 16 MiB; default 64 MiB.",
    ] = _DEFAULT_FREE_BYTES

    def validate(self) -> Violation | None:
        if self.bytes is not None and self.percent is not None:
            return FieldConflict("bytes or percent, not both")
        has_amount = self.bytes is not None or self.percent is not None or self.leave_free_bytes != _DEFAULT_FREE_BYTES
        if self.full and has_amount:
            return FieldConflict("full without bytes, percent and leaveFreeBytes, because it takes all free space")
        return super().validate()

    @property
    def asks_for_full_disk(self) -> bool:
        """Whether the experiment tests nothing unless writes fail."""
        return self.full or self.percent == _FULL_PERCENT


FAULT = HostFaultType(
    type="disk_fill",
    implementation="raftchaos.faults.stress.disk_fill",
    kind="continuous",
    parameters=DiskFillParameters,
    summary="a file system is filled, partly or completely; selfHarm protects the root file system and the peer's own",
    symptom="overloaded",
    revert_seconds=1.5,
    activity_phrase="while filling the disk",
    example={"path": "/var/lib/checkout"},
    affects_calls_unevenly=False,
    moved_storage=frozenset({"memory", "disk"}),
    consumed_resource="diskSpace",
)
