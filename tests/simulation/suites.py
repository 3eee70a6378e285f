"""What the leader learns about the cells and the nodes of a simulated suite."""

import zlib
from random import Random

from msgspec.structs import replace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.suite_runs import SuiteEntry, SuiteRun
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.common.errors import Busy, NodeTooSlow
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.cells import CellFinding, CellJudgment, CellOutcome, CellPosition, FaultKind
from raftchaos.experiments.resolved import ResolvedOrchestration, SafetyLimits
from raftchaos.experiments.statuses import CoordinationMode, TaskStatus
from raftchaos.faults.results.service_map import ServiceMap
from raftchaos.faults.spec.resolved import ResolvedFault, ResolvedStep
from raftchaos.suites.judging.judged_cell import Grounds, JudgedCell
from tests.simulation.effects import BURN
from tests.support.core.suite_cluster import system_of
lazy from tests.simulation.machine import Machine

RESTART = "restart"
"""The name of the experiment that restarts a service."""
BUSY_SHARE = 0.05
CALLS = {"front": ["shop"], "shop": ["db", "cache"], "mail": ["db"]}
"""The dependencies of each simulated service."""
TEAM_CALLS = {"wiki": ["pages"], "bank": ["ledger"], "blog": ["posts"], "feed": ["posts"]}
"""Further services, whose calls every watch sees. Only the last two have anything in common."""
SEEN_SHARE = 0.7
TASK_DEADLINE = 15.0
_PASSED = (Verdict.PASSED, CellOutcome.SURVIVED, None)
_TEMPORARY = (Verdict.INCONCLUSIVE, CellOutcome.UNKNOWN, CellFinding.SLOW_BEFORE)
_BROKEN = (Verdict.FAILED, CellOutcome.NOT_RECOVERED, CellFinding.STAYED_BROKEN)
_RESULTS = (_PASSED,) * 4 + (_BROKEN, _TEMPORARY)


def simulated_cell(summary: FinishedTask) -> CellJudgment:
    """Return the cell of a task named SERVICE-DEPENDENCY-FAULT. It is arbitrary, but the same for every leader."""
    service, dependency, fault = summary.name.split("-", 2)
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

    async def watch_services(self) -> ServiceMap:
        """Return a map that misses some of the calls, and may show new releases. Sometimes no node responds."""
        await self._machine.wait(0.01, 0.5)
        rng = self._rng
        if rng.random() < BUSY_SHARE:
            raise Busy("the nodes are watching already")
        calls = {service: [name for name in names if rng.random() < SEEN_SHARE] for service, names in CALLS.items()}
        releases = {service: rng.choice(("1", "1", "2")) for service in CALLS}
        return system_of(
            {**calls, **TEAM_CALLS, "db": [], "cache": []}, releases, protocol=rng.choice((None, None, "http"))
        )

    async def look_up_services(self, experiment: ResolvedOrchestration) -> ResolvedOrchestration:
        """Give a planned experiment a fault that the simulated nodes have, since they run no services."""
        if not experiment.services or experiment.cell is None:
            return experiment
        await self._machine.wait(0.01, 0.3)
        return replace(simulated_experiment(experiment.name, experiment.cell, self._rng), release=experiment.release)

    async def check_targets(self, task: str, experiment: ResolvedOrchestration) -> None:
        """Accept an experiment, unless a node happens to be busy."""
        await self._machine.wait(0.01, 0.5)
        if self._rng.random() < BUSY_SHARE:
            raise NodeTooSlow("a node is busy")


def simulated_experiment(name: str, cell: CellDefinition | None, rng: Random) -> ResolvedOrchestration:
    """Return a short experiment that the simulated nodes can run."""
    step = ResolvedStep("s0", "simulated", (ResolvedFault(BURN, {"part": "cpu"}),), rng.choice((0.2, 0.6, 2.0)))
    return ResolvedOrchestration(
        name=name,
        mode=CoordinationMode.PARALLEL,
        targets=TargetRule(count=rng.choice((1, 2))),
        steps=(step,),
        limits=SafetyLimits(),
        deadline_seconds=TASK_DEADLINE,
        seed=rng.randrange(1_000),
        cell=cell,
    )


def simulated_restart(state: ClusterState, run: SuiteRun, entry: SuiteEntry, service: str) -> ResolvedOrchestration:
    """Return an experiment that stands for the restart of an entry's service."""
    return simulated_experiment(RESTART, None, Random(entry.experiment))
