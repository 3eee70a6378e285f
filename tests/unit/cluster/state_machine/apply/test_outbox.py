"""Tests of the outbox, which keeps notices in the replicated state until every receiver has them."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.notices import Notice
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine import snapshot
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common import limits
from raftchaos.common.schema.reason import NameSample
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.observations import NoResponseInTime
from raftchaos.experiments.statuses import ReasonCategory
from raftchaos.peer.recovery.initial_state import prepare_restored_state
from tests.support.core.state_machine_driver import START_MS, StateMachineDriver, finish_command, orchestration


def cluster_with_receivers(*names: str, nodes: int = 1) -> StateMachineDriver:
    """Return a cluster whose first node delivers notices to the named receivers."""
    driver = StateMachineDriver(nodes)
    driver.nodes["n1"].incarnation += 1
    driver.must(driver.registration("n1", notifiers=list(names)))
    return driver


def halt(driver: StateMachineDriver, key: str, reason: str = "why") -> None:
    driver.must(c.Halt(key, reason, "n1"))


def notices(driver: StateMachineDriver) -> list[Notice]:
    return list(driver.state.notices.values())


def test_a_cluster_without_receivers_keeps_nothing() -> None:
    driver = StateMachineDriver(1)
    halt(driver, "h")
    assert not driver.state.notices
    assert not driver.state.notices_dropped


def test_a_halt_and_a_verdict_are_kept_with_their_reasons() -> None:
    driver = cluster_with_receivers("pager")
    driver.must(c.SubmitTask("t", orchestration()))
    halt(driver, "h", "smoke in the room")
    driver.must(finish_command(driver.state, "t"))
    halted, verdict = notices(driver)
    assert (halted.kind, halted.reason, halted.node, halted.pending_receivers) == (
        "halted",
        "smoke in the room",
        "n1",
        ("pager",),
    )
    assert (verdict.kind, verdict.task, verdict.status, verdict.verdict) == ("verdict", "t", "halted", "inconclusive")
    assert halted.wall_ms == START_MS


def test_the_end_of_a_task_creates_one_notice() -> None:
    driver = cluster_with_receivers("pager")
    driver.must(c.SubmitTask("t", orchestration()))
    driver.must(
        c.WindDownTask(
            driver.term, "t", "aborted", Explanation.of(ReasonCategory.UNHEALTHY_BASELINE, NoResponseInTime("shop"))
        )
    )
    driver.must(finish_command(driver.state, "t"))
    (notice,) = notices(driver)
    assert (notice.kind, notice.reason) == ("verdict", "")
    assert notice.explanation == Explanation.of(ReasonCategory.UNHEALTHY_BASELINE, NoResponseInTime("shop"))


def test_a_failed_revert_creates_one_notice() -> None:
    driver = cluster_with_receivers("pager")
    driver.must(c.SubmitTask("t", orchestration()))
    driver.must(c.PlanRuns(driver.term, "t", [("t/1/0/n1/1", 10.0)]))
    driver.must(c.StartRun("t/1/0/n1/1", "n1", 2, "dir-n1", ["proxy:web"]))
    failed = c.RunFinished("t/1/0/n1/1", "n1", 2, "revertFailed", "it is stuck")
    driver.must(failed)
    driver.must(replace(failed, effects=[{"affected": 3}]))  # its effect comes late
    (notice,) = notices(driver)
    assert (notice.kind, notice.run, notice.node, notice.reason) == ("revertFailed", "t/1/0/n1/1", "n1", "it is stuck")


def cluster_with_lost_run() -> StateMachineDriver:
    """Return a cluster with a receiver, in which the node n2 has just been lost during a fault of the task t."""
    driver = cluster_with_receivers("pager", nodes=2)
    driver.accept("t", orchestration("parallel"))
    driver.until(lambda: [run.status for run in driver.state.runs.values()] == ["active"] * 2)
    driver.fail("n2")
    return driver


@pytest.mark.parametrize("is_confirmed", [False, True])
def test_a_verdict_names_the_nodes_whose_faults_may_still_be_active(is_confirmed: bool) -> None:
    driver = cluster_with_lost_run()
    if is_confirmed:
        driver.must(c.RunFinished("t/1/0/n2/1", "n2", 1, "interrupted"))
    driver.finish("t")
    (notice,) = notices(driver)
    assert notice.unconfirmed_nodes == (None if is_confirmed else NameSample(("n2",), 1))


def test_a_lost_node_that_then_fails_to_revert_creates_one_notice() -> None:
    driver = cluster_with_lost_run()
    driver.finish("t")
    for _ in range(2):
        driver.must(c.RunFinished("t/1/0/n2/1", "n2", 1, "revertFailed", "it is stuck"))
    _, notice = notices(driver)
    assert (notice.kind, notice.run, notice.node, notice.reason) == ("revertFailed", "t/1/0/n2/1", "n2", "it is stuck")


def test_a_notice_is_removed_once_every_receiver_has_it() -> None:
    driver = cluster_with_receivers("pager", "chat")
    halt(driver, "h")
    (key,) = driver.state.notices
    driver.must(c.NoticesDelivered("chat", [key, "9-9"]))
    assert notices(driver)[0].pending_receivers == ("pager",)
    assert driver.must(c.NoticesDelivered("chat", [key]))["delivered"] == 0
    driver.must(c.NoticesDelivered("pager", [key]))
    assert not driver.state.notices


def test_nothing_waits_for_a_receiver_that_no_node_has_any_more() -> None:
    driver = cluster_with_receivers("pager", nodes=2)
    driver.nodes["n2"].incarnation += 1
    driver.must(driver.registration("n2", notifiers=["chat", "pager"]))
    halt(driver, "h")
    assert notices(driver)[0].pending_receivers == ("chat", "pager")
    driver.must(c.RemoveNode("n2"))
    assert notices(driver)[0].pending_receivers == ("pager",)
    driver.nodes["n1"].incarnation += 1
    driver.must(driver.registration("n1"))
    assert not driver.state.notices


def test_a_full_outbox_drops_and_counts_the_oldest_notice() -> None:
    driver = cluster_with_receivers("pager")
    for index in range(limits.MAX_PENDING_NOTICES + 3):
        halt(driver, f"h{index}", f"{index}")
        driver.must(c.Resume([f"h{index}"]))
    assert len(driver.state.notices) == limits.MAX_PENDING_NOTICES
    assert driver.state.notices_dropped == 3
    assert notices(driver)[0].reason == "3"


def test_the_number_of_receivers_is_limited() -> None:
    driver = cluster_with_receivers(*(f"r{index}" for index in range(limits.MAX_NOTIFIERS)), nodes=2)
    driver.nodes["n2"].incarnation += 1
    refused = driver.do(driver.registration("n2", notifiers=["another"]))
    assert refused["code"] == "refused"
    assert "expected at most" in refused["error"]
    assert driver.do(driver.registration("n2", notifiers=["Bad Name"]))["code"] == "usage"


def test_notices_survive_a_snapshot_and_not_a_restore_into_a_new_cluster() -> None:
    driver = cluster_with_receivers("pager")
    halt(driver, "h")
    copy = ReplicatedState()
    copy.restore(driver.machine.snapshot())
    assert copy.state.notices == driver.state.notices
    assert not snapshot.unpack(prepare_restored_state(driver.machine.snapshot(), START_MS).state).state.notices
