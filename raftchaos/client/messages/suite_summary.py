"""The summary of a suite run, which stands above its table in every report."""

from enum import StrEnum

from raftchaos.common.schema.api_body import ApiObject
from raftchaos.experiments.cells import CellPosition, CellStatus, Harm, WeaknessCause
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
    """Whether the cell had passed, and is not accepted."""
    is_accepted: bool
    text: str
    """What happened, in sentences."""
    fix: str
    """What to do about it and where, in sentences. Code is between backticks."""


class Weakness(ApiObject, frozen=True, kw_only=True):
    """The failed cells that share a cause. The sentences are on the worst of them, and have code between backticks."""

    cause: WeaknessCause
    service: str
    """The service that needs the fix. It may be a caller of the tested one."""
    harm: Harm
    experiments: tuple[str, ...]
    """The cells, the worst first."""
    is_new: bool
    """Whether any of the failures is new."""
    is_accepted: bool
    title: str
    """The harm and its event, without a full stop, such as "Jobs stop after a 3 s outage of redis"."""
    action: str
    """What the test did."""
    impact: str
    """What the users met."""
    evidence: str
    urgent_step: str | None
    """What to do at once, if the service may still be broken."""
    fix_place: str
    """What the fix changes, as the end of "Fix in ...": `service`, or its callers."""
    fix: str
    other_causes: tuple[str, ...]
    """What else may be wrong, if the fix does not help."""


class LinkStatus(StrEnum):
    """The worst result of a link's cells. The most urgent status comes first."""

    FAILED = "failed"
    WEAKER = "weaker"
    ACCEPTED = "accepted"
    PARTLY_TESTED = "partlyTested"
    """No cell has failed, but some are inconclusive, outdated or have not run."""
    UNTESTED = "untested"
    GONE = "gone"
    PASSED = "passed"
    """Every cell that applies has passed."""


class LinkResult(ApiObject, frozen=True, kw_only=True):
    """A line on the map of the services."""

    service: str
    dependency: str | None
    """Null for the cells of the service's own instances, and for an untested service."""
    status: LinkStatus
    passed: int
    failed: int
    """It includes the accepted failures."""
    total: int
    """The number of cells that apply."""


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
    """In the order of their weaknesses."""
    cells: tuple[LabeledCell, ...]
    """All cells, in the order of the suite."""
    headline: str = ""
    """One or two sentences on what the users would suffer, and on what has become weaker or stronger."""
    weaknesses: tuple[Weakness, ...] = ()
    """The worst for the users comes first, and the accepted ones come last."""
    links: tuple[LinkResult, ...] = ()
    """Sorted by their status."""
