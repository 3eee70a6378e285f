"""The cell of an experiment that has run by itself, outside of a suite run."""

from typing import Final

from msgspec.structs import replace

from raftchaos.client.messages.matrix import Matrix
from raftchaos.experiments.cells import CellFinding, MatrixCell
from raftchaos.suites.report.history_text import history_notes
from raftchaos.suites.report.matrix_text import cell_subject, remarks
from raftchaos.verdicts.results.report import TaskReport

_NO_RESTART_NOTE: Final = (
    "An experiment that runs by itself is never followed by a restart, even with `restartService`. To let one decide, "
    "restart the service now, and run the experiment together with another, or with a suite.yaml."
)


def single_cell(report: TaskReport, acceptance: str | None, matrix: Matrix) -> MatrixCell | None:
    """Return the cell of a finished task with its acceptance and its earlier result, or None if it has no cell."""
    if report.cell is None:
        return None
    task = report.task
    stored = next((view for view in matrix.cells if view.task == task.id), None)
    # The task's own result is recorded a moment after its end, so it may or may not be among these.
    past_results = () if stored is None else (stored.conclusive, stored.previous)
    earlier = next((result for result in past_results if result is not None and result.task != task.id), None)
    return replace(report.cell, ended_ms=task.ended_ms, acceptance=acceptance, earlier=earlier)


def single_cell_notes(cell: MatrixCell) -> list[str]:
    """Return what the details of its task do not say about a cell: what to do, and what has changed."""
    needs_remark = cell.finding in (CellFinding.NOT_OBSERVED, CellFinding.WORK_NOT_SEEN)
    notes = [f"{remark.subject}: {remark.text} {remark.advice}" for remark in remarks([cell] if needs_remark else [])]
    if cell.finding is CellFinding.WORK_NOT_SEEN:
        notes.append(_NO_RESTART_NOTE)
    if not cell.is_applicable and cell.inapplicable_step is not None:
        notes.append(f"{cell_subject(cell.position)} does not apply: {cell.inapplicable_step}.")
    return [*notes, *history_notes([cell])]
