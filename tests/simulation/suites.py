"""What the leader learns about the cells and the nodes of a simulated suite."""

import zlib

from msgspec.structs import replace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.suite_runs import Comparison, SuiteEntry, SuiteRun
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.common.errors import NodeTooSlow
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import CellFinding, CellJudgment, CellOutcome, CellPosition, FaultKind
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.experiments.suites import ResolvedSuite
from raftchaos.suites.judging.judged_cell import Grounds, JudgedCell
lazy from tests.simulation.machine import Machine

RESTART = "restart"
"""The name of the experiment that restarts a service."""
BUSY_SHARE = 0.05
_PASSED = (Verdict.PASSED, CellOutcome.SURVIVED, None)
_TEMPORARY = (Verdict.INCONCLUSIVE, CellOutcome.UNKNOWN, CellFinding.SLOW_BEFORE)
_BROKEN = (Verdict.FAILED, CellOutcome.NOT_RECOVERED, CellFinding.STAYED_BROKEN)
_RESULTS = (_PASSED,) * 4 + (_BROKEN, _TEMPORARY)


def simulated_cell(summary: FinishedTask) -> CellJudgment:
    """Return the cell of a task named SERVICE-DEPENDENCY-FAULT. It is arbitrary, but the same for every leader."""
    service, dependency, fault = summary.name.split("-")
    is_complete = summary.status is TaskStatus.COMPLETED
    verdict, outcome, finding = _RESULTS[zlib.crc32(summary.id.encode()) % len(_RESULTS)] if is_complete else _TEMPORARY
    position = CellPosition(service, dependency, FaultKind(fault))
    return CellJudgment(position=position, experiment=summary.name, outcome=outcome, finding=finding, verdict=verdict)


class SimulatedSurroundings:
    """The answers that a leader gets from other nodes. Each takes time, in which the leader may be deposed."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._rng = machine.cluster.world.rng(f"suites {machine.name}")

    async def judge(self, position: CellPosition, summary: FinishedTask) -> JudgedCell:
        """Return the cell of a task, as if from the records of the nodes."""
        await self._machine.wait(0.01, 0.3)
        return JudgedCell(
            simulated_cell(summary),
            Grounds(status=summary.status, verdict=summary.verdict, explanation=summary.explanation),
        )

    async def compare(self, suite: ResolvedSuite) -> Comparison:
        """Find no difference between a suite and the system."""
        await self._machine.wait(0.01, 0.5)
        return Comparison()

    async def check_targets(self, task: str, experiment: ResolvedOrchestration) -> None:
        """Accept an experiment, unless a node happens to be busy."""
        await self._machine.wait(0.01, 0.5)
        if self._rng.random() < BUSY_SHARE:
            raise NodeTooSlow("a node is busy")


def simulated_restart(state: ClusterState, run: SuiteRun, entry: SuiteEntry) -> ResolvedOrchestration:
    """Return an experiment that stands for the restart of an entry's service."""
    assert run.suite is not None
    return replace(run.suite.experiment(entry.experiment), name=RESTART, cell=None)
