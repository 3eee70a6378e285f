"""The history of a cell: how a task's result enters it, and how its stored texts are read back."""

from msgspec.structs import replace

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
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.suites.judging.compact import encode_standing_judgment


def next_history(
    cell: StoredCell, summary: FinishedTask | None, judgment: CellJudgment | None, now_ms: int
) -> CellHistory:
    """Return a cell's history with its latest task. If that could not be judged, only a failure counts.

    Args:
        summary: The task, or None if it has left the cluster's history.
    """
    if judgment is None:
        is_conclusive = summary is not None and summary.verdict is Verdict.FAILED
        verdict = Verdict.FAILED if is_conclusive else Verdict.INCONCLUSIVE
    else:
        is_conclusive = judgment.is_conclusive
        verdict = judgment.verdict or Verdict.INCONCLUSIVE
    was_stopped = summary is not None and summary.status in (TaskStatus.CANCELLED, TaskStatus.HALTED)
    has_shown_something = is_conclusive or (judgment is not None and judgment.broken_service is not None)
    result = CellResult(
        task=cell.task,
        ended_ms=now_ms if summary is None else summary.ended_ms,
        verdict=verdict,
        outcome=(CellOutcome.UNKNOWN if judgment is None else judgment.outcome).value,
        release=cell.definition.release,
        was_interrupted=was_stopped and not has_shown_something,
    )
    history = cell.history.after(result, is_conclusive=is_conclusive)
    if history.standing is result:
        history = replace(history, judgment=None if judgment is None else encode_standing_judgment(judgment))
    if is_conclusive and summary is not None:
        history = replace(history, duration_ms=_duration_ms(summary))
    return history


def _duration_ms(summary: FinishedTask) -> int:
    # A task that has waited for its approval was submitted long before it began.
    began_ms = summary.started_ms if summary.approved_by else summary.submitted_ms
    return max(summary.ended_ms - began_ms, 0)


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
