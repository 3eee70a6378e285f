"""The `process` probe, which checks that a program is running on the node that runs the probe."""

from typing import Annotated

from msgspec import Meta

from raftchaos.common.schema.base import SpecModel
from raftchaos.common.schema.violations import FieldConflict, MissingField, Violation
from raftchaos.probes.catalog.base import EvidenceSource, PolledExpected, ProbeType, Text

_Count = Annotated[int, Meta(ge=0, le=1_000_000)]


class ProcessParameters(SpecModel):
    """The processes to count. If both patterns are given, both must match."""

    name: Annotated[
        Text | None, "Pattern for the process name or the executable's file name, such as nginx or java*."
    ] = None
    command_line: Annotated[
        Text | None, "Pattern for the whole command line, with arguments joined by spaces, such as *checkout.jar*."
    ] = None

    def validate(self) -> Violation | None:
        return MissingField("name or commandLine") if self.name is None and self.command_line is None else None


class ProcessExpected(PolledExpected):
    """The expected number of running processes. A frozen process does not count as running."""

    at_least: Annotated[_Count, "Minimum number of matching processes; default 1."] = 1
    at_most: Annotated[_Count | None, "Maximum number of matching processes; if omitted, there is no limit."] = None

    def validate(self) -> Violation | None:
        if not self.at_least and self.at_most is None:
            return FieldConflict("atMost when atLeast is 0; otherwise the probe could never fail")
        if self.at_most is not None and self.at_most < self.at_least:
            return FieldConflict(f"atLeast to be no more than atMost ({self.at_most})")
        return None


PROBE = ProbeType(
    type="process",
    source=EvidenceSource.INSPECTION,
    parameters=ProcessParameters,
    expect=ProcessExpected,
    summary="a program is running",
    example={"parameters": {"name": "nginx"}},
    found_description="the number of matching processes",
)
