"""What is accepted as a task and planned of it, and what refuses it."""

from __future__ import annotations

import msgpack
import pytest

from raftchaos import limits
from raftchaos.core.fsm import commands as c
from raftchaos.core.fsm.task_summary import hash_task_id
from raftchaos.core.planning.probe_assignment import assigned_nodes
from raftchaos.core.ports.components import CommittedEntry
from raftchaos.model.loader import load_documents, parse_submission
from raftchaos.model.reasons.execution import NoNodeMatched
from raftchaos.model.state.resolved import OnNoTargets, ResolvedFault, SafetyLimits, SourcePolicy, TargetRule
from raftchaos.model.state.schedules import Schedule, ScheduleTiming
from raftchaos.model.templates import template
from raftchaos.records.record import to_plain
from tests.support.core.assertions import active_run, assert_refused, new_node_fields
from tests.support.core.state_machine_driver import START_MS, StateMachineDriver, orchestration, step

# ---- submit


def test_a_submit_is_answered_with_the_task_that_has_the_id() -> None:
    world = StateMachineDriver(1)
    world.accept("t", orchestration())
    assert world.submit("t", orchestration())["existing"]
    assert_refused(world.submit("t", orchestration("sequential")), "conflict", "another orchestration")
    world.finish("t")
    again = world.submit("t", orchestration())
    assert (again["ok"], again["status"], again["verdict"]) == (True, "completed", "observed")
    assert_refused(world.submit("t", orchestration("sequential")), "conflict", "another orchestration")
    assert len(world.state.finished_tasks) == 1


def test_an_orchestration_that_says_what_is_the_default_is_the_same_one() -> None:
    world = StateMachineDriver(1)
    world.accept("t", orchestration("parallel", step("a")))
    assert world.submit("t", orchestration("parallel", step("a", delay_before_seconds=float("0"))))["existing"]


def test_no_node_of_another_environment_asks_a_probe() -> None:
    world = StateMachineDriver(3)
    for name, environment in (("n1", "prod"), ("n2", "staging")):
        world.must(world.registration(name, incarnation=2, environment=environment))
    world.accept("t", orchestration(environment="staging", targets=TargetRule(names=("n3",))))
    task = world.state.tasks["t"]
    assert assigned_nodes(SourcePolicy.ONE, task, world.state.nodes) == ["n2"]
    assert assigned_nodes(TargetRule(), task, world.state.nodes) == ["n2", "n3"]


def test_a_node_of_an_environment_takes_only_what_is_meant_for_it() -> None:
    world = StateMachineDriver(2)
    world.must(world.registration("n2", incarnation=2, environment="prod"))
    for meant, told in (("", "names no environment"), ("staging", "is for staging")):
        answer = world.submit(f"t{meant}", orchestration(environment=meant))
        assert_refused(answer, "refused", told)
        assert "`environment: prod`" in answer["hint"]
        schedule = Schedule("test", orchestration(environment=meant), ScheduleTiming(cron="* * * * *"), next_due_ms=1)
        assert_refused(world.do(c.SaveSchedule(schedule)), "refused", told)
    assert world.submit("prod", orchestration(environment="prod"))["ok"]
    assert world.submit("elsewhere", orchestration(targets=TargetRule(names=("n1",))))["ok"]


def test_a_task_that_left_the_history_is_not_run_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_FINISHED_TASKS", 2)
    world = StateMachineDriver(1)
    for name in ("a", "b", "c"):
        world.accept(name, orchestration())
        world.finish(name)
    assert list(world.state.finished_tasks) == ["b", "c"]
    assert list(world.state.retired_task_hashes) == [hash_task_id("a")]
    assert_refused(world.do(c.SubmitTask("a", orchestration())), "conflict", "no longer in the history")


@pytest.mark.parametrize("task", ["", "a/b", "-x", "a" * (limits.MAX_TASK_ID_LENGTH + 1), "a b", "*"])
def test_the_id_of_a_task_is_checked(task: str) -> None:
    assert_refused(StateMachineDriver(1).submit(task, orchestration()), "usage", "task id")


def test_an_orchestration_that_makes_no_sense_is_refused() -> None:
    world = StateMachineDriver(1)
    for place, document in enumerate(({}, {**to_plain(orchestration()), "mode": "upside-down"}), len(world.log) + 1):
        data = msgpack.packb([c.VERSION, "submitTask", {"id": "t", "orchestration": document}, None])
        assert_refused(world.machine.apply(CommittedEntry(place, 1, "task:t", START_MS, data)), "usage")
    assert not world.state.tasks


def test_names_that_are_not_there_are_told() -> None:
    world = StateMachineDriver(3)
    world.fail("n2")
    world.must(c.DrainNode("n3", True))
    rule = TargetRule(names=("n1", "n2", "n3", "ghost"))
    assert_refused(
        world.submit("t", orchestration(targets=rule)),
        "refused",
        "no such node: ghost",
        "n2 is failed",
        "n3 is drained",
    )


def test_why_a_node_is_degraded_is_told() -> None:
    world = StateMachineDriver(2)
    world.must(c.NodeDegraded(world.term, "n2", 1, ["the disk is full"]))
    answer = world.submit("t", orchestration(targets=TargetRule(names=("n1", "n2"))))
    assert_refused(answer, "refused", "n2 is degraded (the disk is full)")


def test_a_selector_that_matches_nothing_fails_or_ends_at_once() -> None:
    world = StateMachineDriver(2)
    rule = TargetRule(selector={"zone": "eu"})
    assert_refused(world.submit("a", orchestration(targets=rule)), "refused", "no node matches", "zone=eu")
    result = world.submit("b", orchestration(targets=rule, on_no_targets=OnNoTargets.SKIP))
    assert (result["ok"], result["status"]) == (True, "completed")
    assert world.result("b").verdict == "inconclusive"
    assert world.result("b").explanation.reasons == (NoNodeMatched(),)


def test_a_parallel_task_that_can_never_fit_is_refused_with_the_numbers() -> None:
    world = StateMachineDriver(4)
    tight = SafetyLimits(max_percent=50)
    assert_refused(world.submit("t", orchestration(limits=tight)), "refused", "4 nodes", "allow 2", "50 of 4 active")
    world.accept("u", orchestration(limits=tight, targets=TargetRule(count=2)))
    world.accept("v", orchestration("sequential", limits=tight))


@pytest.mark.parametrize("nodes", range(1, 8))
def test_the_template_to_begin_with_fits_any_number_of_nodes(nodes: int) -> None:
    (document,) = load_documents(template(), "template")
    StateMachineDriver(nodes).accept("t", parse_submission(document.data, "template"))


def test_more_takers_than_nodes_are_refused() -> None:
    result = StateMachineDriver(2).submit("t", orchestration("peerToPeer", targets=TargetRule(count=3)))
    assert_refused(result, "refused", "each step needs 3 nodes, but only 2 match")


def test_a_task_that_half_of_the_targets_can_do_is_refused_whole() -> None:
    world = StateMachineDriver(1)
    world.add_node("bare", ())
    world.add_node("other", ("payments",))
    world.must(c.RegisterNode(**{**new_node_fields(), "name": "old", "proxies": ["web"]}))
    result = assert_refused(
        world.submit("t", orchestration()),
        "refused",
        "bare: it has no proxy web",
        "old: it does not support latency",
        "other: it has no proxy web",
    )
    assert "n1" not in result["error"]
    world.accept("u", orchestration("leaderAssigned"))
    assert world.state.tasks["u"].targets == ("n1",)
    everywhere = step("all", faults=(ResolvedFault("latency", {"latencyMs": 5.0}),))
    assert_refused(
        world.submit("v", orchestration("parallel", everywhere)), "refused", "bare: it has no proxy, and latency"
    )


def test_an_assigned_step_needs_one_node_that_can_do_it() -> None:
    world = StateMachineDriver(2)
    named = step("pay", faults=(ResolvedFault("latency", {"proxy": ["payments"]}),))
    assert_refused(world.submit("t", orchestration("leaderAssigned", step("one"), named)), "refused", "step 'pay'")


def test_nothing_is_accepted_while_the_cluster_is_halted() -> None:
    world = StateMachineDriver(1)
    world.must(c.Halt("h", "smoke", "n1"))
    assert_refused(world.submit("t", orchestration()), "halted", "smoke")


def test_there_are_at_most_so_many_unfinished_tasks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_UNFINISHED_TASKS", 2)
    world = StateMachineDriver(1)
    world.accept("a", orchestration())
    world.accept("b", orchestration())
    assert_refused(world.submit("c", orchestration()), "refused", "2 unfinished tasks")


def test_a_submit_that_the_snapshot_could_not_hold_is_refused() -> None:
    world = StateMachineDriver(3)
    wide = [step(f"s{place}", faults=(ResolvedFault("latency", {"x": "y" * 1000}),)) for place in range(150)]
    accepted = 0
    for place in range(60):
        result = world.submit(f"t{place}", orchestration("sequential", *wide, targets=TargetRule(names=("n1",))))
        if not result["ok"]:
            assert_refused(result, "refused", "bytes of the replicated state")
            break
        accepted += 1
    assert 0 < accepted < 60
    assert len(world.machine.snapshot()) < limits.MAX_SNAPSHOT_BYTES


# ---- plan and skip


@pytest.mark.parametrize(
    "runs",
    [
        [],
        [("nonsense", 1.0)],
        [("t/1/0/n1/2", 1.0)],
        [("t/1/9/n1/1", 1.0)],
        [("t/1/-1/n1/1", 1.0)],
        [("t/2/0/n1/1", 1.0)],
        [("u/1/0/n1/1", 1.0)],
        [("t/1/0/n7/1", 1.0)],
        [("t/1/0/*/1", 1.0)],
        [("t/1/0/n1/+1", 1.0)],
        [("t/1/0/n1/1", 0.0)],
        [("t/1/0/n1/1", 1e9)],
        [("t/1/0/n1/1", 1.0), ("t/1/0/n1/1", 1.0)],
    ],
)
def test_only_the_next_attempt_of_a_target_is_planned(runs: list[tuple[str, float]]) -> None:
    world = StateMachineDriver(2)
    world.accept("t", orchestration())
    assert_refused(world.do(c.PlanRuns(1, "t", runs)), "refused")
    assert not world.state.runs


def test_an_assigned_step_has_one_open_run() -> None:
    world = StateMachineDriver(2)
    world.accept("t", orchestration("leaderAssigned"))
    world.must(c.PlanRuns(1, "t", [("t/1/0/n1/1", 1.0)]))
    assert_refused(world.do(c.PlanRuns(1, "t", [("t/1/0/n2/2", 1.0)])), "refused", "has not ended")
    world.must(c.SkipRun(1, "t/1/0/n1/1", "x"))
    assert_refused(
        world.do(c.PlanRuns(1, "t", [("t/1/0/n2/1", 1.0)])), "refused", "next attempt must have the number 2"
    )
    world.must(c.PlanRuns(1, "t", [("t/1/0/n2/2", 1.0)]))


def test_only_a_planned_run_is_skipped() -> None:
    world = StateMachineDriver(1)
    run = active_run(world)
    assert_refused(world.do(c.SkipRun(1, run, "x")), "refused", "active")
    assert_refused(world.do(c.SkipRun(1, "t/1/0/n1/9", "x")), "not-found")
