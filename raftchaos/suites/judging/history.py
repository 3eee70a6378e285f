"""The history of a cell: how a task's result enters it, and how its stored texts are read back."""

from raftchaos.cluster.state.cells import CellHistory, CellResult, StoredCell
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.cells import (
    CellJudgment,
    CellOutcome,
    CellPosition,
    FaultKind,
    PastResult,
)


def next_history(
    cell: StoredCell, summary: FinishedTask | None, judgment: CellJudgment | None, now_ms: int
) -> CellHistory:
    """Return a cell's history with its latest task. If that could not be judged, only a failure counts.

    Args:
        summary: The task, or None if it has left the cluster's history.
    """
    ended_ms = now_ms if summary is None else summary.ended_ms
    if judgment is not None:
        result = CellResult(cell.task, ended_ms, judgment.verdict or Verdict.INCONCLUSIVE, judgment.outcome.value)
        return cell.history.after(result, is_conclusive=judgment.is_conclusive)
    has_failed = summary is not None and summary.verdict is Verdict.FAILED
    verdict = Verdict.FAILED if has_failed else Verdict.INCONCLUSIVE
    result = CellResult(cell.task, ended_ms, verdict, CellOutcome.UNKNOWN.value)
    return cell.history.after(result, is_conclusive=has_failed)


def position_of(definition: CellDefinition) -> CellPosition | None:
    """Return the position of a cell, or None if this release does not know its kind of fault."""
    if definition.fault not in tuple(FaultKind):
        return None
    return CellPosition(definition.service, definition.dependency, FaultKind(definition.fault))


def past_result(result: CellResult | None) -> PastResult | None:
    """Return a stored result of a cell, or None if there is none or this release does not know its outcome."""
    if result is None or result.outcome not in tuple(CellOutcome):
        return None
    return PastResult(result.task, result.ended_ms, result.verdict, CellOutcome(result.outcome))
