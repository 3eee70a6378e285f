"""The history of a cell: how a task's result enters it, and how its stored texts are read back."""

from typing import NamedTuple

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
from raftchaos.suites.judging.judged_cell import JudgedCell, encode_grounds
from raftchaos.suites.judging.weakening import compare_figures


class RecordedResult(NamedTuple):
    """What the cluster stores for the latest task of a cell."""

    history: CellHistory
    judged: JudgedCell | None
    """The judged cell, which now says whether its figures are worse than those in the history."""


def add_result(
    cell: StoredCell,
    summary: FinishedTask | None,
    judged: JudgedCell | None,
    now_ms: int,
    earlier: FinishedTask | None = None,
) -> RecordedResult:
    """Add a cell's latest task to its history. If that could not be judged, only a failure counts.

    Args:
        summary: The task, or None if it has left the cluster's history.
        earlier: The same for the cell's task before that.
    """
    result = _result_of(cell, summary, judged.judgment if judged else None, now_ms)
    history = cell.history
    if judged is None:
        is_conclusive = result.verdict is Verdict.FAILED
    else:
        is_conclusive = judged.judgment.is_conclusive
        version = None if summary is None else summary.experiment_version
        history, weakening = compare_figures(history, judged.judgment, version, result.ended_ms)
        judged = replace(judged, judgment=replace(judged.judgment, weakening=weakening))
    if summary is not None and (is_conclusive or _has_taken_its_time(summary)):
        history = _with_duration(history, summary, earlier)
    return RecordedResult(_with_result(history, cell, judged, result, is_conclusive=is_conclusive), judged)


def amend_result(
    cell: StoredCell, summary: FinishedTask | None, judged: JudgedCell, restart: FinishedTask | None = None
) -> CellHistory:
    """Return the history of a cell whose latest result a restart has completed. It still counts as one result."""
    history = cell.history
    is_timed = summary is not None and _has_taken_its_time(summary)
    if restart is not None and is_timed and history.duration_ms is not None:
        history = replace(history, duration_ms=history.duration_ms + _duration_ms(restart))
    assert history.latest is not None
    result = _result_of(cell, summary, judged.judgment, history.latest.ended_ms)
    if history.conclusive is not None and history.conclusive.task == result.task:
        history = replace(history, conclusive=history.previous)
    return _with_result(history, cell, judged, result, is_conclusive=judged.judgment.is_conclusive)


def _with_result(
    history: CellHistory, cell: StoredCell, judged: JudgedCell | None, result: CellResult, *, is_conclusive: bool
) -> CellHistory:
    history = history.after(result, is_conclusive=is_conclusive)
    if history.standing is result:
        is_failure = is_conclusive and result.verdict is Verdict.FAILED
        history = replace(
            history,
            judgment=None if judged is None else encode_standing_judgment(judged.judgment),
            grounds=encode_grounds(judged.grounds) if is_failure and judged and judged.grounds else None,
        )
    if is_conclusive:
        history = replace(history, source_digest=cell.definition.source_digest or history.source_digest)
    return history


def _has_taken_its_time(summary: FinishedTask) -> bool:
    """Return whether a task has injected its faults, and nobody has stopped it."""
    return summary.has_injected and summary.status not in (TaskStatus.CANCELLED, TaskStatus.HALTED)


def _with_duration(history: CellHistory, summary: FinishedTask, earlier: FinishedTask | None) -> CellHistory:
    """Return the history with the time of a further task. A repetition adds to that of the first attempt."""
    earlier_ms = 0
    if earlier is not None and _are_of_one_run(earlier, summary):
        # After an attempt that has ended before its faults, the history still has the time of an earlier run.
        earlier_ms = (history.duration_ms or 0) if _has_taken_its_time(earlier) else _duration_ms(earlier)
    return replace(history, duration_ms=earlier_ms + _duration_ms(summary))


def _are_of_one_run(first: FinishedTask, second: FinishedTask) -> bool:
    if first.independence is None or second.independence is None:  # Only the task of a suite run has that.
        return False
    return first.independence.run == second.independence.run


def _result_of(
    cell: StoredCell, summary: FinishedTask | None, judgment: CellJudgment | None, now_ms: int
) -> CellResult:
    if judgment is None:
        has_shown_something = summary is not None and summary.verdict is Verdict.FAILED
        verdict = Verdict.FAILED if has_shown_something else Verdict.INCONCLUSIVE
    else:
        has_shown_something = judgment.is_conclusive or judgment.broken_service is not None
        verdict = judgment.verdict or Verdict.INCONCLUSIVE
    was_stopped = summary is not None and summary.status in (TaskStatus.CANCELLED, TaskStatus.HALTED)
    return CellResult(
        task=cell.task,
        ended_ms=now_ms if summary is None else summary.ended_ms,
        verdict=verdict,
        outcome=(CellOutcome.UNKNOWN if judgment is None else judgment.outcome).value,
        release=cell.release,
        was_interrupted=was_stopped and not has_shown_something,
    )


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
