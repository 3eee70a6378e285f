"""The response that lists the latest results of the cells of the result matrix."""

from raftchaos.common.schema.api_body import ApiObject, ApiResponse
from raftchaos.experiments.cells import CellPosition, PastResult


class CellView(ApiObject, frozen=True, kw_only=True):
    """The stored results of a cell. A result is *conclusive* if it shows that the cell passes or fails."""

    position: CellPosition
    experiment: str
    environment: str | None
    namespace: str | None
    task: str
    """The latest task that has finished. Its result becomes `latest` a moment later."""
    acceptance: str | None
    """The reason for which that task's experiment accepts a failure."""
    latest: PastResult | None
    conclusive: PastResult | None
    """The latest conclusive result."""
    previous: PastResult | None
    """The conclusive result before that one."""
    failing_since_ms: int | None
    """The time of the first failure since the cell last passed, or null if it is not known to fail."""
    run_started_ms: int | None
    """The start of the latest `raftchaos run` of several experiments that has reached this cell."""
    source_digest: str | None
    """A hash of the documents of `task`, or null if no such run has submitted that task."""


class RunningCell(ApiObject, frozen=True):
    """A cell whose task has begun and has not ended."""

    position: CellPosition
    environment: str | None
    task: str


class Matrix(ApiResponse, frozen=True, kw_only=True):
    """The cells that have run on this cluster, beginning with the one that ran longest ago."""

    cells: tuple[CellView, ...]
    running: tuple[RunningCell, ...]
