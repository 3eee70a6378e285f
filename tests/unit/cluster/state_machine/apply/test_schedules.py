"""Tests of schedules and freezes in the replicated state."""

from typing import Any

from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine.apply.schedules import MAX_FREEZES
from raftchaos.cluster.state_machine.snapshot import unpack
from raftchaos.experiments.schedules import Freeze, Schedule, ScheduleTiming
from raftchaos.experiments.statuses import ConcurrencyPolicy, TaskStatus
from tests.support.core.assertions import assert_refused
from tests.support.core.state_machine_driver import START_MS, StateMachineDriver, finish_command, orchestration

DUE = START_MS + 60_000


def _scheduled(**changes: Any) -> StateMachineDriver:
    driver = StateMachineDriver()
    schedule = Schedule("test", orchestration(), ScheduleTiming(cron="* * * * *"), next_due_ms=DUE, **changes)
    driver.must(c.SaveSchedule(schedule))
    driver.now_ms = DUE
    return driver


def _fire(at_ms: int = DUE, **changes: Any) -> c.FireSchedule:
    return c.FireSchedule(1, "test", at_ms, at_ms + 60_000, **{"orchestration": orchestration(), **changes})


def _skip(driver: StateMachineDriver, at_ms: int = DUE) -> str:
    """Fire a schedule whose task may not start, record the skipped firing as the leader does, and return its reason."""
    before = driver.state
    refusal = driver.do(_fire(at_ms))
    assert refusal["cannotStart"]
    assert driver.state == before
    driver.must(_fire(at_ms, orchestration=None, reason=refusal["error"]))
    return str(driver.state.schedules["test"].firings[-1].reason)


def test_a_schedule_fires_once_for_each_due_time() -> None:
    driver = _scheduled()
    task = driver.must(_fire())["task"]
    assert driver.do(_fire())["ok"] is False
    assert list(driver.state.tasks) == [task]
    assert driver.state.schedules["test"].next_due_ms == DUE + 60_000


def test_while_its_last_task_is_unfinished_nothing_starts() -> None:
    driver = _scheduled()
    task = driver.must(_fire())["task"]
    assert _skip(driver, DUE + 60_000) == f"{task} is unfinished"
    assert [firing.task for firing in driver.state.schedules["test"].firings] == [task, ""]


def test_skipped_firings_do_not_evict_an_unfinished_task_from_the_history() -> None:
    driver = _scheduled(history_limit=2)
    task = driver.must(_fire())["task"]
    for minute in range(1, 5):
        assert _skip(driver, DUE + 60_000 * minute) == f"{task} is unfinished"
    assert [firing.task for firing in driver.state.schedules["test"].firings] == [task, ""]


def test_the_author_of_a_schedule_cannot_approve_its_tasks() -> None:
    driver = _scheduled()
    needs_approval = orchestration(require_approval=True)
    driver.do(
        c.SaveSchedule(Schedule("test", needs_approval, ScheduleTiming(cron="* * * * *"), next_due_ms=DUE)), by="ada"
    )
    task = driver.must(_fire(orchestration=needs_approval))["task"]
    assert_refused(driver.do(c.ApproveTask(task), by="ada"), "refused", "needs approval from someone other than")
    assert driver.do(c.ApproveTask(task), by="grace")["status"] == "pending"


def test_a_schedule_starts_nothing_once_the_token_of_its_author_is_revoked() -> None:
    driver = StateMachineDriver()
    schedule = Schedule("test", orchestration(), ScheduleTiming(cron="* * * * *"), next_due_ms=DUE)
    for number, name in enumerate(("ada", "grace")):
        driver.must(c.CreateToken(f"{number:016x}", name, "operator", bytes(32), 3600))
    driver.do(c.SaveSchedule(schedule), by="ada", way=f"token:{0:016x}")
    driver.must(c.RevokeToken("ada"))
    driver.must(c.CreateToken(f"{2:016x}", "ada", "operator", bytes(32), 3600))  # another ada
    assert driver.state.schedules["test"].suspended
    assert not driver.do(_fire())["ok"]
    driver.do(c.SuspendSchedule("test", False, DUE), by="grace", way=f"token:{1:016x}")
    driver.now_ms += 3_600_000  # The token of grace has expired.
    assert driver.must(_fire())["task"]


def test_a_replaced_task_ends_before_the_next_one_starts() -> None:
    driver = _scheduled(policy=ConcurrencyPolicy.REPLACE)
    task = driver.must(_fire())["task"]
    assert driver.must(_fire(DUE + 60_000))["waiting"] == [task]
    assert driver.state.tasks[task].status is TaskStatus.REVERTING
    driver.must(finish_command(driver.state, task))
    following = driver.must(_fire(DUE + 60_000))["task"]
    assert list(driver.state.tasks) == [following]


def test_the_previous_task_is_not_replaced_during_a_freeze() -> None:
    driver = _scheduled(policy=ConcurrencyPolicy.REPLACE)
    task = driver.must(_fire())["task"]
    driver.must(c.AddFreeze(Freeze("f", DUE, DUE + 90_000, "Christmas sale")))
    assert "Christmas sale" in _skip(driver, DUE + 60_000)
    assert driver.state.tasks[task].status is not TaskStatus.REVERTING


def test_several_may_run_at_once() -> None:
    driver = _scheduled(policy=ConcurrencyPolicy.ALLOW)
    driver.must(_fire())
    driver.must(_fire(DUE + 60_000))
    assert len(driver.state.tasks) == 2


def test_a_skipped_firing_records_its_reason() -> None:
    driver = _scheduled(history_limit=1)
    driver.must(_fire(reason="it could not start"))
    driver.must(c.Halt("h", "customers complain", "n1"))
    _skip(driver, DUE + 60_000)
    [firing] = driver.state.schedules["test"].firings
    assert "customers complain" in firing.reason


def test_a_suspended_schedule_is_not_due() -> None:
    driver = _scheduled()
    driver.must(c.SuspendSchedule("test", True, DUE))
    assert driver.do(_fire())["ok"] is False
    driver.must(c.SuspendSchedule("test", False, DUE))
    assert driver.must(_fire())["task"]


def test_nothing_starts_in_a_freeze() -> None:
    driver = _scheduled()
    driver.must(c.AddFreeze(Freeze("f", DUE, DUE + 1000, "Christmas sale")))
    refused = driver.do(c.SubmitTask("t", orchestration()))
    assert "Christmas sale" in refused["error"]
    driver.now_ms = DUE + 1000
    driver.must(c.SubmitTask("t", orchestration()))
    driver.must(c.DropFreeze("f"))


def test_a_clock_that_is_ahead_for_a_while_ends_no_freeze_for_good() -> None:
    driver = StateMachineDriver()
    driver.must(c.AddFreeze(Freeze("f", DUE, DUE + 1000, "Christmas sale")))
    driver.now_ms = DUE + 10**9
    driver.must(c.AddFreeze(Freeze("g", DUE + 10**9, DUE + 2 * 10**9, "")))
    driver.now_ms = DUE
    assert "Christmas sale" in driver.do(c.SubmitTask("t", orchestration()))["error"]


def test_expired_freezes_are_evicted_at_the_limit() -> None:
    driver = StateMachineDriver()
    for number in range(3 * MAX_FREEZES):
        driver.must(c.AddFreeze(Freeze(f"f{number}", DUE + number, DUE + number + 1, "")))
        driver.now_ms = DUE + number + 1
    assert list(driver.state.freezes) == [f"f{number}" for number in range(MAX_FREEZES, 3 * MAX_FREEZES)]
    driver.now_ms = DUE - 1
    assert "there are 199 freezes" in driver.do(c.AddFreeze(Freeze("f299", DUE, DUE + 999, "")))["error"]


def test_a_snapshot_contains_schedules_and_freezes() -> None:
    driver = _scheduled()
    driver.must(_fire())
    driver.must(c.AddFreeze(Freeze("f", DUE, DUE + 1000, "")))
    restored = unpack(driver.machine.snapshot()).state
    assert (restored.schedules, restored.freezes) == (driver.state.schedules, driver.state.freezes)
    driver.must(c.DropSchedule("test"))
    assert not driver.state.schedules
