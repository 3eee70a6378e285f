"""Adds the result of each finished task to its cell of the result matrix, however the task was started.

The result is the cell that the task's report carries. The replicated state shows which cells await a result, so a new
leader completes what the old one has left.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from raftchaos.cluster.state.cells import CellHistory, CellResult, StoredCell
from raftchaos.cluster.state.task_summary import FinishedTask, decode_summary
from raftchaos.cluster.state_machine.commands import RecordCellResult
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import CellOutcome, MatrixCell
from raftchaos.node.context import PeerContext
from raftchaos.node.observation.report_collector import ReportCollector
from raftchaos.node.wakeups import watch_state

_RETRY_SECONDS: Final = 1.0

LOGGER = logging.getLogger(__name__)


class CellRecorder:
    """Proposes the results that cells await. It acts only on the Raft leader."""

    def __init__(self, peer: PeerContext, reports: ReportCollector, *, acting: Callable[[], bool]) -> None:
        """Create the recorder. `acting` returns whether this peer leads."""
        self._peer = peer
        self._acting = acting
        self._reports = reports
        self._wake = watch_state(peer, lambda state: state.cells)

    async def run(self) -> None:
        """Record results until cancelled."""
        while True:
            self._wake.clear()
            state = self._peer.state
            cell = next((cell for cell in state.cells.values() if cell.awaits_result), None) if self._acting() else None
            if cell is None:
                await self._wake.wait()
                continue
            history = await self._next_history(cell, state.finished_tasks.get(cell.task))
            try:
                await self._peer.write(RecordCellResult(state.term, cell.task, history))
            except RaftchaosError as error:  # The next iteration or the next leader retries.
                LOGGER.warning("the result of task=%s could not be recorded in its cell: %s", cell.task, error)
                await asyncio.sleep(_RETRY_SECONDS)

    async def _next_history(self, cell: StoredCell, encoded_summary: bytes | None) -> CellHistory:
        """Return a cell's history with its latest task. If that cannot be judged, only a failure counts."""
        if encoded_summary is None:
            now_ms = int(self._peer.clock.wall() * 1000)
            result = CellResult(cell.task, now_ms, Verdict.INCONCLUSIVE, CellOutcome.UNKNOWN.value)
            return cell.history.after(result, is_conclusive=False)
        summary = decode_summary(encoded_summary)
        judged = await self.reported_cell(summary)
        if judged is None:
            has_failed = summary.verdict is Verdict.FAILED
            verdict = Verdict.FAILED if has_failed else Verdict.INCONCLUSIVE
            result = CellResult(cell.task, summary.ended_ms, verdict, CellOutcome.UNKNOWN.value)
            return cell.history.after(result, is_conclusive=has_failed)
        result = CellResult(cell.task, summary.ended_ms, judged.verdict or summary.verdict, judged.outcome.value)
        return cell.history.after(result, is_conclusive=judged.is_conclusive)

    async def reported_cell(self, summary: FinishedTask) -> MatrixCell | None:
        """Return the cell in the report of a finished task, or None if the report has none or is not available."""
        peer = self._peer
        now_ms = int(1000 * peer.clock.wall())
        try:
            report = await self._reports.collect(summary, peer.state, peer.machine.applied_index, now_ms)
        except Exception:  # One task's data must not stop one leader after another.
            LOGGER.exception("could not collect the report of task=%s for its cell", summary.id)
            return None
        return report.cell
