"""The cell of an experiment that has run by itself, outside of a suite run."""

from msgspec.structs import replace

from raftchaos.client.messages.matrix import Matrix
from raftchaos.experiments.cells import MatrixCell
from raftchaos.verdicts.results.report import TaskReport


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
