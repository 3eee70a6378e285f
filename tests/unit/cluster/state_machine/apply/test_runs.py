"""Tests of the lifecycle of a run from its grant to its end, and of refused transitions."""

import re
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.admission import admission
from raftchaos.cluster.state_machine import commands as c
from raftchaos.common import limits
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.records.record import pack
from raftchaos.experiments.reasons.execution import FaultNotReverted
from raftchaos.experiments.resolved import SafetyLimits
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.verdicts.wording.obstacle_text import run_reason_text
from tests.support.core.assertions import active_run, assert_refused
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step
from tests.support.core_tasks import plan_first_run, start_run
from tests.support.reasons import assert_reason

# ---- start


def test_a_run_is_granted_once() -> None:
    driver = StateMachineDriver(1)
    run = plan_first_run(driver)
    assert start_run(driver, run)["granted"]
    assert_refused(start_run(driver, run), "refused", "the run is granted")


def test_a_run_is_refused_if_its_node_has_joined_another_environment_since_the_submission() -> None:
    driver = StateMachineDriver(1)
    run = plan_first_run(driver)
    driver.must(driver.registration("n1", incarnation=2, environment="prod"))
    assert_refused(start_run(driver, run, incarnation=2), "refused", "accepts only experiments for prod")


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"incarnation": 2}, "not registered"),
        ({"directory": "copy"}, "not registered"),
        ({"node": "ghost"}, "not registered"),
        ({"node": "n2", "directory": "dir-n2"}, "not offered"),
    ],
)
def test_a_run_is_granted_only_to_the_registered_incarnation_of_its_node(changes: dict[str, Any], words: str) -> None:
    driver = StateMachineDriver(2)
    assert_refused(start_run(driver, plan_first_run(driver), **changes), "refused", words)


def test_a_run_is_granted_to_an_active_undrained_node() -> None:
    driver = StateMachineDriver(2)
    run = plan_first_run(driver)
    driver.must(c.NodeDegraded(1, "n1", 1, ["late"]))
    assert assert_refused(start_run(driver, run), "refused", "degraded")["retryable"]
    driver.must(c.NodeDegraded(1, "n1", 1, []))
    driver.must(c.DrainNode("n1", True))
    assert_refused(start_run(driver, run), "refused", "drained")
    driver.must(c.DrainNode("n1", False))
    assert start_run(driver, run)["granted"]


def test_nothing_is_granted_while_halted_paused_or_over() -> None:
    driver = StateMachineDriver(2)
    first = plan_first_run(driver, task="a")
    second = plan_first_run(driver, task="b")
    driver.must(c.PauseTask("a"))
    assert_refused(start_run(driver, first), "refused", "paused")
    driver.must(c.Halt("h", "", "n1"))
    assert_refused(start_run(driver, second), "halted")
    driver.must(c.Resume(["h"]))
    assert_refused(start_run(driver, second), "refused", "reverting")
    driver.settle()
    assert_refused(start_run(driver, second), "not-found")


def wait_reason(driver: StateMachineDriver, run: str, **changes: Any) -> str:
    """Request a run that has to wait, and return the reason that users see."""
    assert assert_refused(start_run(driver, run, **changes), "refused")["retryable"]
    return run_reason_text(driver.run(run), namespace="")


def test_a_limit_counts_every_node_that_may_be_under_a_fault() -> None:
    driver = StateMachineDriver(3)
    one_node = SafetyLimits(max_nodes=1)
    limited = plan_first_run(driver, "sequential", "limited", limits=one_node)
    other = plan_first_run(driver, "leaderAssigned", "other", targets=TargetRule(names=("n2",)))
    assert start_run(driver, other, node="n2", directory="dir-n2")["granted"]
    driver.now_ms += 500
    assert wait_reason(driver, limited) == "limit: 2 nodes would have faults, but the task limited allows 1"
    assert driver.run(limited).deferred_ms == driver.now_ms
    waiting = driver.run(limited)
    behind_another = replace(waiting, obstacle=replace(waiting.obstacle, limiting_task="secret"))
    assert run_reason_text(behind_another, namespace="shop").endswith("but another task allows 1")
    driver.must(c.RunFinished(other, "n2", 1, "revertFailed", "stuck"))
    assert "limit" in wait_reason(driver, limited)
    driver.nodes["n2"].incarnation = 2
    driver.must(driver.registration("n2", incarnation=2))  # it has reverted everything
    assert start_run(driver, limited)["granted"]
    assert run_reason_text(driver.run(limited), namespace="") == ""


def test_the_limit_of_every_running_task_holds() -> None:
    driver = StateMachineDriver(3)
    strict = plan_first_run(driver, "leaderAssigned", "strict", limits=SafetyLimits(max_nodes=1))
    loose = plan_first_run(driver, "leaderAssigned", "loose", targets=TargetRule(names=("n2",)))
    assert start_run(driver, strict)["granted"]
    assert "the task strict allows 1" in wait_reason(driver, loose, node="n2", directory="dir-n2")


def test_two_runs_do_not_share_a_target() -> None:
    driver = StateMachineDriver(1)
    first = plan_first_run(driver, task="a")
    second = plan_first_run(driver, task="b")
    assert start_run(driver, first, targets=["proxy:web", "proxy:api"])["granted"]
    assert "conflicting fault into proxy:web of n1" in wait_reason(driver, second)
    assert start_run(driver, second, targets=["proxy:other"])["granted"]


def test_faults_of_different_types_compose_on_a_target() -> None:
    driver = StateMachineDriver(1)
    errors = step("one", faults=(ResolvedFault("http_error", {"proxy": ["web"]}),))
    first = plan_first_run(driver, task="a")
    second = plan_first_run(driver, task="b", steps=(errors,))
    assert start_run(driver, first, targets=["proxy:web"])["granted"]
    assert start_run(driver, second, targets=["proxy:web"])["granted"]
    third = plan_first_run(driver, task="c", steps=(errors,))
    assert "conflicting fault into proxy:web of n1" in wait_reason(driver, third)


def test_faults_of_one_type_share_a_proxy_if_their_matchers_differ() -> None:
    driver = StateMachineDriver(1)

    def request_run(task: str, **parameters: Any) -> dict[str, Any]:
        errors = step("one", faults=(ResolvedFault("http_error", {"proxy": ["web"], **parameters}),))
        return start_run(driver, plan_first_run(driver, task=task, steps=(errors,)))

    assert request_run("a", match={"path": ["/a"], "method": ["GET"]})["granted"]
    assert request_run("b", match={"path": ["/b"], "method": ["GET"]})["granted"]
    assert request_run("c")["granted"]
    assert_refused(request_run("d", match={"method": ["GET"], "path": ["/a"]}, statusCode=500), "refused")
    assert "overlapping target" in run_reason_text(driver.run("d/1/0/n1/1"), namespace="")


def test_the_obstacle_of_a_run_fits_into_the_space_of_that_run() -> None:
    driver = StateMachineDriver(1)
    targets = [f"{number}".ljust(256, "x") for number in range(5)]
    assert start_run(driver, plan_first_run(driver, task="a"), targets=targets)["granted"]
    waiting = plan_first_run(driver, task="b")
    assert wait_reason(driver, waiting, targets=targets).endswith("x… and 2 more of n1")
    assert len(pack(driver.run(waiting))) <= admission.max_run_bytes(driver.state.tasks["b"], 0)


def test_a_sequential_task_is_on_one_node_even_if_its_runs_were_planned() -> None:
    driver = StateMachineDriver(2)
    driver.accept("t", orchestration("sequential"))
    driver.must(c.PlanRuns(1, "t", [("t/1/0/n1/1", 1.0), ("t/1/0/n2/1", 1.0)]))
    assert start_run(driver, "t/1/0/n1/1")["granted"]
    other = {"node": "n2", "directory": "dir-n2"}
    assert "sequential" in wait_reason(driver, "t/1/0/n2/1", **other)
    driver.must(c.RunFinished("t/1/0/n1/1", "n1", 1, "succeeded"))
    assert start_run(driver, "t/1/0/n2/1", **other)["granted"]


def test_a_node_that_has_lost_the_proxy_is_refused() -> None:
    driver = StateMachineDriver(1)
    run = plan_first_run(driver)
    driver.must(c.UpdateProxies("n1", 1, []))
    assert_refused(start_run(driver, run), "refused", "it has no proxy web")


# ---- active and finished


def test_only_a_granted_run_becomes_active() -> None:
    driver = StateMachineDriver(1)
    run = plan_first_run(driver)
    assert_refused(driver.do(c.RunActive(run, "n1", 1)), "refused", "not granted to this incarnation")
    start_run(driver, run)
    assert_refused(driver.do(c.RunActive(run, "n1", 2)), "refused", "not granted to this incarnation")
    driver.must(c.RunActive(run, "n1", 1))
    assert driver.do(c.RunActive(run, "n1", 1))["existing"]
    driver.must(c.CancelTask("t"))
    assert_refused(driver.do(c.RunActive(run, "n1", 1)), "refused", "reverting")


def test_a_run_is_ended_by_its_own_node_only() -> None:
    driver = StateMachineDriver(2)
    run = active_run(driver)
    assert_refused(driver.do(c.RunFinished(run, "n2", 1, "succeeded")), "refused")
    assert_refused(driver.do(c.RunFinished(run, "n1", 0, "succeeded")), "refused")
    assert_refused(driver.do(c.RunFinished(run, "n1", 1, "skipped")), "usage")
    assert_refused(driver.do(c.RunFinished("t/1/0/n1/5", "n1", 1, "succeeded")), "not-found")


def test_a_planned_run_is_not_finished() -> None:
    driver = StateMachineDriver(1)
    assert_refused(driver.do(c.RunFinished(plan_first_run(driver), "n1", 1, "succeeded")), "refused")


def test_effects_are_kept_within_their_bounds() -> None:
    driver = StateMachineDriver(1)
    run = active_run(driver)
    many = {f"count{index}": index for index in range(50)}
    effect = {**many, "affected": 4, "x" * 100: 1, "negative": -1}
    driver.must(c.RunFinished(run, "n1", 1, "succeeded", "r" * 5000, [effect, {"affected": 1}]))
    stored = driver.run(run)
    assert len(stored.effects) == 1
    assert len(stored.effects[0]) == limits.MAX_EFFECT_COUNTERS
    assert stored.effects[0]["affected"] == 4
    assert len(stored.reason.encode()) <= limits.MAX_REASON_LENGTH


def test_a_long_reason_is_stored_completely_and_its_space_is_reserved() -> None:
    driver = StateMachineDriver(2)
    run = active_run(driver)
    used_bytes = admission.used_bytes(driver.state)
    reason = f"the subject {'x' * 400}: the cause; the remedy"
    driver.must(c.RunFinished(run, "n1", 1, "failed", reason, []))
    assert driver.run(run).reason == reason
    assert admission.used_bytes(driver.state) - used_bytes == len(reason) - limits.RESERVED_RUN_REASON_BYTES


def test_a_reason_keeps_both_its_ends_if_the_state_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    driver = StateMachineDriver(2)
    run = active_run(driver)
    monkeypatch.setattr(limits, "MAX_ACTIVE_STATE_BYTES", admission.used_bytes(driver.state))
    driver.must(c.RunFinished(run, "n1", 1, "failed", f"the subject {'x' * 400}: the cause; the remedy", []))
    assert re.fullmatch("the subject x+…x+: the cause; the remedy", driver.run(run).reason)
    assert admission.used_bytes(driver.state) == limits.MAX_ACTIVE_STATE_BYTES


def test_a_degraded_node_keeps_the_cause_of_its_problem() -> None:
    driver = StateMachineDriver(1)
    reason = f"the subject {'x' * 400}: the cause"
    driver.must(c.NodeDegraded(driver.state.term, "n1", 1, [reason]))
    assert driver.state.nodes["n1"].reasons == (reason,)
    driver.must(c.NodeDegraded(driver.state.term, "n1", 1, [f"{number} {reason}" for number in range(20)]))
    reasons = driver.state.nodes["n1"].reasons
    assert len("".join(reasons).encode()) <= limits.MAX_DEGRADED_REASONS_BYTES
    assert all(stored.endswith("the cause") for stored in reasons)


def test_a_failed_revert_ends_the_task_and_keeps_the_target_blocked() -> None:
    driver = StateMachineDriver(2)
    driver.nodes["n1"].stuck = True
    driver.accept("t", orchestration("parallel", step("one", 5, continue_on_failure=True)))
    result = driver.finish("t")
    assert result.status == "revertFailed"
    assert_reason(result.explanation, FaultNotReverted, run="t/1/0/n1/1")
    assert [str(key) for key in driver.state.unreverted_runs] == ["t/1/0/n1/1"]
    next_run = plan_first_run(driver, task="u")
    assert "overlapping target" in wait_reason(driver, next_run)
    assert driver.must(c.RunFinished("t/1/0/n1/1", "n1", 1, "revertFailed"))["existing"]
    assert driver.must(c.RunFinished("t/1/0/n1/1", "n1", 1, "succeeded"))["reverted"]
    assert start_run(driver, next_run)["granted"]
