"""The stored results of each cell of the result matrix (see `experiments.cells`).

Kinds of faults and outcomes are stored as text. The state machine never interprets them, and a release can add further
ones without changing the stored format.
"""

from typing import Annotated, Final

from msgspec import Meta
from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.records.record import Count, Record, pack
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cell_definition import MAX_CELL_TEXT_LENGTH, CellDefinition

MAX_CELLS_BYTES: Final = 24 * 1024 * 1024
"""The maximum encoded size of all cells. It holds 20,000 with long names, and the grounds of thousands of failures."""
MAX_JUDGED_CELL_BYTES: Final = 3 * 1024
"""The maximum size of a judged cell. The `EntryResult` of a suite run has room for that, and for its own fields."""
MAX_JUDGED_CELLS_BYTES: Final = 2 * 1024 * 1024
"""The maximum size of the judged cells of the finished tasks. A standing failure keeps its grounds in its own cell."""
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
    """The conclusive result before that one, without its release."""
    failing_since_ms: Count | None = None
    """The time of the first failure since the cell last passed, or None if it is not known to fail."""
    before_interruption: CellResult | None = None
    """If the latest task was interrupted, the result that stood before it, unless that is a failure."""
    judgment: Annotated[bytes, Meta(max_length=MAX_JUDGED_CELL_BYTES)] | None = None
    """The judgment of the `standing` result without its grounds, in the encoding of `suites.judging`."""
    duration_ms: Count | None = None
    """How long the cell took in its latest turn, with its restarts and its repetition."""
    source_digest: _Text | None = None
    """The `CellDefinition.source_digest` of the latest conclusive result that a suite has got."""
    usual_figures: _PastFigures = ()
    """The figures with which a new result is compared, oldest first."""
    weaker_figures: _PastFigures = ()
    """The figures of the results since then, all of which were worse. A single one is only a suspicion."""
    weaker_since_ms: Count | None = None
    """The time of the result that has confirmed that the cell is weaker, or None if it is not known to be."""
    are_figures_of_failures: bool = False
    grounds: Annotated[bytes, Meta(max_length=MAX_JUDGED_CELL_BYTES)] | None = None
    """The encoded grounds of a standing failure. They are the first to go when the cells lack space."""
    experiment_version: _Name | None = None
    """The version of the experiment to which the figures belong, if it is known."""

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
            previous=self.conclusive and replace(self.conclusive, release=None),
            failing_since_ms=failing_since_ms,
            before_interruption=None,
        )


class CellAmendment(Record, frozen=True):
    """The judged cell of a task, completed with what a restart has shown."""

    task: _TaskId
    judged_cell: Annotated[bytes, Meta(max_length=MAX_JUDGED_CELL_BYTES)]
    history: CellHistory | None
    """None if a later task of the cell has ended."""


CellKey = tuple[str, str, str, str, str | None, str]


def cell_key(experiment: str, environment: str, namespace: str, definition: CellDefinition) -> CellKey:
    """Return the identity of a cell. Two experiments at one position have a cell each, since they may disagree."""
    namespace = cell_namespace(namespace, definition)
    return experiment, environment, namespace, definition.service, definition.dependency, definition.fault


def cell_namespace(namespace: str, definition: CellDefinition) -> str:
    """Return what the namespace of an experiment's document adds to the identity of its cell.

    It adds nothing if the service lies in it, so a Kubernetes resource and a file share the cell. Any other namespace
    gets a cell of its own, so that its tenant cannot write the results of another's service.
    """
    return "" if definition.service.startswith(f"{namespace}/") else namespace


class StoredCell(Record, frozen=True, array_like=True):
    """A cell in the replicated state."""

    experiment: _Name
    environment: _Name
    namespace: _Name
    """The result of `cell_namespace`."""
    definition: CellDefinition
    """The definition in the latest task. If no run has submitted that task, `run_started_ms` is the earlier one."""
    task: _TaskId
    """The latest task that has finished."""
    history: CellHistory = CellHistory()
    size_bytes: Count | None = None
    """The encoded size, so that no command has to encode all cells. None in a cell of a release before 0.6.0."""
    release: _Text | None = None
    """The release of the service in the latest task, if it was known."""

    def with_size(self) -> StoredCell:
        """Return the cell with its present size."""
        return replace(self, size_bytes=len(pack(replace(self, size_bytes=MAX_CELLS_BYTES))))

    @property
    def key(self) -> CellKey:
        """The identity of the cell."""
        cell = self.definition
        return self.experiment, self.environment, self.namespace, cell.service, cell.dependency, cell.fault

    def is_edited_in(self, definition: CellDefinition) -> bool:
        """Return whether a definition is of another version of the experiment. A single file's task has no digest."""
        return (self.definition.source_digest or self.history.source_digest) not in (None, definition.source_digest)

    @property
    def awaits_result(self) -> bool:
        """Whether the leader has yet to add the latest task to the history."""
        return self.history.latest is None or self.history.latest.task != self.task


def awaiting_cell(cells: dict[CellKey, StoredCell], task: str) -> StoredCell | None:
    """Return the cell that awaits the result of a task, if any. It is among the last, where the search begins."""
    return next((cell for cell in reversed(cells.values()) if cell.task == task and cell.awaits_result), None)
