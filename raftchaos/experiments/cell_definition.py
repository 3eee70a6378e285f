"""The cell of the result matrix that an experiment tests, in the form in which the cluster stores it."""

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.records.record import Count, Record

MAX_CELL_TEXT_LENGTH: Final = 320
"""The maximum length of each text that defines a cell. A Kubernetes workload with its namespace fits into it."""


_Text = Annotated[str, Meta(max_length=MAX_CELL_TEXT_LENGTH)]


class CellDefinition(Record, frozen=True, array_like=True):
    """The description of a cell in its experiment's annotations."""

    service: _Text
    dependency: _Text | None
    fault: Annotated[str, Meta(max_length=limits.MAX_NAME_LENGTH)]
    """A value of `FaultKind`."""
    acceptance: _Text | None = None
    """The reason for which a failure is accepted, or None if it is not."""
    run_started_ms: Count | None = None
    """The start of the `raftchaos run` that has submitted the experiment among others, which identifies that run."""
    source_digest: _Text | None = None
    """A hash of the documents that this run has read. `run --resume` repeats an experiment that was edited since."""

    def overlaps(self, other: CellDefinition) -> bool:
        """Return whether two cells have a service or a dependency in common, so that they must not run at once."""
        return bool({self.service, self.dependency} & {other.service, other.dependency} - {None})
