"""The standing matrix: the result that each cell shows between runs, however its task was started.

That is the latest result, with two exceptions (see `CellHistory.standing`). Only a pass ends a failure. And a task that
was cancelled or halted has shown nothing, so the result before it stays, and goes on ageing. An inconclusive task that
ran to its end does replace a pass, because it may be the first sign of a problem.
"""

from contextlib import suppress

from raftchaos.cluster.state.cells import MAX_PAST_FIGURES, CellKey, CellResult, StoredCell
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import CellFigures, CellFinding, CellJudgment, CellOutcome, CellPosition
from raftchaos.suites.judging.compact import decode_standing_judgment, shown_figures
from raftchaos.suites.judging.history import position_of
from raftchaos.suites.judging.judged_cell import Grounds, JudgedCell, cell_of_task, decode_cell, decode_grounds


def standing_result(stored: StoredCell) -> CellResult | None:
    """Return the record of a cell's standing result, or None if no task of the cell has been judged yet."""
    return stored.history.standing


def standing_cell(state: ClusterState, stored: StoredCell) -> JudgedCell | None:
    """Return a cell's standing result, with its grounds while the state has them.

    It is None if the cell has no result yet, or if this release does not know its kind of fault.
    """
    result = stored.history.standing
    position = position_of(stored.definition)
    if result is None or position is None:
        return None
    if judged := decode_cell(state.judged_cells.get(result.task)):
        return judged
    if stored.history.judgment is not None:
        with suppress(ValueError):  # A later release has stored it.
            judgment = decode_standing_judgment(stored.history.judgment, position, stored.experiment, result.task)
            return JudgedCell(judgment, decode_grounds(stored.history.grounds))
    # Before 0.6.0, only the suite run kept what had happened in a failure.
    if result.verdict is Verdict.FAILED and (judged := cell_of_task(state, result.task)):
        return judged
    return JudgedCell(_judgment_from_record(position, stored.experiment, result), grounds=None)


def grounds_of_task(state: ClusterState, key: CellKey, task: str) -> Grounds | None:
    """Return the grounds of a cell's task, if that is recent or the cell's standing failure. It needs no search."""
    if task in state.judged_cells:
        judged = decode_cell(state.judged_cells[task])
        return None if judged is None else judged.grounds
    stored = state.cells.get(key)
    if stored is None or stored.history.standing is None or stored.history.standing.task != task:
        return None
    return decode_grounds(stored.history.grounds)


def past_figures(stored: StoredCell) -> tuple[CellFigures, ...]:
    """Return the figures of a cell's last few conclusive results, oldest first, for `MatrixCell.past_figures`."""
    figures = (*stored.history.usual_figures, *stored.history.weaker_figures)
    return tuple(map(shown_figures, figures[-MAX_PAST_FIGURES:]))


def _judgment_from_record(position: CellPosition, experiment: str, result: CellResult) -> CellJudgment:
    """Return what is known of a result whose judgment was not kept: its verdict and its outcome."""
    outcome = CellOutcome(result.outcome) if result.outcome in tuple(CellOutcome) else CellOutcome.UNKNOWN
    finding = None
    if result.verdict is Verdict.FAILED:
        finding = CellFinding.STAYED_BROKEN if outcome is CellOutcome.NOT_RECOVERED else CellFinding.REQUESTS_FAILED
    elif result.verdict is not Verdict.PASSED and outcome is not CellOutcome.NOT_APPLICABLE:
        finding = CellFinding.INCONCLUSIVE
    return CellJudgment(
        position=position,
        experiment=experiment,
        outcome=outcome,
        finding=finding,
        task=result.task,
        verdict=result.verdict,
    )
