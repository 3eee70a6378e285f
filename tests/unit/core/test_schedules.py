"""Schedules and freezes in the replicated state."""

from __future__ import annotations

from typing import Any

from raftchaos import limits
from raftchaos.core.fsm import commands as c
from raftchaos.core.fsm.snapshot import unpack
from raftchaos.model.state.schedules import Freeze, Schedule, ScheduleTiming
from raftchaos.model.state.statuses import ConcurrencyPolicy, TaskStatus
from tests.support.core.assertions import assert_refused
from tests.support.core.state_machine_driver import START_MS, StateMachineDriver, orchestration

DUE = START_MS + 60_000


def _scheduled(**changes: Any) -> StateMachineDriver:
    world = StateMachineDriver()
    wanted = Schedule("test", orchestration(), ScheduleTiming(cron="* * * * *"), next_due_ms=DUE, **changes)
    world.must(c.SaveSchedule(wanted))
    world.now_ms = DUE
    return world


def _fire(at_ms: int = DUE, **changes: Any) -> c.FireSchedule:
    return c.FireSchedule(1, "test", at_ms, at_ms + 60_000, **{"orchestration": orchestration(), **changes})


def test_whoever_comes_second_starts_nothing() -> None:
    world = _scheduled()
    task = world.must(_fire())["task"]
    assert world.do(_fire())["ok"] is False
    assert list(world.state.tasks) == [task]
    assert world.state.schedules["test"].next_due_ms == DUE + 60_000


def test_while_its_last_task_is_unfinished_nothing_starts() -> None:
    world = _scheduled()
    task = world.must(_fire())["task"]
    assert world.must(_fire(DUE + 60_000))["reason"] == f"{task} is unfinished"
    assert [firing.task for firing in world.state.schedules["test"].firings] == [task, ""]


def test_a_long_task_is_not_forgotten_for_the_times_at_which_nothing_started() -> None:
    world = _scheduled(history_limit=2)
    task = world.must(_fire())["task"]
    for minute in range(1, 5):
        assert world.must(_fire(DUE + 60_000 * minute))["reason"] == f"{task} is unfinished"
    assert [firing.task for firing in world.state.schedules["test"].firings] == [task, ""]


def test_whoever_saved_a_schedule_does_not_approve_its_tasks() -> None:
    world = _scheduled()
    careful = orchestration(require_approval=True)
    world.do(c.SaveSchedule(Schedule("test", careful, ScheduleTiming(cron="* * * * *"), next_due_ms=DUE)), by="ada")
    task = world.must(_fire(orchestration=careful))["task"]
    assert_refused(world.do(c.ApproveTask(task), by="ada"), "refused", "needs approval from someone other than")
    assert world.do(c.ApproveTask(task), by="grace")["status"] == "pending"


def test_a_schedule_starts_nothing_for_somebody_who_may_not_run_experiments_any_more() -> None:
    world = StateMachineDriver()
    wanted = Schedule("test", orchestration(), ScheduleTiming(cron="* * * * *"), next_due_ms=DUE)
    for number, name in enumerate(("ada", "grace")):
        world.must(c.CreateToken(f"{number:016x}", name, "operator", bytes(32), 3600))
    world.do(c.SaveSchedule(wanted), by="ada", way=f"token:{0:016x}")
    world.must(c.RevokeToken("ada"))
    world.must(c.CreateToken(f"{2:016x}", "ada", "operator", bytes(32), 3600))  # another ada
    assert "the token of ada, who saved the schedule, was revoked" in world.must(_fire())["reason"]
    world.do(c.SuspendSchedule("test", False, DUE), by="grace", way=f"token:{1:016x}")
    assert world.must(_fire())["task"]
    world.now_ms += 3_600_000
    assert "the token of grace" in world.must(_fire(DUE + 60_000))["reason"]
    world.do(c.SuspendSchedule("test", False, DUE), by="root")
    assert "is unfinished" in world.must(_fire())["reason"]


def test_a_replaced_task_ends_before_the_next_one_starts() -> None:
    world = _scheduled(policy=ConcurrencyPolicy.REPLACE)
    task = world.must(_fire())["task"]
    assert world.must(_fire(DUE + 60_000))["waiting"] == [task]
    assert world.state.tasks[task].status is TaskStatus.REVERTING
    world.must(c.FinishTask(1, task))
    following = world.must(_fire(DUE + 60_000))["task"]
    assert list(world.state.tasks) == [following]


def test_in_a_freeze_the_last_task_is_not_replaced_but_goes_on() -> None:
    world = _scheduled(policy=ConcurrencyPolicy.REPLACE)
    task = world.must(_fire())["task"]
    world.must(c.AddFreeze(Freeze("f", DUE, DUE + 90_000, "Christmas sale")))
    assert "Christmas sale" in world.must(_fire(DUE + 60_000))["reason"]
    assert world.state.tasks[task].status is not TaskStatus.REVERTING


def test_several_may_run_at_once() -> None:
    world = _scheduled(policy=ConcurrencyPolicy.ALLOW)
    world.must(_fire())
    world.must(_fire(DUE + 60_000))
    assert len(world.state.tasks) == 2


def test_why_nothing_started_is_remembered() -> None:
    world = _scheduled(history_limit=1)
    world.must(_fire(reason="it could not start"))
    world.must(c.Halt("h", "customers complain", "n1"))
    world.must(_fire(DUE + 60_000))
    [firing] = world.state.schedules["test"].firings
    assert "customers complain" in firing.reason


def test_a_suspended_schedule_is_not_due() -> None:
    world = _scheduled()
    world.must(c.SuspendSchedule("test", True, DUE))
    assert world.do(_fire())["ok"] is False
    world.must(c.SuspendSchedule("test", False, DUE))
    assert world.must(_fire())["task"]


def test_nothing_starts_in_a_freeze() -> None:
    world = _scheduled()
    world.must(c.AddFreeze(Freeze("f", DUE, DUE + 1000, "Christmas sale")))
    refused = world.do(c.SubmitTask("t", orchestration()))
    assert "Christmas sale" in refused["error"]
    world.now_ms = DUE + 1000
    world.must(c.SubmitTask("t", orchestration()))
    world.must(c.DropFreeze("f"))


def test_a_clock_that_is_ahead_for_a_while_ends_no_freeze_for_good() -> None:
    world = StateMachineDriver()
    world.must(c.AddFreeze(Freeze("f", DUE, DUE + 1000, "Christmas sale")))
    world.now_ms = DUE + 10**9
    world.must(c.AddFreeze(Freeze("g", DUE + 10**9, DUE + 2 * 10**9, "")))
    world.now_ms = DUE
    assert "Christmas sale" in world.do(c.SubmitTask("t", orchestration()))["error"]


def test_freezes_that_are_over_make_room() -> None:
    world = StateMachineDriver()
    for number in range(3 * limits.MAX_FREEZES):
        world.must(c.AddFreeze(Freeze(f"f{number}", DUE + number, DUE + number + 1, "")))
        world.now_ms = DUE + number + 1
    assert list(world.state.freezes) == [f"f{number}" for number in range(limits.MAX_FREEZES, 3 * limits.MAX_FREEZES)]
    world.now_ms = DUE - 1
    assert "there are 199 freezes" in world.do(c.AddFreeze(Freeze("f299", DUE, DUE + 999, "")))["error"]


def test_a_snapshot_has_them() -> None:
    world = _scheduled()
    world.must(_fire())
    world.must(c.AddFreeze(Freeze("f", DUE, DUE + 1000, "")))
    restored = unpack(world.machine.snapshot()).state
    assert (restored.schedules, restored.freezes) == (world.state.schedules, world.state.freezes)
    world.must(c.DropSchedule("test"))
    assert not world.state.schedules
