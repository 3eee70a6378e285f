"""Tests of the services that count as broken after a task, and of what ends that."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.damage import Damage, MissingProcesses, StoredDamage
from raftchaos.cluster.state.problems import ServiceHealth
from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine import snapshot
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.reasons.execution import DependencyStayedDown
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.leader.planning.service_health import service_health
from raftchaos.monitoring.problem_text import describe_problem
from raftchaos.probes.spec.resolved import ProbePhase
from raftchaos.suites.problems import find_problems
from tests.support.core.assertions import assert_refused
from tests.support.core.state_machine_driver import (
    PROBE_FAILED,
    StateMachineDriver,
    orchestration,
    probe,
    step,
)
from tests.support.core.suite_cluster import cell_experiment

PROBES = (probe(during=(ProbePhase.BEFORE, ProbePhase.AFTER)),)
CELL = cell_experiment("shop-db-down", acceptance="The fix is planned.", steady_state=PROBES)
DAMAGE = (Damage("n1", "shop", "shop-2", None, (MissingProcesses(2),)),)


@pytest.fixture
def driver() -> StateMachineDriver:
    return StateMachineDriver(1)


def leave_broken(driver: StateMachineDriver, experiment: ResolvedOrchestration, task: str = "breaks") -> None:
    driver.accept(task, experiment)
    driver.until(lambda: driver.state.tasks[task].may_have_injected)
    driver.answers["answers"] = PROBE_FAILED
    assert driver.finish(task).verdict is Verdict.FAILED
    driver.answers.clear()


def broken(driver: StateMachineDriver) -> list[str]:
    return [problem.name for problem in find_problems(driver.state, driver.now_ms)]


@pytest.mark.parametrize(("experiment", "name"), [(CELL, "shop"), (orchestration(steady_state=PROBES), "test")])
def test_a_service_is_broken_until_a_task_sees_it_well(
    driver: StateMachineDriver, experiment: ResolvedOrchestration, name: str
) -> None:
    leave_broken(driver, experiment)
    assert broken(driver) == [name]
    assert snapshot.unpack(driver.machine.snapshot()).state == driver.state
    driver.answers["answers"] = PROBE_FAILED
    driver.accept("unhealthy-before", experiment)
    driver.finish("unhealthy-before")
    assert [record.task for record in driver.state.broken_services.values()] == ["breaks"]
    driver.answers.clear()
    driver.accept("elsewhere", replace(experiment, environment="other"))
    driver.finish("elsewhere")
    assert broken(driver) == [name]
    driver.accept("well", experiment)
    driver.finish("well")
    assert broken(driver) == []


def test_a_service_that_was_unhealthy_before_was_not_left_broken(driver: StateMachineDriver) -> None:
    driver.answers["answers"] = PROBE_FAILED
    driver.accept("t", CELL)
    driver.finish("t")
    assert broken(driver) == []


def test_breaking_a_service_again_is_a_new_problem(driver: StateMachineDriver) -> None:
    leave_broken(driver, CELL)
    [first] = find_problems(driver.state, driver.now_ms)
    leave_broken(driver, CELL, "again")
    [second] = find_problems(driver.state, driver.now_ms)
    assert first.key != second.key


def test_a_user_can_declare_a_service_repaired(driver: StateMachineDriver) -> None:
    leave_broken(driver, CELL)
    driver.must(c.DeclareRepaired("shop"))
    assert broken(driver) == []
    assert_refused(driver.do(c.DeclareRepaired("shop")), "not-found")
    leave_broken(driver, CELL, "again")
    driver.accept("repaired", replace(CELL, repaired_services=("shop",)))
    assert broken(driver) == []


def test_a_damaged_instance_needs_more_than_a_task_that_sees_another_one_well(driver: StateMachineDriver) -> None:
    def finish(task: str, health: ServiceHealth, damage: tuple[Damage, ...] = ()) -> None:
        def plan(*arguments: object) -> list[c.Command]:
            return [
                replace(command, damage=damage, health=health) if isinstance(command, c.FinishTask) else command
                for command in planner(*arguments)
            ]

        driver.planner = plan
        driver.accept(task, orchestration())
        driver.finish(task)

    planner = driver.planner
    finish("breaks", ServiceHealth(broken=("shop",)), DAMAGE)
    finish("well", ServiceHealth(seen_well=("shop",)))
    assert broken(driver) == ["shop"]
    finish("restarts", ServiceHealth(restarted=("shop",)))
    assert broken(driver) == []


def test_damage_a_dependency_that_stayed_down_and_a_restart_are_read_from_the_task(driver: StateMachineDriver) -> None:
    driver.accept("t", CELL)
    driver.until(lambda: driver.state.tasks["t"].may_have_injected)
    task = driver.state.tasks["t"]
    progress = Progress(task, driver.state.runs_of("t"))
    summary = driver.finish("t")
    undecided = replace(summary, verdict=Verdict.INCONCLUSIVE)
    assert service_health(progress, undecided, DAMAGE).broken == ("shop",)
    stayed_down = replace(undecided, explanation=Explanation.of(None, DependencyStayedDown("db", "one")))
    assert service_health(progress, stayed_down, ()).broken == ("db",)
    restart = orchestration(steps=(step("one", faults=(ResolvedFault("process_restart", {"service": "shop"}),)),))
    restarting = Progress(replace(task, orchestration=restart), [])
    assert service_health(restarting, summary, ()) == ServiceHealth(restarted=("shop",))
    assert service_health(restarting, undecided, ()) == ServiceHealth()


def test_the_damage_that_0_5_has_stored_is_a_problem_from_the_upgrade_of_its_node_on(
    driver: StateMachineDriver,
) -> None:
    def restart(version: str) -> None:
        driver.nodes["n1"].incarnation += 1
        driver.must(driver.registration("n1", version=version))

    restart("0.5.0")
    stored = StoredDamage(driver.now_ms, DAMAGE[0])
    driver.machine.state = replace(driver.state, damage={stored.key: stored})
    restart("0.6.0")
    [problem] = find_problems(driver.state, driver.now_ms)
    assert describe_problem(problem) == "A task has left shop broken, at 2023-11-14 22:13 UTC."
    assert snapshot.unpack(driver.machine.snapshot()).state == driver.state
    driver.accept("repaired", orchestration(environment="staging", repaired_services=("shop",)))
    driver.finish("repaired")
    assert broken(driver) == []


@pytest.mark.parametrize("claim", ["name", "dependency"])
def test_a_kubernetes_user_cannot_declare_the_service_of_another_well(driver: StateMachineDriver, claim: str) -> None:
    leave_broken(driver, CELL)
    cell = CellDefinition("mail/web", "shop" if claim == "dependency" else None, "slow")
    user = Impersonation("bob", allowed_namespace="mail")
    name = "shop" if claim == "name" else "slow"
    driver.accept("t", orchestration(name=name, cell=cell, steady_state=PROBES, namespace="mail", impersonation=user))
    assert driver.finish("t").verdict is Verdict.PASSED
    assert broken(driver) == ["shop"]


def test_the_experiments_of_two_namespaces_do_not_share_a_broken_service(driver: StateMachineDriver) -> None:
    experiment = orchestration(steady_state=PROBES, namespace="shop", impersonation=Impersonation("ann"))
    leave_broken(driver, experiment)
    driver.accept("namesake", replace(experiment, namespace="mail"))
    driver.finish("namesake")
    [problem] = find_problems(driver.state, driver.now_ms)
    assert describe_problem(problem).startswith("The task breaks has left the service of shop/test broken")
    driver.accept("well", experiment)
    driver.finish("well")
    assert broken(driver) == []
