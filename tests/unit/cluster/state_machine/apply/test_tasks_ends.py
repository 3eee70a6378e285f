"""Tests of cancelling, approving, pausing, halting and concluding tasks, and of their refusals."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.admission import admission
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine.apply.tasks import MAX_PAUSED_RUNS
from raftchaos.common import limits
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.reasons.execution import (
    CancelRequested,
    DeadlinePassed,
    FaultAffectedNothing,
    HaltRequested,
    NeverApproved,
    StepIncomplete,
)
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.schedules import Freeze
from raftchaos.experiments.statuses import ReasonCategory
from raftchaos.verdicts.evaluation.samples import ClientTrafficSource
from tests.support.core.assertions import active_run, assert_refused
from tests.support.core.state_machine_driver import (
    PROBE_FAILED,
    PROBE_PASSED,
    StateMachineDriver,
    finish_command,
    orchestration,
    probe,
    step,
)

# ---- cancel, pause, halt


def test_cancel_reverts_and_ends_without_a_verdict() -> None:
    driver = StateMachineDriver(2)
    active_run(driver)
    assert driver.must(c.CancelTask("t", "enough"))["status"] == "reverting"
    assert {run.status for run in driver.state.runs_of("t")} == {RunStatus.REVERTING}
    result = driver.finish("t")
    assert (result.status, result.verdict, result.explanation.reasons) == (
        "cancelled",
        "inconclusive",
        (CancelRequested("enough"),),
    )
    assert driver.must(c.CancelTask("t"))["status"] == "cancelled"
    assert_refused(driver.do(c.CancelTask("ghost")), "not-found")


@pytest.mark.parametrize("restored", [False, True])
def test_log_time_is_monotonic_while_a_task_is_unfinished(restored: bool) -> None:
    driver = StateMachineDriver(1)
    active_run(driver)
    driver.now_ms += 10_000
    driver.must(c.DrainNode("n1", False))
    if restored:
        driver.machine.restore(driver.machine.snapshot())
    latest = driver.now_ms
    driver.now_ms -= 20_000  # The next leader's clock was synchronized with a delay.
    driver.must(c.CancelTask("t"))
    driver.finish("t")
    assert driver.result("t").ended_ms >= latest
    driver.now_ms = latest - 3_600_000  # a clock that was ahead is put right
    driver.accept("u", orchestration())
    assert driver.state.tasks["u"].submitted_ms == driver.now_ms


def test_the_first_reason_to_end_a_task_determines_its_status() -> None:
    driver = StateMachineDriver(1)
    active_run(driver)
    driver.must(c.CancelTask("t"))
    driver.must(c.Halt("h", "", "n1"))
    assert driver.must(c.WindDownTask(1, "t", "failed"))["existing"]
    assert driver.finish("t").status == "cancelled"


def test_cancelling_a_task_twice_keeps_its_observations() -> None:
    driver = StateMachineDriver(1)
    active_run(driver)
    for _ in range(5):
        driver.now_ms += 1000
        driver.tell("", ClientTrafficSource(), 10, 3)
    driver.must(c.CancelTask("t"))
    driver.must(c.CancelTask("t"))
    result = driver.finish("t")
    assert (result.recovery_started_ms, bool(result.evaluation.client_summary)) == (0, True)


def test_a_task_that_needs_approval_waits_for_another_person() -> None:
    driver = StateMachineDriver(1)
    needs_approval = orchestration(require_approval=True, steady_state=(probe(),), impersonation=Impersonation("bob"))
    assert driver.do(c.SubmitTask("t", needs_approval), by="ada")["status"] == "awaitingApproval"
    driver.answers["answers"] = PROBE_FAILED
    driver.pass_time(60)
    for submitter in ("ada", "bob"):
        assert_refused(driver.do(c.ApproveTask("t"), by=submitter), "refused", "needs approval from someone other than")
    assert_refused(driver.do(c.ApproveTask("t")), "refused", "needs approval from someone other than")
    assert_refused(driver.do(c.PauseTask("t")), "refused", "is waiting for approval")
    assert_refused(driver.do(c.ResumeTask("t")), "refused", "is waiting for approval")
    driver.answers["answers"] = PROBE_PASSED
    assert driver.do(c.ApproveTask("t"), by="grace")["status"] == "pending"
    assert driver.do(c.ApproveTask("t"), by="grace")["existing"]
    assert (driver.finish("t").verdict, driver.result("t").approved_by) == ("passed", "grace")


def test_a_task_cannot_be_approved_during_a_freeze() -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration(require_approval=True))
    driver.must(c.AddFreeze(Freeze("f", driver.now_ms, driver.now_ms + 60_000, "Christmas sale")))
    assert_refused(driver.do(c.ApproveTask("t"), by="grace"), "refused", "Christmas sale")
    driver.now_ms += 60_000
    assert driver.do(c.ApproveTask("t"), by="grace")["status"] == "pending"


def test_a_step_waits_for_its_delay_after_the_approval() -> None:
    driver = StateMachineDriver(1)
    delayed = orchestration("parallel", step("one", delay_before_seconds=20.0), require_approval=True)
    driver.do(c.SubmitTask("t", delayed), by="ada")
    driver.pass_time(60)
    driver.do(c.ApproveTask("t"), by="grace")
    driver.pass_time(15)
    assert not driver.state.runs
    driver.pass_time(10)
    assert driver.state.runs


def test_a_task_that_is_approved_late_has_all_its_time() -> None:
    driver = StateMachineDriver(1)
    slow = orchestration("parallel", step("one", 50), require_approval=True, deadline_seconds=60.0)
    driver.do(c.SubmitTask("t", slow), by="ada")
    driver.pass_time(40)
    driver.do(c.ApproveTask("t"), by="grace")
    assert driver.finish("t").verdict == "observed"


def test_an_unapproved_task_ends_at_its_deadline() -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration(require_approval=True, deadline_seconds=60.0))
    result = driver.finish("t")
    assert (result.status, result.verdict) == ("failed", "inconclusive")
    assert result.explanation == Explanation.of(ReasonCategory.DEADLINE, DeadlinePassed(60), NeverApproved())
    driver.accept("u", orchestration(require_approval=True))
    driver.must(c.CancelTask("u"))
    assert driver.finish("u").status == "cancelled"


def test_pause_and_resume_are_idempotent_and_refused_at_the_end() -> None:
    driver = StateMachineDriver(1)
    active_run(driver)
    driver.must(c.PauseTask("t"))
    assert driver.do(c.PauseTask("t"))["existing"]
    driver.must(c.ResumeTask("t"))
    assert driver.do(c.ResumeTask("t"))["existing"]
    driver.must(c.CancelTask("t"))
    assert_refused(driver.do(c.PauseTask("t")), "refused", "ending as cancelled")
    assert_refused(driver.do(c.ResumeTask("t")), "refused", "ending as cancelled")
    assert_refused(driver.do(c.PauseTask("ghost")), "not-found")
    assert_refused(driver.do(c.ResumeTask("ghost")), "not-found")


def test_a_pending_task_can_be_paused() -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration())
    driver.must(c.PauseTask("t"))
    driver.pass_time(3)
    assert not driver.state.runs
    assert driver.must(c.ResumeTask("t"))["status"] == "pending"
    assert driver.finish("t").verdict == "observed"


def test_the_number_of_pauses_is_limited() -> None:
    driver = StateMachineDriver(1)
    active_run(driver)
    for _ in range(MAX_PAUSED_RUNS + 1):
        result = driver.do(c.PauseTask("t"))
        if not result["ok"]:
            break
        driver.settle()
        driver.must(c.ResumeTask("t"))
        driver.settle()
    assert_refused(result, "refused", "paused too often")


def test_a_pause_that_the_snapshot_could_not_hold_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    driver = StateMachineDriver(2)
    active_run(driver)
    reserved = driver.state.tasks["t"].reserved_bytes
    monkeypatch.setattr(limits, "MAX_ACTIVE_STATE_BYTES", admission.used_bytes(driver.state) + 100)
    assert_refused(driver.do(c.PauseTask("t")), "refused", "no space")
    monkeypatch.setattr(limits, "MAX_ACTIVE_STATE_BYTES", admission.used_bytes(driver.state) + 10_000)
    driver.must(c.PauseTask("t"))
    assert driver.state.tasks["t"].reserved_bytes > reserved


def test_a_halt_ends_everything_and_is_lifted_by_its_name_only() -> None:
    driver = StateMachineDriver(2)
    active_run(driver, "a")
    driver.accept("b", orchestration())
    driver.must(c.Halt("h1", "smoke", "n2"))
    driver.must(c.Halt("h2", "more smoke", "n1"))
    assert driver.must(c.Halt("h1", "", "n2"))["existing"]
    driver.settle()
    assert {driver.result(task).status for task in ("a", "b")} == {"halted"}
    assert driver.result("a").explanation.reasons == (HaltRequested("smoke"),)
    result = driver.must(c.Resume(["h1", "ghost"]))
    assert (result["lifted"], result["remaining"]) == (["h1"], ["h2"])
    assert driver.state.halted
    driver.must(c.Resume(["h2"]))
    assert not driver.state.halted
    assert driver.must(c.Halt("h1", "", "n2"))["lifted"]
    assert not driver.state.halted
    assert driver.state.outcome_counts == {"halted/parallel": 2}


def test_lifted_halts_are_forgotten_in_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_LIFTED_HALTS", 2)
    driver = StateMachineDriver(1)
    for name in ("h1", "h2", "h3"):
        driver.must(c.Halt(name, "", "n1"))
        driver.must(c.Resume([name]))
    assert list(driver.state.lifted_halts) == ["h2", "h3"]


# ---- the end


def test_a_task_does_not_finish_while_runs_are_open() -> None:
    driver = StateMachineDriver(1)
    active_run(driver)
    assert_refused(driver.do(finish_command(driver.state, "t")), "refused")
    assert_refused(driver.do(replace(finish_command(driver.state, "t"), id="ghost")), "not-found")
    assert_refused(driver.do(c.WindDownTask(1, "t", "completed")), "usage")


def test_a_fault_that_touched_nothing_proves_nothing() -> None:
    driver = StateMachineDriver(2)
    for node in driver.nodes.values():
        node.affected = 0
    driver.accept("t", orchestration())
    result = driver.finish("t")
    assert (result.status, result.verdict) == ("completed", "inconclusive")
    assert result.explanation == Explanation.of(ReasonCategory.NO_EVIDENCE, FaultAffectedNothing("latency", "one"))
    assert driver.state.outcome_counts == {"inconclusive/parallel": 1}


def test_an_effect_on_one_node_is_enough_evidence() -> None:
    driver = StateMachineDriver(2)
    driver.nodes["n1"].affected = 0
    driver.accept("t", orchestration())
    assert driver.finish("t").verdict == "observed"


def test_a_step_that_was_cut_short_wherever_it_ran_proves_nothing() -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration("parallel", step("one", 20)))
    driver.pass_time(4)
    driver.must(c.PauseTask("t"))
    driver.settle()
    driver.must(c.DrainNode("n1", True))
    driver.must(c.ResumeTask("t"))
    result = driver.finish("t")
    assert result.nodes["n1"].affected_count > 0
    assert (result.status, result.verdict) == ("completed", "inconclusive")
    skipped = StepIncomplete("one", "n1", failed=False, run_reason="nodeDrained")
    assert result.explanation == Explanation.of(ReasonCategory.NO_EVIDENCE, skipped)


def test_a_pause_at_the_very_end_of_a_step_does_not_affect_the_verdict() -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration("parallel", step("one", 10)))
    driver.pass_time(9.95, tick=0.05)
    driver.must(c.PauseTask("t"))
    driver.settle()
    driver.must(c.ResumeTask("t"))
    result = driver.finish("t")
    assert [run.status for run in result.runs] == ["interrupted"]
    assert result.verdict == "observed"


def test_a_step_that_ran_nowhere_proves_nothing() -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration("parallel", step("one", 5), step("two", 5)))
    driver.pass_time(3)
    driver.must(c.DrainNode("n1", True))
    result = driver.finish("t")
    assert (result.status, result.verdict) == ("completed", "inconclusive")
    skipped = StepIncomplete("two", "n1", failed=False, run_reason="nodeDrained")
    assert result.explanation == Explanation.of(ReasonCategory.NO_EVIDENCE, skipped)
    assert result.runs[1].reason == "nodeDrained"
