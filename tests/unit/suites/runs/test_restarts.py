"""Tests of the restarts that a suite run asks for."""

import msgspec
from msgspec.structs import replace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.suite_runs import EntryResult, SuiteEntry, SuiteRun
from raftchaos.common.node_selection import TargetRule
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.cells import CellOutcome, CellPosition, FaultKind, MatrixCell
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedProbe
from raftchaos.suites.runs.restarts import restart_after
from tests.support.core.state_machine_driver import orchestration, step
from tests.support.core.suite_cluster import planned_suite, suite_of


def selecting(service: str) -> ResolvedOrchestration:
    faults = (ResolvedFault("packet_delay", {"service": service, "dependency": "db"}),)
    return orchestration("parallel", step("one", faults=faults), cell=CellDefinition(service, "db", "slow"))


def test_a_service_is_restarted_where_it_was_seen_to_break() -> None:
    experiment = selecting("shop")
    position = CellPosition("shop", "db", FaultKind.SLOW)
    cell = MatrixCell(position=position, experiment=experiment.name, outcome=CellOutcome.NOT_RECOVERED, nodes=("n2",))
    result = EntryResult("task", 0, 1, msgspec.json.encode(cell), broken_service="shop")
    entry = SuiteEntry(experiment.name, cell=experiment.cell, result=result)
    restart = restart_after(ClusterState(), SuiteRun("run", "weekly", 0, suite_of(experiment), (entry,)), entry, "shop")
    assert (restart.targets.names, restart.services) == (("n2",), ["shop"])


def test_a_planned_service_is_restarted_by_its_command_even_if_no_cell_has_that() -> None:
    suite = planned_suite({"shop": {"dependencies": ["db"], "restartCommands": {"shop": "restart-shop --now"}}})
    entry = SuiteEntry("shop-db-slow", cell=CellDefinition("shop", "db", "slow"))
    restart = restart_after(ClusterState(), SuiteRun("run", "weekly", 0, suite, (entry,)), entry, "shop")
    assert list(restart.steps[0].faults[0].parameters["command"]) == ["restart-shop", "--now"]


def test_a_caller_is_restarted_only_as_an_experiment_with_the_consent_reaches_it() -> None:
    broken = replace(selecting("pool"), name="pool", consents=("restartService",))
    without = replace(selecting("shop"), name="without", targets=TargetRule(("n1",)))
    allowed = replace(selecting("shop"), name="allowed", targets=TargetRule(("n2",)), consents=("restartService",))
    entry = SuiteEntry(broken.name, cell=broken.cell)
    run = SuiteRun("run", "weekly", 0, suite_of(broken, without, allowed), (entry,))
    assert restart_after(ClusterState(), run, entry, "shop").targets.names == ("n2",)


def test_a_restart_derives_no_timeout_from_the_broken_service() -> None:
    page = ResolvedProbe("page", "http", {"url": "http://shop/"}, {}, (ProbePhase.AFTER,), derives_timeout=True)
    experiment = replace(selecting("shop"), steady_state=(page,))
    entry = SuiteEntry(experiment.name, cell=experiment.cell)
    restart = restart_after(ClusterState(), SuiteRun("run", "weekly", 0, suite_of(experiment), (entry,)), entry, "shop")
    assert [probe.derives_timeout for probe in restart.steady_state] == [False]
