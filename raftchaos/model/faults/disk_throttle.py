"""The `disk_throttle` fault: the disk reads and writes of selected processes are rate-limited."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.model.parameters import FaultType, Pulses
from raftchaos.model.parameters.selection import AbsolutePath, Bytes, SelectedProcesses
from raftchaos.model.part import fields_of
from raftchaos.model.violations import MissingField, Violation

_FAULT_OPERATIONS: Final = 10_000_000

Operations = Annotated[int, Meta(ge=1, le=_FAULT_OPERATIONS)]

WORDS: Final = {
    "read_bytes_per_second": "rbps",
    "write_bytes_per_second": "wbps",
    "read_operations_per_second": "riops",
    "write_operations_per_second": "wiops",
}
"""The key of each limit in the cgroup v2 file `io.max`."""


class DiskThrottleParameters(SelectedProcesses):
    """Limits the rate at which the control groups of the selected processes read from and write to one disk."""

    in_pods = False

    path: Annotated[AbsolutePath, "A file or folder on the disk."]
    read_bytes_per_second: Annotated[Bytes | None, "Maximum bytes read per second."] = None
    write_bytes_per_second: Annotated[Bytes | None, "Maximum bytes written per second."] = None
    read_operations_per_second: Annotated[Operations | None, "Maximum reads per second."] = None
    write_operations_per_second: Annotated[Operations | None, "Maximum writes per second."] = None
    pulse: Pulses = None

    def validate(self) -> Violation | None:
        if not self.limits():
            names = ", ".join(field.word for field in fields_of(type(self)) if field.name in WORDS)
            return super().validate() or MissingField(f"at least one of {names}")
        return super().validate()

    def limits(self) -> dict[str, int]:
        """Return the limits that are set, by their keys in `io.max`."""
        return {key: getattr(self, name) for name, key in WORDS.items() if getattr(self, name) is not None}


FAULT = FaultType(
    type="disk_throttle",
    kind="continuous",
    parameters=DiskThrottleParameters,
    summary="processes read and write a disk more slowly, by io.max of their control group",
    shows="slow",
    needs=("ioController",),
    revert_seconds=0.5,
    deed="while it was to be throttled",
    example={"name": "checkout*", "path": "/var/lib/checkout", "writeBytesPerSecond": 1_048_576},
)
