"""The stored results of each cell of the result matrix (see `experiments.cells`).

Kinds of faults and outcomes are stored as text. The state machine never interprets them, and a release can add further
ones without changing the stored format.
"""

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.records.record import Count, Record
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cell_definition import CellDefinition

MAX_CELLS_BYTES: Final = 512 * 1024
"""The maximum encoded size of all cells, which is enough for about a thousand. The oldest are dropped beyond it."""
MAX_JUDGED_CELL_BYTES: Final = 3 * 1024
"""The maximum size of a judged cell. The `EntryResult` of a suite run has room for that, and for its own fields."""
MAX_JUDGED_CELLS_BYTES: Final = 256 * 1024
"""The maximum size of all judged cells, which is enough for some hundreds. A suite run keeps copies of its own."""
NOT_JUDGED: Final = b""
"""What is stored for a task that could not be judged, so that nobody waits for its cell."""

_Name = Annotated[str, Meta(max_length=limits.MAX_NAME_LENGTH)]
_TaskId = Annotated[str, Meta(max_length=limits.MAX_TASK_ID_LENGTH)]


class CellResult(Record, frozen=True, array_like=True):
    """The result of one task for its cell."""

    task: _TaskId
    ended_ms: Count
    verdict: Verdict
    outcome: _Name
    """A value of `CellOutcome`."""


class CellHistory(Record, frozen=True, array_like=True):
    """The results of a cell that still matter. A result is *conclusive* if it shows that the cell passes or fails."""

    latest: CellResult | None = None
    conclusive: CellResult | None = None
    """The latest conclusive result."""
    previous: CellResult | None = None
    """The conclusive result before that one."""
    failing_since_ms: Count | None = None
    """The time of the first failure since the cell last passed, or None if it is not known to fail."""

    def after(self, result: CellResult, *, is_conclusive: bool) -> CellHistory:
        """Return the history with a further result. One that is not conclusive neither begins nor ends a failure."""
        if not is_conclusive:
            return CellHistory(result, self.conclusive, self.previous, self.failing_since_ms)
        failing_since_ms = (self.failing_since_ms or result.ended_ms) if result.verdict is Verdict.FAILED else None
        return CellHistory(result, result, self.conclusive, failing_since_ms)


CellKey = tuple[str, str, str, str, str | None, str]


class StoredCell(Record, frozen=True, array_like=True):
    """A cell in the replicated state."""

    experiment: _Name
    environment: _Name
    namespace: _Name
    definition: CellDefinition
    """The definition in the latest task. If no run has submitted that task, `run_started_ms` is the earlier one."""
    task: _TaskId
    """The latest task that has finished."""
    history: CellHistory = CellHistory()

    @property
    def key(self) -> CellKey:
        """The identity of the cell. Two experiments at one position have a cell each, since they may disagree."""
        cell = self.definition
        return self.experiment, self.environment, self.namespace, cell.service, cell.dependency, cell.fault

    @property
    def awaits_result(self) -> bool:
        """Whether the leader has yet to add the latest task to the history."""
        return self.history.latest is None or self.history.latest.task != self.task
