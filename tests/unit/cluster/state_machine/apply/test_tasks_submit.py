"""Tests of submitting tasks and planning their runs, and of their refusals."""

import msgpack
import pytest

from raftchaos.cluster.state.probe_assignment import assigned_nodes
from raftchaos.cluster.state.task_summary import hash_task_id
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine.backup import MAX_SNAPSHOT_BYTES
from raftchaos.common import limits
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.records.record import to_plain
from raftchaos.experiments.reasons.execution import NoNodeMatched
from raftchaos.experiments.resolved import OnNoTargets, SafetyLimits
from raftchaos.experiments.schedules import Schedule, ScheduleTiming
from raftchaos.experiments.spec.templates import TEMPLATES
from raftchaos.experiments.validation.loader import load_documents, parse_submission
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.probes.spec.resolved import SourcePolicy
from raftchaos.raft.replicated_log import CommittedEntry
from tests.support.core.assertions import active_run, assert_refused, new_node_fields
from tests.support.core.state_machine_driver import START_MS, StateMachineDriver, orchestration, step

# ---- submit


def test_resubmitting_an_id_returns_the_existing_task() -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration())
    assert driver.submit("t", orchestration())["existing"]
    assert_refused(driver.submit("t", orchestration("sequential")), "conflict", "another orchestration")
    driver.finish("t")
    repeated = driver.submit("t", orchestration())
    assert (repeated["ok"], repeated["status"], repeated["verdict"]) == (True, "completed", "observed")
    assert_refused(driver.submit("t", orchestration("sequential")), "conflict", "another orchestration")
    assert len(driver.state.finished_tasks) == 1


def test_spelling_out_a_default_does_not_change_an_orchestration() -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration("parallel", step("a")))
    assert driver.submit("t", orchestration("parallel", step("a", delay_before_seconds=float("0"))))["existing"]


def test_probes_are_not_assigned_to_nodes_of_another_environment() -> None:
    driver = StateMachineDriver(3)
    for name, environment in (("n1", "prod"), ("n2", "staging")):
        driver.must(driver.registration(name, incarnation=2, environment=environment))
    driver.accept("t", orchestration(environment="staging", targets=TargetRule(names=("n3",))))
    task = driver.state.tasks["t"]
    assert assigned_nodes(SourcePolicy.ONE, task, driver.state.nodes) == ["n2"]
    assert assigned_nodes(TargetRule(), task, driver.state.nodes) == ["n2", "n3"]


def test_a_node_with_an_environment_accepts_only_experiments_for_it() -> None:
    driver = StateMachineDriver(2)
    driver.must(driver.registration("n2", incarnation=2, environment="prod"))
    for environment, error_text in (("", "names no environment"), ("staging", "is for staging")):
        result = driver.submit(f"t{environment}", orchestration(environment=environment))
        assert_refused(result, "refused", error_text)
        assert "`environment: prod`" in result["hint"]
        schedule = Schedule(
            "test", orchestration(environment=environment), ScheduleTiming(cron="* * * * *"), next_due_ms=1
        )
        assert_refused(driver.do(c.SaveSchedule(schedule)), "refused", error_text)
    assert driver.submit("prod", orchestration(environment="prod"))["ok"]
    assert driver.submit("elsewhere", orchestration(targets=TargetRule(names=("n1",))))["ok"]


def test_a_task_that_left_the_history_is_not_run_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_FINISHED_TASKS", 2)
    driver = StateMachineDriver(1)
    for name in ("a", "b", "c"):
        driver.accept(name, orchestration())
        driver.finish(name)
    assert list(driver.state.finished_tasks) == ["b", "c"]
    assert list(driver.state.retired_task_hashes) == [hash_task_id("a")]
    assert_refused(driver.do(c.SubmitTask("a", orchestration())), "conflict", "no longer in the history")


@pytest.mark.parametrize("task", ["", "a/b", "-x", "a" * (limits.MAX_TASK_ID_LENGTH + 1), "a b", "*"])
def test_the_id_of_a_task_is_checked(task: str) -> None:
    assert_refused(StateMachineDriver(1).submit(task, orchestration()), "usage", "task id")


def test_a_malformed_orchestration_is_refused() -> None:
    driver = StateMachineDriver(1)
    for index, document in enumerate(({}, {**to_plain(orchestration()), "mode": "upside-down"}), len(driver.log) + 1):
        data = msgpack.packb([c.VERSION, "submitTask", {"id": "t", "orchestration": document}, None])
        assert_refused(driver.machine.apply(CommittedEntry(index, 1, "task:t", START_MS, data)), "usage")
    assert not driver.state.tasks


def test_a_refusal_names_the_unavailable_nodes() -> None:
    driver = StateMachineDriver(3)
    driver.fail("n2")
    driver.must(c.DrainNode("n3", True))
    rule = TargetRule(names=("n1", "n2", "n3", "ghost"))
    assert_refused(
        driver.submit("t", orchestration(targets=rule)),
        "refused",
        "no such node: ghost",
        "n2 is failed",
        "n3 is drained",
    )


def test_a_refusal_says_why_a_node_is_degraded() -> None:
    driver = StateMachineDriver(2)
    driver.must(c.NodeDegraded(driver.term, "n2", 1, ["the disk is full"]))
    result = driver.submit("t", orchestration(targets=TargetRule(names=("n1", "n2"))))
    assert_refused(result, "refused", "n2 is degraded (the disk is full)")


def test_a_selector_that_matches_nothing_fails_or_is_skipped() -> None:
    driver = StateMachineDriver(2)
    rule = TargetRule(selector={"zone": "eu"})
    assert_refused(driver.submit("a", orchestration(targets=rule)), "refused", "no node matches", "zone=eu")
    result = driver.submit("b", orchestration(targets=rule, on_no_targets=OnNoTargets.SKIP))
    assert result["ok"]
    assert assigned_nodes(SourcePolicy.ONE, driver.state.tasks["b"], driver.state.nodes) == []
    assert driver.plan() == 1
    assert driver.result("b").status == "completed"
    assert driver.result("b").verdict == "inconclusive"
    assert driver.result("b").explanation.reasons == (NoNodeMatched(),)


def test_a_parallel_task_that_can_never_fit_is_refused_with_the_numbers() -> None:
    driver = StateMachineDriver(4)
    tight = SafetyLimits(max_percent=50)
    assert_refused(driver.submit("t", orchestration(limits=tight)), "refused", "4 nodes", "allow 2", "50 of 4 active")
    driver.accept("u", orchestration(limits=tight, targets=TargetRule(count=2)))
    driver.accept("v", orchestration("sequential", limits=tight))


@pytest.mark.parametrize("nodes", range(1, 8))
def test_the_starter_template_is_accepted_by_any_number_of_nodes(nodes: int) -> None:
    (document,) = load_documents(TEMPLATES["parallel"], "template")
    StateMachineDriver(nodes).accept("t", parse_submission(document.data, "template"))


def test_a_peer_to_peer_count_above_the_number_of_nodes_is_refused() -> None:
    result = StateMachineDriver(2).submit("t", orchestration("peerToPeer", targets=TargetRule(count=3)))
    assert_refused(result, "refused", "each step needs 3 nodes, but only 2 match")


def test_a_parallel_task_is_refused_if_any_target_cannot_run_it() -> None:
    driver = StateMachineDriver(1)
    driver.add_node("bare", ())
    driver.add_node("other", ("payments",))
    driver.must(c.RegisterNode(**{**new_node_fields(), "name": "old", "proxies": ["web"]}))
    result = assert_refused(
        driver.submit("t", orchestration()),
        "refused",
        "bare: it has no proxy web",
        "old: it does not support latency",
        "other: it has no proxy web",
    )
    assert "n1" not in result["error"]
    driver.accept("u", orchestration("leaderAssigned"))
    assert driver.state.tasks["u"].targets == ("n1",)
    everywhere = step("all", faults=(ResolvedFault("latency", {"latencyMs": 5.0}),))
    assert_refused(
        driver.submit("v", orchestration("parallel", everywhere)), "refused", "bare: it has no proxy, and latency"
    )


def test_an_assigned_step_needs_one_node_that_can_do_it() -> None:
    driver = StateMachineDriver(2)
    named = step("pay", faults=(ResolvedFault("latency", {"proxy": ["payments"]}),))
    assert_refused(driver.submit("t", orchestration("leaderAssigned", step("one"), named)), "refused", "step 'pay'")


def test_nothing_is_accepted_while_the_cluster_is_halted() -> None:
    driver = StateMachineDriver(1)
    driver.must(c.Halt("h", "smoke", "n1"))
    assert_refused(driver.submit("t", orchestration()), "halted", "smoke")


def test_the_number_of_unfinished_tasks_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_UNFINISHED_TASKS", 2)
    driver = StateMachineDriver(1)
    driver.accept("a", orchestration())
    driver.accept("b", orchestration())
    assert_refused(driver.submit("c", orchestration()), "refused", "2 unfinished tasks")


def test_a_submit_that_the_snapshot_could_not_hold_is_refused() -> None:
    driver = StateMachineDriver(3)
    wide = [step(f"s{index}", faults=(ResolvedFault("latency", {"x": "y" * 1000}),)) for index in range(150)]
    accepted = 0
    for index in range(60):
        result = driver.submit(f"t{index}", orchestration("sequential", *wide, targets=TargetRule(names=("n1",))))
        if not result["ok"]:
            assert_refused(result, "refused", "bytes of the replicated state")
            break
        accepted += 1
    assert 0 < accepted < 60
    assert len(driver.machine.snapshot()) < MAX_SNAPSHOT_BYTES


def test_ten_steps_of_two_faults_fit_on_200_nodes_with_the_longest_names() -> None:
    driver = StateMachineDriver(1, check_all=False)
    for number in range(199):
        driver.add_node(f"{number}".rjust(limits.MAX_NAME_LENGTH, "n"))
    faults = (ResolvedFault("latency", {"proxy": ["web"]}), ResolvedFault("http_error", {"proxy": ["web"]}))
    driver.accept("t", orchestration("parallel", *(step(f"s{number}", faults=faults) for number in range(10))))
    assert len(driver.state.tasks["t"].targets) == 200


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
    driver = StateMachineDriver(2)
    driver.accept("t", orchestration())
    assert_refused(driver.do(c.PlanRuns(1, "t", runs)), "refused")
    assert not driver.state.runs


def test_an_assigned_step_has_one_open_run() -> None:
    driver = StateMachineDriver(2)
    driver.accept("t", orchestration("leaderAssigned"))
    driver.must(c.PlanRuns(1, "t", [("t/1/0/n1/1", 1.0)]))
    assert_refused(driver.do(c.PlanRuns(1, "t", [("t/1/0/n2/2", 1.0)])), "refused", "has not ended")
    driver.must(c.SkipRun(1, "t/1/0/n1/1", "x"))
    assert_refused(
        driver.do(c.PlanRuns(1, "t", [("t/1/0/n2/1", 1.0)])), "refused", "next attempt must have the number 2"
    )
    driver.must(c.PlanRuns(1, "t", [("t/1/0/n2/2", 1.0)]))


def test_only_a_planned_run_is_skipped() -> None:
    driver = StateMachineDriver(1)
    run = active_run(driver)
    assert_refused(driver.do(c.SkipRun(1, run, "x")), "refused", "active")
    assert_refused(driver.do(c.SkipRun(1, "t/1/0/n1/9", "x")), "not-found")
