"""The `file_descriptors` fault: selected processes, or the whole host, run low on file descriptors."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.model.faults.base import FaultType, PulseParameter
from raftchaos.model.faults.process_selector import ProcessSelection
from raftchaos.model.schema.violations import FieldConflict, Violation

_MAX_DESCRIPTORS: Final = 1_000_000


class FileDescriptorsParameters(ProcessSelection):
    """Leaves the selected processes few or no free file descriptors, or holds many open in a separate process."""

    leave: Annotated[
        int,
        Meta(ge=0, le=_MAX_DESCRIPTORS),
        "How many more files each selected process may open (its soft limit); default 0.",
    ] = 0
    count: Annotated[
        Annotated[int, Meta(ge=1, le=_MAX_DESCRIPTORS)] | None,
        "Instead of processes: how many of the host's file descriptors to hold.",
    ] = None
    pulse: PulseParameter = None

    def validate(self) -> Violation | None:
        if (self.count is not None) is self.has_selector:
            return FieldConflict("either count, or pidFile, name, commandLine, port or container")
        return super().validate()


FAULT = FaultType(
    type="file_descriptors",
    kind="continuous",
    parameters=FileDescriptorsParameters,
    summary="processes cannot open more files or connections, or the host runs low on file descriptors",
    symptom="overloaded",
    revert_seconds=1.5,
    activity_phrase="while its files were to be limited",
    example={"name": "checkout*"},
)
