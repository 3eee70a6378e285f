"""Tests that the state machine stores the leader's verdict as it is, but only while that verdict is current."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.task_summary import encode_summary
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common import limits
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.reasons.execution import CancelRequested
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.statuses import TaskStatus
from tests.support.core.assertions import assert_refused
from tests.support.core.state_machine_driver import StateMachineDriver, finish_command, orchestration

RUN = "t/1/0/n1/1"


def awaiting_verdict() -> StateMachineDriver:
    """Return a cluster whose task has only one run, which has ended before its node could report the effects."""
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration())
    driver.settle()
    driver.must(c.RunFinished(RUN, "n1", 1, "succeeded"))
    return driver


def test_the_summary_is_stored_as_proposed_with_the_time_of_its_entry() -> None:
    driver = awaiting_verdict()
    command = finish_command(driver.state, "t")
    summary = replace(command.summary, verdict=Verdict.FAILED)  # A leader of another release may judge differently.
    driver.now_ms += 1234
    driver.must(replace(command, summary=summary))
    assert driver.state.finished_tasks["t"] == encode_summary(replace(summary, ended_ms=driver.now_ms))
    assert driver.state.outcome_counts == {"failed/parallel": 1}


@pytest.mark.parametrize(
    ("news", "status", "verdict"),
    [
        (c.RunFinished(RUN, "n1", 1, "succeeded", "", [{"affected": 5}]), TaskStatus.COMPLETED, Verdict.OBSERVED),
        (c.CancelTask("t"), TaskStatus.CANCELLED, Verdict.INCONCLUSIVE),
        (c.Halt("h", "", "n1"), TaskStatus.HALTED, Verdict.INCONCLUSIVE),
    ],
    ids=["late effects", "cancel", "halt"],
)
def test_a_stale_verdict_is_refused_and_computed_again(news: c.Command, status: TaskStatus, verdict: Verdict) -> None:
    driver = awaiting_verdict()
    stale = finish_command(driver.state, "t")
    assert (stale.summary.status, stale.summary.verdict) == (TaskStatus.COMPLETED, Verdict.INCONCLUSIVE)
    driver.must(news)
    assert_refused(driver.do(stale), "conflict")
    result = driver.finish("t")
    assert (result.status, result.verdict) == (status, verdict)


def test_a_verdict_stays_current_while_only_other_things_change() -> None:
    driver = awaiting_verdict()
    command = finish_command(driver.state, "t")
    driver.accept("other", orchestration())
    driver.must(c.DrainNode("n1", True))
    driver.must(c.RunFinished(RUN, "n1", 1, "succeeded"))  # The node repeats its report.
    driver.must(command)


def test_a_replica_that_was_restored_from_a_snapshot_accepts_the_same_verdict() -> None:
    driver = awaiting_verdict()
    replica = ReplicatedState()
    replica.restore(driver.machine.snapshot())
    driver.must(finish_command(driver.state, "t"))
    assert replica.apply(driver.log[-1])["ok"]
    assert replica.state_hash() == driver.machine.state_hash()


def test_a_new_leader_completes_the_verdict_that_its_predecessor_had_not_proposed() -> None:
    driver = awaiting_verdict()
    unproposed = finish_command(driver.state, "t")
    driver.term += 1
    driver.must(c.LeaderStarted(driver.term, "n2"))
    assert_refused(driver.do(unproposed), "stale-term")
    result = driver.finish("t")
    assert (result.status, result.explanation) == (TaskStatus.COMPLETED, unproposed.summary.explanation)


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"id": "other"}, "usage"),
        ({"description": "x" * limits.MAX_FINISHED_TASK_BYTES}, "usage"),
        ({"explanation": Explanation.of(None, CancelRequested("x" * limits.MAX_TASK_REASONS_BYTES))}, "usage"),
        ({"status": TaskStatus.RUNNING}, "refused"),
    ],
    ids=["another task", "large summary", "large explanation", "no final status"],
)
def test_an_invalid_summary_is_refused(changes: dict[str, Any], code: str) -> None:
    driver = awaiting_verdict()
    command = finish_command(driver.state, "t")
    assert_refused(driver.do(replace(command, summary=replace(command.summary, **changes))), code)


def test_a_task_that_has_yet_to_start_is_not_finished() -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration())
    assert_refused(driver.do(finish_command(driver.state, "t")), "refused", "has not ended")
