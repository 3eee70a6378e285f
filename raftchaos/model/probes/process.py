"""The `process` probe, which checks that a program is running on the node that runs the probe."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from raftchaos.model.probes.base import PolledExpected, ProbeType, Text
from raftchaos.model.schema.base import SpecModel
from raftchaos.model.schema.violations import FieldConflict, MissingField, Violation

_Count = Annotated[int, Meta(ge=0, le=1_000_000)]


class ProcessParameters(SpecModel):
    """The processes to count. If both patterns are given, both must match."""

    name: Annotated[
        Text | None, "Pattern of the process name, or of its program's file name, such as nginx or java*."
    ] = None
    command_line: Annotated[
        Text | None, "Pattern of the whole command line, joined by spaces, such as *checkout.jar*."
    ] = None

    def validate(self) -> Violation | None:
        return MissingField("name or commandLine") if self.name is None and self.command_line is None else None


class ProcessExpected(PolledExpected):
    """The expected number of running processes. A frozen process does not count as running."""

    at_least: Annotated[_Count, "At least this many; default 1."] = 1
    at_most: Annotated[_Count | None, "At most this many; if omitted, any number."] = None

    def validate(self) -> Violation | None:
        if not self.at_least and self.at_most is None:
            return FieldConflict("atMost together with atLeast: 0, or it always holds")
        if self.at_most is not None and self.at_most < self.at_least:
            return FieldConflict(f"an atLeast of no more than {self.at_most}, which is atMost")
        return None


PROBE = ProbeType(
    type="process",
    parameters=ProcessParameters,
    expect=ProcessExpected,
    summary="a program runs",
    example={"parameters": {"name": "nginx"}},
    found_description="how many such processes there are",
)
