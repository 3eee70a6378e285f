"""The report of a finished task, with the cell that the leader has judged."""

import asyncio
from typing import Final

from msgspec.structs import replace

from raftchaos.api.context import CATCH_UP_POLL_SECONDS, Context
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.experiments.cells import CellPosition
from raftchaos.suites.judging.history import position_of
from raftchaos.suites.judging.judge import judge_cell
from raftchaos.suites.judging.judged_cell import cell_of_task, unjudged_tasks
from raftchaos.suites.report.cell_text import worded_cell
from raftchaos.verdicts.results.report import TaskReport

JUDGMENT_WAIT_SECONDS: Final = 3.0
"""How long a report waits for its cell. The leader asks the same nodes at the same time, so it is rarely behind."""


async def finished_report(context: Context, summary: FinishedTask) -> TaskReport:
    """Return the report of a finished task, without anomalies and moved metrics.

    Its cell is judged here only if the state has none: the task is old, or the cluster has no leader.
    """
    services = context.services
    report = await services.reports.collect(summary, services.state, services.applied_index, context.now_ms())
    loop = asyncio.get_running_loop()
    deadline = loop.time() + JUDGMENT_WAIT_SECONDS
    judged = cell_of_task(services.state, summary.id)
    while judged is None and summary.id in unjudged_tasks(services.state) and loop.time() < deadline:
        await asyncio.sleep(CATCH_UP_POLL_SECONDS)
        judged = cell_of_task(services.state, summary.id)
    if judged is None and (position := _position(context, report)):
        judged = judge_cell(position, summary, report)
    return report if judged is None else replace(report, cell=worded_cell(judged))


def _position(context: Context, report: TaskReport) -> CellPosition | None:
    """Return the position of a task's cell. If no node has recorded its experiment, the cell may still name it."""
    if report.experiment is None:
        cells = context.services.state.cells.values()
        definition = next((cell.definition for cell in cells if cell.task == report.task.id), None)
    else:
        definition = report.experiment.cell
    return None if definition is None else position_of(definition)
