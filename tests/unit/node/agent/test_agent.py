"""Tests of the agent: runs are injected once, end in time, and never outlive a lease, a halt or the peer."""

import asyncio
import logging
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftchaos.client.messages.faults import ActiveFault
from raftchaos.cluster.state_machine.commands import CancelTask, NodeFailed, PauseTask, PlanRuns
from raftchaos.common import limits
from raftchaos.common.errors import NotFound, Refused, TargetNoLongerExists
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.results import early_end_reasons
from raftchaos.faults.runtime.interface import RevertResult
from raftchaos.faults.spec.resolved import Pod
from tests.support.agent.agent_driver import AgentCluster, status_is
from tests.support.waiting import until

ACTIVE = RunStatus.ACTIVE
INTERRUPTED = RunStatus.INTERRUPTED


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[AgentCluster]:
    agent_cluster = AgentCluster(tmp_path)
    yield agent_cluster
    await agent_cluster.close()


async def test_a_run_is_granted_injected_reported_reverted_and_forgotten(
    cluster: AgentCluster, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "raftchaos.node.agent")
    node = await cluster.add("a")
    run = await cluster.task(seconds=0.6)
    key = f"{run}#0@web"
    await until(status_is(node, run, ACTIVE))
    assert node.run_of(run).targets == ("proxy:web",)
    assert node.proxy.faults == {key: ("latency", "web")}
    assert node.agent.active_faults() == (ActiveFault(str(run), "latency", "proxy:web"),)
    assert node.agent.uses_target("proxy:web")
    node.proxy.touch(key, 3)
    await until(status_is(node, run, RunStatus.SUCCEEDED))
    assert node.run_of(run).effects == ({"affected": 3},)
    assert node.proxy.faults == {}
    await until(lambda: not node.agent.active_faults() and str(run) not in node.executor.unfinished_runs())
    assert node.proxy.injections == [key]
    lines = [record.getMessage() for record in caplog.records]
    assert [line.split()[0:2] for line in lines if line.startswith(("injected ", "reverted "))] == [
        ["injected", f"run={run}"],
        ["reverted", f"run={run}"],
    ]


async def test_a_run_that_affected_nothing_reports_that_as_its_reason(cluster: AgentCluster) -> None:
    node = await cluster.add("a")
    run = await cluster.task(seconds=0.2)
    await until(status_is(node, run, RunStatus.SUCCEEDED))
    assert node.run_of(run).reason.startswith("no traffic reached proxy web ")


async def test_an_expired_lease_interrupts_a_run_and_a_new_lease_does_not_resume_it(cluster: AgentCluster) -> None:
    node = await cluster.add("a")
    run = await cluster.task()
    await until(status_is(node, run, ACTIVE))
    node.lapse()
    await until(lambda: not node.proxy.faults)
    node.lease.begin()
    await until(status_is(node, run, INTERRUPTED))
    assert node.run_of(run).reason == "leaseEnded"
    assert len(node.proxy.injections) == 1


async def test_a_lease_that_expired_and_was_renewed_between_two_checks_also_interrupts(cluster: AgentCluster) -> None:
    node = await cluster.add("a")
    run = await cluster.task()
    await until(status_is(node, run, ACTIVE))
    node.lease.begin()
    node.agent.wake()
    await until(status_is(node, run, INTERRUPTED))
    assert node.proxy.faults == {}


async def test_a_grant_is_not_injected_after_its_lease_has_expired(cluster: AgentCluster) -> None:
    node = await cluster.add("a")
    journal = UndoJournal(node.folder)
    assert journal.try_lock()  # Holding the lock makes the injection wait.
    run = await cluster.task()
    await until(status_is(node, run, RunStatus.GRANTED))
    node.lapse()
    node.lease.begin()
    journal.unlock()
    journal.close()
    await until(status_is(node, run, INTERRUPTED))
    assert node.run_of(run).reason == "leaseEnded"
    assert node.proxy.injections == []


@pytest.mark.parametrize(("command", "reason"), [(CancelTask("t"), "cancelled"), (PauseTask("t"), "paused")])
async def test_cancel_and_pause_revert_active_faults(
    cluster: AgentCluster, command: CancelTask | PauseTask, reason: str
) -> None:
    node = await cluster.add("a")
    run = await cluster.task()
    await until(status_is(node, run, ACTIVE))
    await cluster.say(command)
    await until(status_is(node, run, INTERRUPTED))
    assert node.run_of(run).reason == reason
    assert node.proxy.faults == {}


async def test_a_node_marked_as_failed_reverts_its_fault_and_reports_the_effect(cluster: AgentCluster) -> None:
    node = await cluster.add("a")
    run = await cluster.task()
    await until(status_is(node, run, ACTIVE))
    node.proxy.touch(f"{run}#0@web", 2)
    await cluster.say(NodeFailed(1, "a", 1))
    await until(lambda: not node.proxy.faults)
    assert node.run_of(run).status is INTERRUPTED
    await until(lambda: node.run_of(run).effects == ({"affected": 2},))
    assert node.run_of(run).reason == "nodeFailed"


async def test_a_restarted_peer_injects_no_run_of_its_previous_incarnation(cluster: AgentCluster) -> None:
    await cluster.add("b")
    node = await cluster.add("a")
    run = (await cluster.task())._replace(node="a")
    await until(status_is(node, run, ACTIVE))
    await node.kill()
    cluster.network.kill("a")
    restarted = await cluster.add("a", 2, register=False)
    restarted.lease.begin()
    await until(lambda: run in restarted.state.runs)
    assert not restarted.executor.has_reverted_leftovers
    assert restarted.run_of(run).status is ACTIVE
    journal = UndoJournal(restarted.folder)  # Act as the reaper would.
    await until(journal.try_lock)
    assert journal.mark_done(str(run), ({"affected": 4},), "reaper")
    journal.unlock()
    journal.close()
    await until(status_is(restarted, run, INTERRUPTED))
    assert (restarted.run_of(run).reason, restarted.run_of(run).effects) == ("peerRestarted", ({"affected": 4},))
    assert restarted.proxy.injections == []


@pytest.mark.parametrize("was_lost", [False, True])
async def test_a_restarted_peer_reports_a_fault_that_its_reaper_cannot_revert(
    cluster: AgentCluster, was_lost: bool
) -> None:
    await cluster.add("b")
    node = await cluster.add("a")
    run = (await cluster.task())._replace(node="a")
    await until(status_is(node, run, ACTIVE))
    await node.kill()
    if was_lost:
        assert (await cluster.say(NodeFailed(1, "a", 1)))["ok"]
    cluster.network.kill("a")
    restarted = await cluster.add("a", 2, register=False)
    await until(status_is(restarted, run, INTERRUPTED if was_lost else ACTIVE))
    cluster.clock.shift += limits.REVERT_FAILURE_TIMEOUT

    def is_known_active() -> bool:
        return run in restarted.state.unreverted_runs and restarted.state.unreverted_runs[run].is_known_active

    await until(is_known_active)
    assert "on proxy:web remains from before the peer's restart" in restarted.state.unreverted_runs[run].run.reason


async def test_a_revert_by_the_reaper_interrupts_the_run_with_the_recorded_effects(cluster: AgentCluster) -> None:
    node = await cluster.add("a")
    run = await cluster.task()
    await until(status_is(node, run, ACTIVE))
    journal = UndoJournal(node.folder)
    await until(journal.try_lock)
    journal.increment_epoch()
    journal.mark_done(str(run), ({"affected": 5},), "reaper")
    journal.unlock()
    journal.close()
    await until(status_is(node, run, INTERRUPTED))
    assert node.run_of(run).effects == ({"affected": 5},)
    assert node.proxy.faults == {}


async def test_a_fault_that_cannot_be_injected_fails_its_run(cluster: AgentCluster) -> None:
    node = await cluster.add("a")
    node.proxy.answers = False
    run = await cluster.task()
    await until(lambda: node.proxy.refused > 1)
    assert str(run) in node.executor.unfinished_runs()
    node.proxy.answers = True
    await until(status_is(node, run, RunStatus.FAILED))
    assert "does not answer" in node.run_of(run).reason
    assert node.executor.unfinished_runs() == frozenset()


async def test_a_fault_that_is_refused_when_its_run_begins_fails_it(
    cluster: AgentCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the run were retried forever, it would be stuck until the leader considered the node hung."""

    def refuse(*_: object) -> tuple[str, ...]:
        raise Refused("it relays TLS")

    node = await cluster.add("a")
    monkeypatch.setattr(type(node.executor.fault("latency")), "resolve", refuse)
    run = await cluster.task()
    await until(status_is(node, run, RunStatus.FAILED))
    assert node.run_of(run).reason == "it relays TLS"


async def test_a_retargeted_run_waits_for_the_replacement_of_its_target(
    cluster: AgentCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A process that is restarted repeatedly does not exist at every moment."""
    lookups = 0

    def is_gone(*_: object) -> tuple[str, ...]:
        nonlocal lookups
        lookups += 1
        raise NotFound("found no process")

    node = await cluster.add("a")
    run = await cluster.task(retarget=True)
    await until(status_is(node, run, ACTIVE))
    with monkeypatch.context() as patch:
        patch.setattr(node.executor, "early_end_reasons", lambda: {str(run): early_end_reasons.TARGET_REPLACED})
        patch.setattr(type(node.executor.fault("latency")), "resolve", is_gone)
        await until(status_is(node, run, INTERRUPTED))
        next_attempt = run._replace(attempt=2)
        await cluster.say(PlanRuns(1, run.task, [(str(next_attempt), 600.0)]))
        await until(lambda: lookups > 1)
    await until(status_is(node, next_attempt, ACTIVE, RunStatus.FAILED))
    assert node.run_of(next_attempt).status is ACTIVE


@pytest.mark.parametrize(
    ("retarget", "error", "status", "reason"),
    [
        (True, TargetNoLongerExists("the pod is gone"), INTERRUPTED, early_end_reasons.TARGET_REPLACED),
        (False, TargetNoLongerExists("the pod is gone"), RunStatus.FAILED, "the pod is gone"),
        (True, NotFound("it has no such volume"), RunStatus.FAILED, "it has no such volume"),
    ],
)
async def test_a_pod_that_ends_just_before_the_injection_is_replaced_if_the_step_allows_it(
    cluster: AgentCluster,
    monkeypatch: pytest.MonkeyPatch,
    retarget: bool,
    error: NotFound,
    status: RunStatus,
    reason: str,
) -> None:
    async def fail(*_: object) -> None:
        raise error

    node = await cluster.add("a")
    monkeypatch.setattr(node.executor, "start", fail)
    run = await cluster.task(retarget=retarget, pods=(Pod("shop", "web-1", "uid-1", "web", "a"),))
    await until(status_is(node, run, INTERRUPTED, RunStatus.FAILED))
    assert (node.run_of(run).status, node.run_of(run).reason) == (status, reason)


async def test_a_revert_that_keeps_failing_is_reported_and_retried(cluster: AgentCluster) -> None:
    node = await cluster.add("a")
    run = await cluster.task()
    await until(status_is(node, run, ACTIVE))
    node.proxy.answers = False
    await cluster.say(CancelTask("t"))
    await until(lambda: node.proxy.refused > 1)
    assert node.run_of(run).status is RunStatus.REVERTING
    await until(lambda: "does not answer" in node.agent.active_faults()[0].problem)
    assert node.meter.failures >= 1
    cluster.clock.shift += limits.REVERT_FAILURE_TIMEOUT
    node.agent.wake()
    await until(status_is(node, run, RunStatus.REVERT_FAILED))
    assert run in node.state.unreverted_runs
    assert "does not answer" in node.agent.problems()[0]
    node.proxy.answers = True
    await until(lambda: run not in node.state.unreverted_runs)
    assert node.agent.active_faults() == ()
    assert node.executor.unfinished_runs() == frozenset()


async def test_a_hanging_revert_is_reported_as_failed(cluster: AgentCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """An example is the removal of a file whose server is gone, which no timeout can interrupt.

    Without a report, the leader would consider the node hung and forget the faults that are still active.
    """
    monkeypatch.setattr("raftchaos.node.agent.agent.REVERT_HANG_TIMEOUT", 0.05)
    node = await cluster.add("a")
    run = await cluster.task()
    await until(status_is(node, run, ACTIVE))
    release = asyncio.Event()
    attempts: list[str] = []
    real_revert = node.executor.revert

    async def revert(run: str) -> RevertResult:
        attempts.append(run)
        await release.wait()
        return await real_revert(run)

    monkeypatch.setattr(node.executor, "revert", revert)
    await cluster.say(CancelTask("t"))
    await until(lambda: node.agent.reverting() == (str(run),))
    cluster.clock.shift += limits.REVERT_FAILURE_TIMEOUT
    await until(status_is(node, run, RunStatus.REVERT_FAILED))
    assert node.agent.problems() == (f"{run} could not be reverted: the revert is hanging",)
    assert attempts == [str(run)]
    release.set()
    await until(lambda: run not in node.state.unreverted_runs)
    assert node.executor.unfinished_runs() == frozenset()


async def test_an_offer_is_taken_by_one_node(cluster: AgentCluster) -> None:
    nodes = [await cluster.add(name) for name in ("a", "b", "c")]
    run = await cluster.task(mode=CoordinationMode.PEER_TO_PEER)
    await until(status_is(nodes[0], run, ACTIVE))
    taker = nodes[0].run_of(run).node
    assert [node.name for node in nodes if node.proxy.injections] == [taker]


async def test_a_run_refused_for_an_overlapping_target_is_requested_again(cluster: AgentCluster) -> None:
    node = await cluster.add("a")
    first = await cluster.task(seconds=1.0)
    await until(status_is(node, first, ACTIVE))
    second = await cluster.task("u", seconds=1.0)
    await until(lambda: node.run_of(second).deferred_ms > 0)
    assert node.run_of(second).status is RunStatus.PLANNED
    await until(status_is(node, second, ACTIVE))
    assert node.run_of(first).status is RunStatus.SUCCEEDED


async def test_without_a_quorum_a_run_ends_in_time_and_is_reported_later(cluster: AgentCluster) -> None:
    node = await cluster.add("a")
    for name in ("b", "c"):
        await cluster.add(name)
    run = (await cluster.task(seconds=600.0))._replace(node="a")
    await until(status_is(node, run, ACTIVE))
    cluster.network.partition(["a"], ["b", "c"])
    cluster.clock.shift += 600.0
    node.agent.wake()
    await until(lambda: not node.proxy.faults)
    assert node.run_of(run).status is ACTIVE
    cluster.network.heal()
    await until(status_is(node, run, RunStatus.SUCCEEDED))


async def test_stopping_reverts_and_reports_all_runs_and_starts_no_new_one(cluster: AgentCluster) -> None:
    node = await cluster.add("a")
    run = await cluster.task()
    await until(status_is(node, run, ACTIVE))
    assert await node.agent.stop()
    assert node.proxy.faults == {}
    assert (node.run_of(run).status, node.run_of(run).reason) == (INTERRUPTED, "peerRestarted")
    second = await cluster.task("u")
    node.agent.wake()
    await until(lambda: node.run_of(second).status is RunStatus.PLANNED)
    assert len(node.proxy.injections) == 1


async def test_stopping_times_out_if_a_fault_cannot_be_reverted(cluster: AgentCluster) -> None:
    node = await cluster.add("a")
    run = await cluster.task()
    await until(status_is(node, run, ACTIVE))
    node.proxy.answers = False
    assert not await node.agent.stop(timeout=0.2)
    node.proxy.answers = True
