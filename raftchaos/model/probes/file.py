"""The `file` probe, which checks a file on the node that runs the probe."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.probes.base import FilePath, PolledExpected, ProbeType, Regex, Text
from raftchaos.model.schema.base import SpecModel
from raftchaos.model.schema.violations import FieldConflict, Violation


class FileParameters(SpecModel):
    """The file to check."""

    path: Annotated[FilePath, "Its path."]


class FileExpected(PolledExpected):
    """The expected state of the file. All given fields must match.

    `contains` and `matches` require a file that every user of the machine may read.
    """

    contains: Annotated[Text | None, "Text that it contains."] = None
    matches: Annotated[
        Regex | None, "Regular expression (RE2) that matches somewhere in it; (?i) before it ignores case."
    ] = None
    exists: Annotated[bool, "Whether it exists; default true."] = True
    changed_within_seconds: Annotated[
        Annotated[float, Meta(gt=0, le=limits.MAX_DEADLINE)] | None, "It was changed within this many seconds."
    ] = None

    def validate(self) -> Violation | None:
        checks = (self.contains, self.matches, self.changed_within_seconds)
        if not self.exists and any(check is not None for check in checks):
            return FieldConflict("exists: false alone: nothing else can hold of a file that is not there")
        return None


PROBE = ProbeType(
    type="file",
    parameters=FileParameters,
    expect=FileExpected,
    summary="a file exists, has the right content, or was changed recently",
    example={"parameters": {"path": "/run/nginx.pid"}},
)
