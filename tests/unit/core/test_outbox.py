"""What must not be missed stays in the state until every receiver has it."""

from __future__ import annotations

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.core.apply.restore import prepare_restored_state
from raftchaos.core.fsm import commands as c
from raftchaos.core.fsm import snapshot
from raftchaos.core.fsm.machine import ReplicatedState
from raftchaos.core.fsm.notices import Notice
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.reasons.observations import NoAnswerInTime
from raftchaos.model.state.statuses import ReasonCategory
from tests.support.core.state_machine_driver import START_MS, StateMachineDriver, orchestration


def told_world(*names: str, nodes: int = 1) -> StateMachineDriver:
    """A cluster whose first node hands notices to these receivers."""
    world = StateMachineDriver(nodes)
    world.nodes["n1"].incarnation += 1
    world.must(world.registration("n1", notifiers=list(names)))
    return world


def halt(world: StateMachineDriver, key: str, reason: str = "why") -> None:
    world.must(c.Halt(key, reason, "n1"))


def notices(world: StateMachineDriver) -> list[Notice]:
    return list(world.state.notices.values())


def test_a_cluster_without_receivers_keeps_nothing() -> None:
    world = StateMachineDriver(1)
    halt(world, "h")
    assert not world.state.notices
    assert not world.state.notices_dropped


def test_a_halt_and_a_verdict_are_kept_with_their_reasons() -> None:
    world = told_world("pager")
    world.must(c.SubmitTask("t", orchestration()))
    halt(world, "h", "smoke in the room")
    world.must(c.FinishTask(world.term, "t"))
    halted, verdict = notices(world)
    assert (halted.kind, halted.reason, halted.node, halted.pending_receivers) == (
        "halted",
        "smoke in the room",
        "n1",
        ("pager",),
    )
    assert (verdict.kind, verdict.task, verdict.status, verdict.verdict) == ("verdict", "t", "halted", "inconclusive")
    assert halted.wall_ms == START_MS


def test_the_end_of_a_task_is_told_once() -> None:
    world = told_world("pager")
    world.must(c.SubmitTask("t", orchestration()))
    world.must(
        c.WindDownTask(
            world.term, "t", "aborted", Explanation.of(ReasonCategory.UNHEALTHY_BASELINE, NoAnswerInTime("shop"))
        )
    )
    world.must(c.FinishTask(world.term, "t"))
    (notice,) = notices(world)
    assert (notice.kind, notice.reason) == ("verdict", "")
    assert notice.explanation == Explanation.of(ReasonCategory.UNHEALTHY_BASELINE, NoAnswerInTime("shop"))


def test_a_revert_that_failed_is_told_once() -> None:
    world = told_world("pager")
    world.must(c.SubmitTask("t", orchestration()))
    world.must(c.PlanRuns(world.term, "t", [("t/1/0/n1/1", 10.0)]))
    world.must(c.StartRun("t/1/0/n1/1", "n1", 2, "dir-n1", ["proxy:web"]))
    failed = c.RunFinished("t/1/0/n1/1", "n1", 2, "revertFailed", "it is stuck")
    world.must(failed)
    world.must(replace(failed, effects=[{"touched": 3}]))  # its effect comes late
    (told,) = notices(world)
    assert (told.kind, told.run, told.node, told.reason) == ("revertFailed", "t/1/0/n1/1", "n1", "it is stuck")


def test_a_notice_goes_when_each_receiver_has_it() -> None:
    world = told_world("pager", "chat")
    halt(world, "h")
    (key,) = world.state.notices
    world.must(c.NoticesDelivered("chat", [key, "9-9"]))
    assert notices(world)[0].pending_receivers == ("pager",)
    assert world.must(c.NoticesDelivered("chat", [key]))["delivered"] == 0
    world.must(c.NoticesDelivered("pager", [key]))
    assert not world.state.notices


def test_nothing_waits_for_a_receiver_that_no_node_has_any_more() -> None:
    world = told_world("pager", nodes=2)
    world.nodes["n2"].incarnation += 1
    world.must(world.registration("n2", notifiers=["chat", "pager"]))
    halt(world, "h")
    assert notices(world)[0].pending_receivers == ("chat", "pager")
    world.must(c.RemoveNode("n2"))
    assert notices(world)[0].pending_receivers == ("pager",)
    world.nodes["n1"].incarnation += 1
    world.must(world.registration("n1"))
    assert not world.state.notices


def test_the_oldest_makes_room_and_is_counted() -> None:
    world = told_world("pager")
    for place in range(limits.MAX_PENDING_NOTICES + 3):
        halt(world, f"h{place}", f"{place}")
        world.must(c.Resume([f"h{place}"]))
    assert len(world.state.notices) == limits.MAX_PENDING_NOTICES
    assert world.state.notices_dropped == 3
    assert notices(world)[0].reason == "3"


def test_a_receiver_too_many_is_refused() -> None:
    world = told_world(*(f"r{place}" for place in range(limits.MAX_NOTIFIERS)), nodes=2)
    world.nodes["n2"].incarnation += 1
    refused = world.do(world.registration("n2", notifiers=["another"]))
    assert refused["code"] == "refused"
    assert "expected at most" in refused["error"]
    assert world.do(world.registration("n2", notifiers=["Bad Name"]))["code"] == "usage"


def test_notices_survive_a_snapshot_and_not_a_restore_into_a_new_cluster() -> None:
    world = told_world("pager")
    halt(world, "h")
    copy = ReplicatedState()
    copy.restore(world.machine.snapshot())
    assert copy.state.notices == world.state.notices
    assert not snapshot.unpack(prepare_restored_state(world.machine.snapshot(), START_MS).state).state.notices
