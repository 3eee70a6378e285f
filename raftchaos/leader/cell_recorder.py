"""Judges the cell of each finished task once, however the task was started, and stores the result.

The replicated state shows which cells await a result, so a new leader completes what the old one has left.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Final

from raftchaos.cluster.state.cells import NOT_JUDGED, awaiting_cell
from raftchaos.cluster.state.task_summary import FinishedTask, decode_summary
from raftchaos.cluster.state_machine.commands import RecordCellResult
from raftchaos.common.errors import RaftchaosError
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.cells import CellPosition
from raftchaos.node.context import PeerContext
from raftchaos.node.observation.report_collector import ReportCollector
from raftchaos.node.wakeups import watch_state
from raftchaos.suites.judging.blame import with_marked_service
from raftchaos.suites.judging.history import add_result, position_of
from raftchaos.suites.judging.judge import judge_cell
from raftchaos.suites.judging.judged_cell import JudgedCell, encode_cell, unjudged_tasks

_RETRY_SECONDS: Final = 1.0

LOGGER = logging.getLogger(__name__)

CellJudge = Callable[[CellPosition, FinishedTask], Awaitable[JudgedCell]]


async def collect_and_judge(
    peer: PeerContext, reports: ReportCollector, position: CellPosition, summary: FinishedTask
) -> JudgedCell:
    """Ask the nodes for their records of a finished task, and judge its cell."""
    report = await reports.collect(summary, peer.state, peer.machine.applied_index, int(1000 * peer.clock.wall()))
    return with_marked_service(judge_cell(position, summary, report), report, peer.state)


class CellRecorder:
    """Proposes the results that cells await. It acts only on the Raft leader."""

    def __init__(self, peer: PeerContext, judge: CellJudge, *, acting: Callable[[], bool]) -> None:
        """Create the recorder. `acting` returns whether this peer leads."""
        self._peer = peer
        self._judge = judge
        self._acting = acting
        self._wake = watch_state(peer, lambda state: state.cells)

    async def run(self) -> None:
        """Record results until cancelled."""
        while True:
            self._wake.clear()
            tasks = unjudged_tasks(self._peer.state) if self._acting() else {}
            if not tasks:
                await self._wake.wait()
                continue
            task, definition = next(iter(tasks.items()))
            try:
                await self.record(task, definition)
            except RaftchaosError as error:  # The next iteration or the next leader retries.
                LOGGER.warning("the result of task=%s could not be recorded in its cell: %s", task, error)
                await asyncio.sleep(_RETRY_SECONDS)

    async def record(self, task: str, definition: CellDefinition) -> None:
        """Judge a task's cell, and store the result together with the history that it leads to."""
        term = self._peer.state.term
        summary = self._summary_of(task)
        judged = None if summary is None else await self._try_to_judge(definition, summary)
        # Meanwhile, a later task may have become the latest of the cell.
        history = None
        if cell := awaiting_cell(self._peer.state.cells, task):
            earlier = None if cell.history.latest is None else self._summary_of(cell.history.latest.task)
            history, judged = add_result(cell, summary, judged, int(1000 * self._peer.clock.wall()), earlier)
        encoded_cell = None if judged is None else encode_cell(judged)
        await self._peer.write(RecordCellResult(term, task, history, encoded_cell or NOT_JUDGED))

    def _summary_of(self, task: str) -> FinishedTask | None:
        encoded_summary = self._peer.state.finished_tasks.get(task)
        return None if encoded_summary is None else decode_summary(encoded_summary)

    async def _try_to_judge(self, definition: CellDefinition, summary: FinishedTask) -> JudgedCell | None:
        position = position_of(definition)
        try:
            return None if position is None else await self._judge(position, summary)
        except Exception:  # One task's data must not stop one leader after another.
            LOGGER.exception("could not judge the cell of task=%s", summary.id)
            return None
