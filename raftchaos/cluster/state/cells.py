"""The stored results of each cell of the result matrix (see `experiments.cells`).

Kinds of faults and outcomes are stored as text. The state machine never interprets them, and a release can add further
ones without changing the stored format.
"""

from typing import Annotated, Final

from msgspec import Meta
from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.records.record import Count, Record
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cell_definition import MAX_CELL_TEXT_LENGTH, CellDefinition

MAX_CELLS_BYTES: Final = 512 * 1024
"""The maximum encoded size of all cells, which is enough for about a thousand. The oldest are dropped beyond it."""
MAX_JUDGED_CELL_BYTES: Final = 3 * 1024
"""The maximum size of a judged cell. The `EntryResult` of a suite run has room for that, and for its own fields."""
MAX_JUDGED_CELLS_BYTES: Final = 256 * 1024
"""The maximum size of all judged cells, which is enough for some hundreds. A suite run keeps copies of its own."""
NOT_JUDGED: Final = b""
"""What is stored for a task that could not be judged, so that nobody waits for its cell."""
MAX_PAST_FIGURES: Final = 5
"""The number of results whose figures a cell keeps."""

_Text = Annotated[str, Meta(max_length=MAX_CELL_TEXT_LENGTH)]
_Name = Annotated[str, Meta(max_length=limits.MAX_NAME_LENGTH)]
_TaskId = Annotated[str, Meta(max_length=limits.MAX_TASK_ID_LENGTH)]


class CellResult(Record, frozen=True, array_like=True):
    """The result of one task for its cell."""

    task: _TaskId
    ended_ms: Count
    verdict: Verdict
    outcome: _Name
    """A value of `CellOutcome`."""
    release: _Text | None = None
    """The release of the service that was tested, if it was known."""
    was_interrupted: bool = False
    """Whether the task was cancelled or halted before it could show anything."""


class StoredFigures(Record, frozen=True, array_like=True):
    """The compact form of `CellFigures`."""

    failed_requests: Count | None = None
    requests: Count | None = None
    counted_ms: Count | None = None
    longest_wait_ms: Count | None = None
    recovery_ms: Count | None = None


_PastFigures = Annotated[tuple[StoredFigures, ...], Meta(max_length=MAX_PAST_FIGURES)]


class CellHistory(Record, frozen=True, array_like=True):
    """The results of a cell that still matter. A result is *conclusive* if it shows that the cell passes or fails."""

    latest: CellResult | None = None
    conclusive: CellResult | None = None
    """The latest conclusive result."""
    previous: CellResult | None = None
    """The conclusive result before that one."""
    failing_since_ms: Count | None = None
    """The time of the first failure since the cell last passed, or None if it is not known to fail."""
    before_interruption: CellResult | None = None
    """If the latest task was interrupted, the result that stood before it, unless that is a failure."""
    judgment: Annotated[bytes, Meta(max_length=MAX_JUDGED_CELL_BYTES)] | None = None
    """The judgment of the `standing` result without its grounds, in the encoding of `suites.judging`."""
    duration_ms: Count | None = None
    """How long the task of the latest conclusive result took."""
    source_digest: _Text | None = None
    """The version of the experiment to which the figures belong, if it is known."""
    usual_figures: _PastFigures = ()
    """The figures with which a new result is compared, oldest first."""
    weaker_figures: _PastFigures = ()
    """The figures of the results since then, all of which were worse. A single one is only a suspicion."""
    weaker_since_ms: Count | None = None
    """The time of the result that has confirmed that the cell is weaker, or None if it is not known to be."""

    @property
    def standing(self) -> CellResult | None:
        """The result that the matrix shows. Only a pass ends a failure, and an interrupted task ends nothing."""
        if self.conclusive is not None and self.conclusive.verdict is Verdict.FAILED:
            return self.conclusive
        return self.before_interruption or self.latest

    def after(self, result: CellResult, *, is_conclusive: bool) -> CellHistory:
        """Return the history with a further result. One that is not conclusive neither begins nor ends a failure."""
        if not is_conclusive:
            keeps_standing = result.was_interrupted and self.failing_since_ms is None
            return replace(self, latest=result, before_interruption=self.standing if keeps_standing else None)
        failing_since_ms = (self.failing_since_ms or result.ended_ms) if result.verdict is Verdict.FAILED else None
        return replace(
            self,
            latest=result,
            conclusive=result,
            previous=self.conclusive,
            failing_since_ms=failing_since_ms,
            before_interruption=None,
        )


CellKey = tuple[str, str, str, str, str | None, str]


def cell_key(experiment: str, environment: str, namespace: str, definition: CellDefinition) -> CellKey:
    """Return the identity of a cell. Two experiments at one position have a cell each, since they may disagree."""
    return experiment, environment, namespace, definition.service, definition.dependency, definition.fault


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
        """The identity of the cell."""
        return cell_key(self.experiment, self.environment, self.namespace, self.definition)

    @property
    def awaits_result(self) -> bool:
        """Whether the leader has yet to add the latest task to the history."""
        return self.history.latest is None or self.history.latest.task != self.task
