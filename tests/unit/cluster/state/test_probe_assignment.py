"""Tests of the node that the tasks of a suite run choose for a check."""

from typing import Any

from raftchaos.cluster.state.probe_assignment import assigned_nodes
from raftchaos.cluster.state.tasks import Task
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.probes.spec.resolved import ResolvedProbe, SourcePolicy
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step

CELL = CellDefinition("shop", "redis", "slow", run_started_ms=1)
SERVICE_FAULT = ResolvedFault("partition", {"service": "shop"})


def chosen_nodes(fault: ResolvedFault, **changes: Any) -> set[str]:
    """Return the nodes that are chosen as the target and the leader vary."""
    nodes = StateMachineDriver().state.nodes
    observer = ResolvedProbe("shop", "service", {"service": "shop"}, {})
    experiment = orchestration("parallel", step("one", faults=(fault,)), steady_state=(observer,), **changes)
    tasks = [
        Task("t", experiment, (target,), 1, 0, 0, leader_at_submission=leader) for target in nodes for leader in nodes
    ]
    return {name for task in tasks for name in assigned_nodes(SourcePolicy.ONE, task, nodes)}


def test_the_cells_and_restarts_of_a_run_choose_the_same_node() -> None:
    assert chosen_nodes(SERVICE_FAULT, cell=CELL) == {"n1"}
    assert chosen_nodes(SERVICE_FAULT, consents=("restartService",)) == {"n1"}


def test_other_experiments_and_faults_on_a_whole_machine_avoid_the_target() -> None:
    assert chosen_nodes(SERVICE_FAULT) == {"n1", "n2", "n3"}
    assert chosen_nodes(ResolvedFault("cpu", {}), cell=CELL) == {"n1", "n2", "n3"}
