"""The summary of a suite run, which stands above its table in every report."""

from enum import StrEnum

from raftchaos.common.schema.api_body import ApiObject
from raftchaos.experiments.cells import CellPosition, CellStatus, Harm
from raftchaos.experiments.probe_summaries import RequestCounts


class TrendPoint(ApiObject, frozen=True, kw_only=True):
    """The share of the applicable cells that passed in one run."""

    run: str
    ended_ms: int
    passed: int
    applicable: int
    passed_share: float


class ChangeKind(StrEnum):
    """How a cell differs from when it last passed or failed. The most urgent kind comes first."""

    NEWLY_FAILED = "newlyFailed"
    WEAKER = "weaker"
    """The cell's figures are clearly worse than they used to be, twice in a row."""
    OTHER_OUTCOME = "otherOutcome"
    """The verdict is the same as before."""
    UNDECIDED = "undecided"
    """The cell is inconclusive, or does not apply."""
    NEWLY_PASSED = "newlyPassed"


class CellChange(ApiObject, frozen=True, kw_only=True):
    """A cell whose result has changed."""

    experiment: str
    position: CellPosition
    kind: ChangeKind
    text: str
    """The present and the earlier result, as a clause."""


class RankedFailure(ApiObject, frozen=True, kw_only=True):
    """A cell that has failed."""

    experiment: str
    position: CellPosition
    harm: Harm
    requests: RequestCounts | None
    is_new: bool
    """Whether the cell had passed before."""
    is_accepted: bool
    text: str
    """What happened, beginning with the cell's label."""
    fix: str
    """What to do about it, in sentences. Code is between backticks."""


class LabeledCell(ApiObject, frozen=True, kw_only=True):
    """What the result matrix shows of a cell."""

    experiment: str
    status: CellStatus
    label: str
    """The result in a few words, such as "recovered, 14 errors"."""


class SuiteSummary(ApiObject, frozen=True, kw_only=True):
    """What a team should know of a suite run. An old run of which only the counts are kept has no cells to list."""

    passed_share: float | None
    """The share of the applicable cells that passed, from 0 to 1, or null if none was tested or the run goes on."""
    trend: tuple[TrendPoint, ...]
    """The kept uninterrupted runs that have a share, ending with this one. Empty unless this is such a run."""
    changes: tuple[CellChange, ...]
    """Sorted by their kind."""
    failures: tuple[RankedFailure, ...]
    """Sorted by their harm, and then by their failed and late requests. The accepted ones come last."""
    cells: tuple[LabeledCell, ...]
    """All cells, in the order of the suite."""
