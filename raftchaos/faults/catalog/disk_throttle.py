"""The `disk_throttle` fault: the disk reads and writes of selected processes are rate-limited."""

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common.schema.base import document_fields
from raftchaos.common.schema.fault_type import PulseParameter
from raftchaos.common.schema.violations import MissingField, Violation
from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.process_selector import AbsolutePath, Bytes, RequiredProcessSelection

_MAX_OPERATIONS_PER_SECOND: Final = 10_000_000

Operations = Annotated[int, Meta(ge=1, le=_MAX_OPERATIONS_PER_SECOND)]
"""A limit on disk operations per second."""

IO_MAX_KEYS: Final = {
    "read_bytes_per_second": "rbps",
    "write_bytes_per_second": "wbps",
    "read_operations_per_second": "riops",
    "write_operations_per_second": "wiops",
}
"""A mapping from each rate-limit field to its key in the cgroup v2 file `io.max`."""


class DiskThrottleParameters(RequiredProcessSelection):
    """Limits the rate at which the control groups of the selected processes read from and write to one disk."""

    supports_pods = False

    path: Annotated[AbsolutePath, "Any file or folder on the disk to throttle."]
    read_bytes_per_second: Annotated[Bytes | None, "Maximum bytes read per second."] = None
    write_bytes_per_second: Annotated[Bytes | None, "Maximum bytes written per second."] = None
    read_operations_per_second: Annotated[Operations | None, "Maximum reads per second."] = None
    write_operations_per_second: Annotated[Operations | None, "Maximum writes per second."] = None
    pulse: PulseParameter = None

    def validate(self) -> Violation | None:
        if not self.io_max_limits():
            names = ", ".join(field.key for field in document_fields(type(self)) if field.name in IO_MAX_KEYS)
            return super().validate() or MissingField(f"at least one of {names}")
        return super().validate()

    def io_max_limits(self) -> dict[str, int]:
        """Return the limits that are set, by their keys in `io.max`."""
        return {key: getattr(self, name) for name, key in IO_MAX_KEYS.items() if getattr(self, name) is not None}


FAULT = HostFaultType(
    type="disk_throttle",
    implementation="raftchaos.faults.stress.disk_throttle",
    kind="continuous",
    parameters=DiskThrottleParameters,
    summary="the disk I/O of processes is slowed, using io.max of their control group",
    symptom="slow",
    needs=("ioController",),
    revert_seconds=0.5,
    activity_phrase="while throttling disk I/O",
    example={"name": "checkout*", "path": "/var/lib/checkout", "writeBytesPerSecond": 1_048_576},
    affects_calls_unevenly=False,
    moved_storage=frozenset(),
)
