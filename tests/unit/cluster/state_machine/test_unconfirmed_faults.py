"""Tests that a fault stays listed until its node confirms the revert, whatever else happens to the cluster."""

from collections.abc import Callable

import pytest

from raftchaos.cluster.admission.blast_radius import runs_in_blast_radius
from raftchaos.cluster.state.unconfirmed import UnconfirmedStatus
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine import snapshot
from raftchaos.cluster.state_machine.apply.reverts import MAX_OLD_DISMISSALS
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.common import limits
from raftchaos.peer.recovery.initial_state import prepare_restored_state
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step

RUN = "t/1/0/n1/1"
Failure = Callable[[StateMachineDriver], None]


def lose_node(driver: StateMachineDriver) -> None:
    driver.fail("n1")


def fail_revert(driver: StateMachineDriver) -> None:
    driver.nodes["n1"].stuck = True


FAILURES = pytest.mark.parametrize(
    ("failure", "status"), [(lose_node, UnconfirmedStatus.NODE_LOST), (fail_revert, UnconfirmedStatus.REVERT_FAILED)]
)


def after_failure(failure: Failure, driver: StateMachineDriver | None = None, task: str = "t") -> StateMachineDriver:
    """Run a task during which the node n1 leaves its fault behind."""
    driver = driver or StateMachineDriver(2)
    driver.accept(task, orchestration("parallel", step("one", 5)))
    driver.until(lambda: [run.status for run in driver.state.runs.values()] == ["active"] * 2)
    assert {fault.status for fault in unconfirmed_faults(driver.state, task=task)} == {UnconfirmedStatus.LIVE}
    failure(driver)
    driver.finish(task)
    return driver


def listed(driver: StateMachineDriver) -> list[tuple[str, UnconfirmedStatus]]:
    return [(fault.run, fault.status) for fault in unconfirmed_faults(driver.state)]


@FAILURES
def test_a_fault_outlives_its_task_its_node_and_a_snapshot(
    failure: Failure, status: UnconfirmedStatus, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MAX_FINISHED_TASKS", 1)
    driver = after_failure(failure)
    driver.must(c.RemoveNode("n1"))
    driver.accept("later", orchestration())
    driver.must(c.CancelTask("later"))
    driver.finish("later")
    assert "t" not in driver.state.finished_tasks
    (fault,) = unconfirmed_faults(snapshot.unpack(driver.machine.snapshot()).state)
    assert (fault.run, fault.status, fault.is_node_removed) == (RUN, status, True)
    assert (fault.faults, fault.targets) == (("latency",), ("proxy:web",))


@FAILURES
@pytest.mark.parametrize("is_dismissed", [False, True])
def test_its_node_confirms_it_by_a_report_or_a_restart(
    failure: Failure, status: UnconfirmedStatus, is_dismissed: bool
) -> None:
    reporting = after_failure(failure)
    restarting = after_failure(failure)
    if is_dismissed:
        reporting.must(c.DismissFault(RUN))
    assert listed(reporting) == [(RUN, UnconfirmedStatus.DISMISSED if is_dismissed else status)]
    reporting.must(c.RunFinished(RUN, "n1", 1, "revertFailed"))
    assert listed(reporting) == [
        (RUN, UnconfirmedStatus.DISMISSED if is_dismissed else UnconfirmedStatus.REVERT_FAILED)
    ]
    reporting.must(c.RunFinished(RUN, "n1", 1, "interrupted"))
    restarting.restart("n1")
    assert listed(reporting) == listed(restarting) == []


@FAILURES
def test_a_new_node_with_the_same_name_confirms_nothing(failure: Failure, status: UnconfirmedStatus) -> None:
    driver = after_failure(failure)
    driver.must(c.RemoveNode("n1"))
    driver.must(driver.registration("n1", directory="another"))
    assert not driver.do(c.RunFinished(RUN, "n1", 1, "interrupted"))["ok"]
    assert listed(driver) == [(RUN, status)]


def test_a_lost_node_that_then_fails_to_revert_counts_toward_the_blast_radius() -> None:
    driver = after_failure(lose_node)
    assert not runs_in_blast_radius(driver.state)
    driver.must(c.RunFinished(RUN, "n1", 1, "revertFailed", "it is stuck"))
    (fault,) = unconfirmed_faults(snapshot.unpack(driver.machine.snapshot()).state)
    assert (fault.status, fault.problem, fault.faults) == (UnconfirmedStatus.REVERT_FAILED, "it is stuck", ("latency",))
    assert [(str(run.id), run.targets) for run in runs_in_blast_radius(driver.state)] == [(RUN, ("proxy:web",))]


def test_a_lost_node_that_then_fails_to_revert_ends_the_task_that_went_on_without_it() -> None:
    driver = StateMachineDriver(2)
    driver.accept("t", orchestration("sequential", step("one", 60)))
    driver.until(lambda: any(run.status == "active" for run in driver.state.runs.values()))
    driver.fail("n1")
    driver.until(lambda: any(run.status == "active" for run in driver.state.runs.values()))
    driver.must(c.RunFinished(RUN, "n1", 1, "revertFailed", "it is stuck"))
    assert driver.finish("t").status == "revertFailed"


def test_a_dismissal_names_its_caller_and_frees_the_target() -> None:
    driver = after_failure(fail_revert)
    driver.nodes["n1"].stuck = False
    driver.accept("next", orchestration("parallel", step("one", 5)))
    driver.pass_time(2)
    assert driver.run("next/1/0/n1/1").status == "planned"
    assert not driver.do(c.DismissFault("next/1/0/n2/1"))["ok"], "a live run cannot be dismissed"
    assert driver.do(c.DismissFault(RUN), by="alice")["ok"]
    assert driver.finish("next").status == "completed"
    assert [(fault.status, fault.dismissed_by) for fault in unconfirmed_faults(driver.state)] == [
        ("dismissed", "alice")
    ]


def test_the_dismissals_of_evicted_tasks_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_FINISHED_TASKS", 1)
    driver = StateMachineDriver(2)
    for number in range(MAX_OLD_DISMISSALS + 3):
        after_failure(lose_node, driver, f"t{number:02}")
        driver.must(c.DismissFault(f"t{number:02}/1/0/n1/1"))
        driver.back("n1")
    assert [fault.task for fault in unconfirmed_faults(driver.state)] == [
        f"t{number:02}" for number in range(2, MAX_OLD_DISMISSALS + 3)
    ]


def test_a_restored_cluster_lists_the_faults_of_the_old_one() -> None:
    driver = after_failure(lose_node)
    driver.accept("u", orchestration())
    driver.until(lambda: any(run.live for run in driver.state.runs.values()))
    faults = prepare_restored_state(driver.machine.snapshot(), driver.now_ms).unconfirmed_faults
    assert [(fault.run, fault.is_left_behind, fault.is_node_removed) for fault in faults] == [
        (RUN, True, True),
        ("u/1/0/n2/1", True, True),
    ]
