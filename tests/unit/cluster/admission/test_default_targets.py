"""Tests that an experiment without a target does not hit several hosts at once."""

from typing import Any

import pytest

from raftchaos.cluster.admission.default_targets import check_default_targets
from raftchaos.cluster.state_machine.commands import SubmitTask
from raftchaos.common.errors import Refused
from raftchaos.common.node_selection import TargetRule
from raftchaos.experiments.resolved import ResolvedOrchestration, SafetyLimits
from raftchaos.faults.spec.resolved import ResolvedFault
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step

CPU_LOAD = ResolvedFault("cpu_load", {})
LATENCY = ResolvedFault("latency", {})


def experiment(*faults: ResolvedFault, mode: str = "parallel", **changes: Any) -> ResolvedOrchestration:
    return orchestration(mode, step("one", faults=faults), **changes)


@pytest.mark.parametrize(
    ("candidate", "node_count", "is_refused"),
    [
        (experiment(CPU_LOAD), 3, True),
        (experiment(LATENCY, ResolvedFault("partition", {})), 2, True),
        (experiment(CPU_LOAD), 1, False),
        (experiment(CPU_LOAD, targets=TargetRule(percent=100)), 3, False),
        (experiment(CPU_LOAD, limits=SafetyLimits(max_nodes=3)), 3, False),
        (experiment(CPU_LOAD, mode="sequential"), 3, False),
        (experiment(LATENCY), 3, False),
        (experiment(ResolvedFault("partition", {"service": "shop"})), 3, False),
        (experiment(ResolvedFault("partition", {"dependency": "redis"})), 3, False),
    ],
)
def test_only_an_experiment_that_says_nothing_of_its_targets_is_refused(
    candidate: ResolvedOrchestration, node_count: int, is_refused: bool
) -> None:
    nodes = StateMachineDriver(node_count).state.nodes
    if is_refused:
        with pytest.raises(Refused, match=f"all {node_count} nodes"):
            check_default_targets(nodes, candidate)
    else:
        check_default_targets(nodes, candidate)


def test_the_log_still_admits_such_an_experiment_as_that_of_a_stored_schedule() -> None:
    cluster = StateMachineDriver(0)
    for name in ("n1", "n2", "n3"):
        cluster.must(cluster.registration(name, capabilities=["cpu_load"]))
    assert cluster.must(SubmitTask("stored", experiment(CPU_LOAD)))["targets"] == 3
