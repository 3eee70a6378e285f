"""Tests of which nodes may search which Prometheus for the moved metrics of a task."""

from typing import Any

from raftchaos.api.moved_metrics import _known_sources
from raftchaos.cluster.state.objectives import ObjectiveAccess
from raftchaos.cluster.state_machine.commands import ReportObjectiveAccess, SaveObjectives
from raftchaos.common.node_selection import TargetRule
from raftchaos.leader.planning.objective_probes import resolve_objectives
from raftchaos.probes.spec.resolved import ResolvedProbe
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration
from tests.support.sample_objectives import objective


def searching_nodes(environment_of_holder: str, **experiment_fields: Any) -> list[list[str]]:
    """Return the nodes of each source, for a task on n1 in a cluster where only n3 can query the objective."""
    driver = StateMachineDriver(3)
    driver.nodes["n3"].incarnation += 1
    driver.must(driver.registration("n3", environment=environment_of_holder))
    driver.must(SaveObjectives([objective("disks")]))
    access = ObjectiveAccess("disks", driver.state.objectives["disks"].revision, can_query=True)
    driver.must(ReportObjectiveAccess("n3", driver.nodes["n3"].incarnation, [access]))
    experiment = orchestration(targets=TargetRule(names=("n1",)), **experiment_fields)
    driver.accept("t", resolve_objectives(experiment, driver.state))
    return [list(source.nodes) for source in _known_sources(driver.state.tasks["t"], driver.state)]


def test_the_search_for_a_named_objective_runs_on_the_node_with_access() -> None:
    probe = ResolvedProbe("disks", "prometheus", {}, {}, objective="disks")
    assert searching_nodes("", steady_state=(probe,)) == [["n3"], ["n3"]]


def test_a_node_of_one_environment_does_not_search_for_the_task_of_another() -> None:
    assert searching_nodes("prod", environment="prod") == [["n3"]]
    assert searching_nodes("prod", environment="staging") == []
