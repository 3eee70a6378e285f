"""The `file_descriptors` fault: selected processes, or the whole host, run low on file descriptors."""

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common.schema.fault_type import PulseParameter
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.process_selector import ProcessSelection

_MAX_DESCRIPTORS: Final = 1_000_000


class FileDescriptorsParameters(ProcessSelection):
    """Leaves the selected processes with few or no free file descriptors.

    If `count` is set, no process is selected. Instead, a separate process holds that many of the host's descriptors
    open.
    """

    leave_free: Annotated[
        int,
        Meta(ge=0, le=_MAX_DESCRIPTORS),
        "Number of additional files that each selected process may open, enforced through its soft limit; default 0.",
    ] = 0
    count: Annotated[
        Annotated[int, Meta(ge=1, le=_MAX_DESCRIPTORS)] | None,
        "Number of the host's file descriptors to hold open. Use this instead of selecting processes.",
    ] = None
    pulse: PulseParameter = None

    def validate(self) -> Violation | None:
        if (self.count is not None) is self.has_selector:
            return FieldConflict("either count or a process selector (pidFile, name, commandLine, port or container)")
        return super().validate()


FAULT = HostFaultType(
    type="file_descriptors",
    implementation="raftchaos.faults.stress.file_descriptors",
    kind="continuous",
    parameters=FileDescriptorsParameters,
    summary="processes cannot open more files or connections, or the host runs low on file descriptors",
    symptom="overloaded",
    revert_seconds=1.5,
    activity_phrase="while limiting file descriptors",
    example={"name": "checkout*"},
    affects_calls_unevenly=False,
    moved_storage=frozenset(),
    stays_in_pods=True,
    consumed_resource="files",
)
