"""The `file` probe, which checks a file on the node that runs the probe."""

from typing import Annotated

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.base import SpecModel
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.probes.catalog.base import EvidenceSource, FilePath, PolledExpected, ProbeType, Regex, Text


class FileParameters(SpecModel):
    """The file to check."""

    path: Annotated[FilePath, "Absolute path of the file."]


class FileExpected(PolledExpected):
    """The expected state of the file. All given fields must match.

    `contains` and `matches` require a file that every user of the machine may read.
    """

    contains: Annotated[Text | None, "A string that the file must contain."] = None
    matches: Annotated[
        Regex | None,
        "Regular expression (RE2) that must match somewhere in the file. Prefix it with (?i) to ignore case.",
    ] = None
    exists: Annotated[bool, "Whether the file must exist (true) or be absent (false); default true."] = True
    changed_within_seconds: Annotated[
        Annotated[float, Meta(gt=0, le=limits.MAX_DEADLINE)] | None,
        "Maximum time since the file was last modified, in seconds.",
    ] = None

    def validate(self) -> Violation | None:
        checks = (self.contains, self.matches, self.changed_within_seconds)
        if not self.exists and any(check is not None for check in checks):
            return FieldConflict(
                "exists: false alone, because a missing file has no content or modification time to check"
            )
        return None


PROBE = ProbeType(
    type="file",
    source=EvidenceSource.INSPECTION,
    parameters=FileParameters,
    expect=FileExpected,
    summary="a file exists, has the right content, or was changed recently",
    example={"parameters": {"path": "/run/nginx.pid"}},
)
