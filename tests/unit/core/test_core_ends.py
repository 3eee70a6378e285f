"""Cancel, pause, halt and the verdict, and what refuses them."""

from __future__ import annotations

import pytest

from raftchaos import limits
from raftchaos.core.evaluation.samples import ClientTrafficSource
from raftchaos.core.fsm import commands as c
from raftchaos.core.planning import admission
from raftchaos.model.reasons.execution import (
    CancelRequested,
    DeadlinePassed,
    FaultTouchedNothing,
    HaltRequested,
    NeverApproved,
    StepIncomplete,
)
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.state.impersonation import Impersonation
from raftchaos.model.state.runs import RunStatus
from raftchaos.model.state.schedules import Freeze
from raftchaos.model.state.statuses import ReasonCategory
from tests.support.core.assertions import active_run, assert_refused
from tests.support.core.state_machine_driver import (
    PROBE_FAILED,
    PROBE_PASSED,
    StateMachineDriver,
    orchestration,
    probe,
    step,
)

# ---- cancel, pause, halt


def test_cancel_reverts_and_ends_without_a_verdict() -> None:
    world = StateMachineDriver(2)
    active_run(world)
    assert world.must(c.CancelTask("t", "enough"))["status"] == "reverting"
    assert {run.status for run in world.state.runs_of("t")} == {RunStatus.REVERTING}
    result = world.finish("t")
    assert (result.status, result.verdict, result.explanation.reasons) == (
        "cancelled",
        "inconclusive",
        (CancelRequested("enough"),),
    )
    assert world.must(c.CancelTask("t"))["status"] == "cancelled"
    assert_refused(world.do(c.CancelTask("ghost")), "not-found")


@pytest.mark.parametrize("restored", [False, True])
def test_time_does_not_go_back_while_a_task_goes_on(restored: bool) -> None:
    world = StateMachineDriver(1)
    active_run(world)
    world.now_ms += 10_000
    world.must(c.DrainNode("n1", False))
    if restored:
        world.machine.restore(world.machine.snapshot())
    latest = world.now_ms
    world.now_ms -= 20_000  # the next leader was told the time late
    world.must(c.CancelTask("t"))
    world.finish("t")
    assert world.result("t").ended_ms >= latest
    world.now_ms = latest - 3_600_000  # a clock that was ahead is put right
    world.accept("u", orchestration())
    assert world.state.tasks["u"].submitted_ms == world.now_ms


def test_what_a_task_ends_as_is_decided_once() -> None:
    world = StateMachineDriver(1)
    active_run(world)
    world.must(c.CancelTask("t"))
    world.must(c.Halt("h", "", "n1"))
    assert world.must(c.WindDownTask(1, "t", "failed"))["existing"]
    assert world.finish("t").status == "cancelled"


def test_to_cancel_a_task_twice_loses_nothing_that_was_seen() -> None:
    world = StateMachineDriver(1)
    active_run(world)
    for _ in range(5):
        world.now_ms += 1000
        world.tell("", ClientTrafficSource(), 10, 3)
    world.must(c.CancelTask("t"))
    world.must(c.CancelTask("t"))
    result = world.finish("t")
    assert (result.recovering_ms, bool(result.evaluation.client_summary)) == (0, True)


def test_a_task_that_needs_approval_waits_for_another_person() -> None:
    world = StateMachineDriver(1)
    careful = orchestration(require_approval=True, steady_state=(probe(),), impersonation=Impersonation("bob"))
    assert world.do(c.SubmitTask("t", careful), by="ada")["status"] == "awaitingApproval"
    world.answers["answers"] = PROBE_FAILED
    world.pass_time(60)
    for same in ("ada", "bob"):
        assert_refused(world.do(c.ApproveTask("t"), by=same), "refused", "needs approval from someone other than")
    assert_refused(world.do(c.ApproveTask("t")), "refused", "needs approval from someone other than")
    assert_refused(world.do(c.PauseTask("t")), "refused", "is waiting for approval")
    assert_refused(world.do(c.ResumeTask("t")), "refused", "is waiting for approval")
    world.answers["answers"] = PROBE_PASSED
    assert world.do(c.ApproveTask("t"), by="grace")["status"] == "pending"
    assert world.do(c.ApproveTask("t"), by="grace")["existing"]
    assert (world.finish("t").verdict, world.result("t").approved_by) == ("passed", "grace")


def test_in_a_freeze_nobody_lets_a_task_begin() -> None:
    world = StateMachineDriver(1)
    world.accept("t", orchestration(require_approval=True))
    world.must(c.AddFreeze(Freeze("f", world.now_ms, world.now_ms + 60_000, "Christmas sale")))
    assert_refused(world.do(c.ApproveTask("t"), by="grace"), "refused", "Christmas sale")
    world.now_ms += 60_000
    assert world.do(c.ApproveTask("t"), by="grace")["status"] == "pending"


def test_a_step_waits_for_its_delay_after_the_approval() -> None:
    world = StateMachineDriver(1)
    delayed = orchestration("parallel", step("one", delay_before_seconds=20.0), require_approval=True)
    world.do(c.SubmitTask("t", delayed), by="ada")
    world.pass_time(60)
    world.do(c.ApproveTask("t"), by="grace")
    world.pass_time(15)
    assert not world.state.runs
    world.pass_time(10)
    assert world.state.runs


def test_a_task_that_is_approved_late_has_all_its_time() -> None:
    world = StateMachineDriver(1)
    slow = orchestration("parallel", step("one", 50), require_approval=True, deadline_seconds=60.0)
    world.do(c.SubmitTask("t", slow), by="ada")
    world.pass_time(40)
    world.do(c.ApproveTask("t"), by="grace")
    assert world.finish("t").verdict == "observed"


def test_a_task_that_nobody_approves_ends_at_its_deadline() -> None:
    world = StateMachineDriver(1)
    world.accept("t", orchestration(require_approval=True, deadline_seconds=60.0))
    result = world.finish("t")
    assert (result.status, result.verdict) == ("failed", "inconclusive")
    assert result.explanation == Explanation.of(ReasonCategory.DEADLINE, DeadlinePassed(60), NeverApproved())
    world.accept("u", orchestration(require_approval=True))
    world.must(c.CancelTask("u"))
    assert world.finish("u").status == "cancelled"


def test_pause_and_resume_are_idempotent_and_refused_at_the_end() -> None:
    world = StateMachineDriver(1)
    active_run(world)
    world.must(c.PauseTask("t"))
    assert world.do(c.PauseTask("t"))["existing"]
    world.must(c.ResumeTask("t"))
    assert world.do(c.ResumeTask("t"))["existing"]
    world.must(c.CancelTask("t"))
    assert_refused(world.do(c.PauseTask("t")), "refused", "ending as cancelled")
    assert_refused(world.do(c.ResumeTask("t")), "refused", "ending as cancelled")
    assert_refused(world.do(c.PauseTask("ghost")), "not-found")
    assert_refused(world.do(c.ResumeTask("ghost")), "not-found")


def test_a_pending_task_can_be_paused() -> None:
    world = StateMachineDriver(1)
    world.accept("t", orchestration())
    world.must(c.PauseTask("t"))
    world.pass_time(3)
    assert not world.state.runs
    assert world.must(c.ResumeTask("t"))["status"] == "pending"
    assert world.finish("t").verdict == "observed"


def test_a_task_is_not_paused_for_ever_again_and_again() -> None:
    world = StateMachineDriver(1)
    active_run(world)
    for _ in range(limits.MAX_PAUSED_RUNS + 1):
        result = world.do(c.PauseTask("t"))
        if not result["ok"]:
            break
        world.settle()
        world.must(c.ResumeTask("t"))
        world.settle()
    assert_refused(result, "refused", "paused too often")


def test_a_pause_that_the_snapshot_could_not_hold_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    world = StateMachineDriver(2)
    active_run(world)
    reserved = world.state.tasks["t"].reserved_bytes
    monkeypatch.setattr(limits, "MAX_ACTIVE_STATE_BYTES", admission.used_bytes(world.state) + 100)
    assert_refused(world.do(c.PauseTask("t")), "refused", "no space")
    monkeypatch.setattr(limits, "MAX_ACTIVE_STATE_BYTES", admission.used_bytes(world.state) + 10_000)
    world.must(c.PauseTask("t"))
    assert world.state.tasks["t"].reserved_bytes > reserved


def test_a_halt_ends_everything_and_is_lifted_by_its_name_only() -> None:
    world = StateMachineDriver(2)
    active_run(world, "a")
    world.accept("b", orchestration())
    world.must(c.Halt("h1", "smoke", "n2"))
    world.must(c.Halt("h2", "more smoke", "n1"))
    assert world.must(c.Halt("h1", "", "n2"))["existing"]
    world.settle()
    assert {world.result(task).status for task in ("a", "b")} == {"halted"}
    assert world.result("a").explanation.reasons == (HaltRequested("smoke"),)
    result = world.must(c.Resume(["h1", "ghost"]))
    assert (result["lifted"], result["remaining"]) == (["h1"], ["h2"])
    assert world.state.halted
    world.must(c.Resume(["h2"]))
    assert not world.state.halted
    assert world.must(c.Halt("h1", "", "n2"))["lifted"]
    assert not world.state.halted
    assert world.state.outcome_counts == {"halted/parallel": 2}


def test_lifted_halts_are_forgotten_in_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_LIFTED_HALTS", 2)
    world = StateMachineDriver(1)
    for name in ("h1", "h2", "h3"):
        world.must(c.Halt(name, "", "n1"))
        world.must(c.Resume([name]))
    assert list(world.state.lifted_halts) == ["h2", "h3"]


# ---- the end


def test_a_task_does_not_finish_while_runs_are_open() -> None:
    world = StateMachineDriver(1)
    active_run(world)
    assert_refused(world.do(c.FinishTask(1, "t")), "refused")
    assert_refused(world.do(c.FinishTask(1, "ghost")), "not-found")
    assert_refused(world.do(c.WindDownTask(1, "t", "completed")), "usage")


def test_a_fault_that_touched_nothing_proves_nothing() -> None:
    world = StateMachineDriver(2)
    for node in world.nodes.values():
        node.touched = 0
    world.accept("t", orchestration())
    result = world.finish("t")
    assert (result.status, result.verdict) == ("completed", "inconclusive")
    assert result.explanation == Explanation.of(ReasonCategory.NO_EVIDENCE, FaultTouchedNothing("latency", "one"))
    assert world.state.outcome_counts == {"inconclusive/parallel": 1}


def test_one_node_that_was_touched_is_evidence_enough() -> None:
    world = StateMachineDriver(2)
    world.nodes["n1"].touched = 0
    world.accept("t", orchestration())
    assert world.finish("t").verdict == "observed"


def test_a_step_that_was_cut_short_wherever_it_ran_proves_nothing() -> None:
    world = StateMachineDriver(1)
    world.accept("t", orchestration("parallel", step("one", 20)))
    world.pass_time(4)
    world.must(c.PauseTask("t"))
    world.settle()
    world.must(c.DrainNode("n1", True))
    world.must(c.ResumeTask("t"))
    result = world.finish("t")
    assert result.nodes["n1"].affected_count > 0
    assert (result.status, result.verdict) == ("completed", "inconclusive")
    skipped = StepIncomplete("one", "n1", failed=False, run_reason="nodeDrained")
    assert result.explanation == Explanation.of(ReasonCategory.NO_EVIDENCE, skipped)


def test_a_pause_with_nothing_left_to_do_cuts_nothing_short() -> None:
    world = StateMachineDriver(1)
    world.accept("t", orchestration("parallel", step("one", 10)))
    world.pass_time(9.95, tick=0.05)
    world.must(c.PauseTask("t"))
    world.settle()
    world.must(c.ResumeTask("t"))
    result = world.finish("t")
    assert [run.status for run in result.runs] == ["interrupted"]
    assert result.verdict == "observed"


def test_a_step_that_ran_nowhere_proves_nothing() -> None:
    world = StateMachineDriver(1)
    world.accept("t", orchestration("parallel", step("one", 5), step("two", 5)))
    world.pass_time(3)
    world.must(c.DrainNode("n1", True))
    result = world.finish("t")
    assert (result.status, result.verdict) == ("completed", "inconclusive")
    skipped = StepIncomplete("two", "n1", failed=False, run_reason="nodeDrained")
    assert result.explanation == Explanation.of(ReasonCategory.NO_EVIDENCE, skipped)
    assert result.runs[1].reason == "nodeDrained"
