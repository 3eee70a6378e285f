"""Tests that the nodes confirm a revert only once it has happened, with real agents and undo journals."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftchaos.client.messages.reverts import RevertConfirmation, RevertObstacle
from raftchaos.cluster.state_machine.commands import CancelTask, DismissFault, Halt, NodeFailed, RunFinished
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.common import limits
from raftchaos.common.errors import NoQuorum
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.node.agent import revert_check
from raftchaos.verdicts.assembly.task_views import find_task
from tests.support.agent.agent_driver import TIMEOUT_SECONDS, AgentCluster, status_is
from tests.support.core.state_machine_driver import finish_command
from tests.support.waiting import until

SHORT_WAIT_SECONDS = 0.05


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[AgentCluster]:
    agent_cluster = AgentCluster(tmp_path)
    for name in "abc":
        await agent_cluster.add(name)
    yield agent_cluster
    await agent_cluster.close()


@pytest.fixture
async def run(cluster: AgentCluster) -> RunId:
    """The run on the node b, of a task that has a fault on every node."""
    first_run = await cluster.task()
    for name in cluster.nodes:
        for node in cluster.nodes.values():
            await until(status_is(node, first_run._replace(node=name), RunStatus.ACTIVE))
    return first_run._replace(node="b")


async def confirm_until(
    cluster: AgentCluster, task: str | None, expected: dict[str, RevertObstacle]
) -> RevertConfirmation:
    """Let the node a ask until exactly the expected nodes are unconfirmed, and return that result."""
    for _ in range(round(TIMEOUT_SECONDS / SHORT_WAIT_SECONDS)):
        result = await cluster.nodes["a"].revert_checker.confirm(task, SHORT_WAIT_SECONDS)
        assert not result.reverted
        if {node.name: node.obstacle for node in result.unconfirmed_nodes} == expected:
            return result
    raise AssertionError(result)


@pytest.mark.usefixtures("run")
async def test_a_halt_is_confirmed_once_all_faults_are_gone(cluster: AgentCluster) -> None:
    await confirm_until(cluster, None, dict.fromkeys("abc", RevertObstacle.NOT_STOPPED))
    await cluster.nodes["a"].halts.halt("enough")
    result = await cluster.nodes["a"].revert_checker.confirm(None, TIMEOUT_SECONDS)
    assert (result.reverted, result.confirmed_nodes) == (True, ("a", "b", "c"))
    assert not any(node.proxy.faults for node in cluster.nodes.values())


@pytest.mark.usefixtures("run")
async def test_the_end_of_the_last_run_makes_a_check_ask_again(
    cluster: AgentCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    never_seconds = 3600.0
    monkeypatch.setattr(revert_check, "_FIRST_POLL_SECONDS", never_seconds)
    monkeypatch.setattr(revert_check, "_MAX_POLL_SECONDS", never_seconds)
    async with asyncio.timeout(TIMEOUT_SECONDS), asyncio.TaskGroup() as group:
        check = group.create_task(cluster.nodes["a"].revert_checker.confirm(None, never_seconds))
        group.create_task(cluster.nodes["a"].halts.halt("enough"))
    assert check.result().reverted


async def test_a_node_that_is_cut_off_names_the_others_and_their_faults(cluster: AgentCluster, run: RunId) -> None:
    cluster.network.partition("a", "bc")
    await cluster.nodes["a"].halts.halt("cut off")
    result = await cluster.nodes["a"].revert_checker.confirm(None, TIMEOUT_SECONDS)
    assert (result.reverted, result.knows_all_nodes, result.confirmed_nodes) == (False, False, ("a",))
    assert [(node.name, node.obstacle) for node in result.unconfirmed_nodes] == [
        ("b", RevertObstacle.UNREACHABLE),
        ("c", RevertObstacle.UNREACHABLE),
    ]
    assert [(fault.run, fault.fault) for fault in result.unconfirmed_nodes[0].faults] == [(str(run), "latency")]


async def test_a_failed_revert_is_named_until_it_succeeds(cluster: AgentCluster, run: RunId) -> None:
    cluster.nodes["b"].proxy.answers = False
    await cluster.say(CancelTask(run.task))
    result = await confirm_until(cluster, run.task, {"b": RevertObstacle.REVERT_FAILED})
    (fault,) = result.unconfirmed_nodes[0].faults
    assert (fault.run, fault.fault, fault.target) == (str(run), "latency", "proxy:web")
    assert "does not answer" in str(fault.problem)
    cluster.nodes["b"].proxy.answers = True
    assert (await cluster.nodes["a"].revert_checker.confirm(run.task, TIMEOUT_SECONDS)).reverted


async def test_a_restarted_node_does_not_confirm_while_its_journal_has_leftovers(
    cluster: AgentCluster, run: RunId
) -> None:
    await cluster.nodes["b"].kill()
    cluster.network.kill("b")
    await cluster.add("b", 2, register=False)
    await cluster.nodes["a"].halts.halt("enough")
    result = await confirm_until(cluster, None, {"b": RevertObstacle.REVERTING})
    assert [fault.run for fault in result.unconfirmed_nodes[0].faults] == [str(run)]


async def test_a_lost_node_stays_unconfirmed_after_its_task_has_ended(cluster: AgentCluster, run: RunId) -> None:
    first = cluster.nodes["a"]
    cluster.network.partition("ac", "b")
    await cluster.say(NodeFailed(1, "b", 1))
    await cluster.say(CancelTask(run.task))
    await until(lambda: not any(other.live for other in first.state.runs.values()))
    assert [fault.node for fault in find_task(first.state, run.task, 0).unconfirmed_faults] == ["b"]
    assert (await cluster.say(finish_command(first.state, run.task)))["ok"]
    assert [fault.node for fault in find_task(first.state, run.task, 0).unconfirmed_faults] == ["b"]
    result = await confirm_until(cluster, run.task, {"b": RevertObstacle.UNREACHABLE})
    assert [fault.fault for fault in result.unconfirmed_nodes[0].faults] == ["latency"]
    cluster.network.heal()
    assert (await first.revert_checker.confirm(run.task, TIMEOUT_SECONDS)).reverted
    await until(lambda: not unconfirmed_faults(first.state))
    assert not cluster.nodes["b"].proxy.faults


async def test_a_dismissed_fault_is_settled_but_not_reverted(cluster: AgentCluster, run: RunId) -> None:
    cluster.nodes["b"].proxy.answers = False
    await cluster.say(NodeFailed(1, "b", 1))
    await cluster.say(DismissFault(str(run)))
    await cluster.nodes["a"].halts.halt("enough")
    result = await cluster.nodes["a"].revert_checker.confirm(None, TIMEOUT_SECONDS)
    assert cluster.nodes["b"].proxy.faults
    assert (result.settled, result.reverted) == (True, False)


async def test_a_lost_node_that_reports_a_failed_revert_stays_unconfirmed(cluster: AgentCluster, run: RunId) -> None:
    first = cluster.nodes["a"]
    cluster.nodes["b"].proxy.answers = False
    cluster.network.partition("ac", "b")
    await cluster.say(NodeFailed(1, "b", 1))
    # The node sends this report when it returns, before it learns that the cluster has ended the run.
    report = RunFinished(str(run), "b", 1, str(RunStatus.REVERT_FAILED), "no answer", [{"affected": 3}])
    assert (await cluster.say(report))["ok"]
    await cluster.say(CancelTask(run.task))
    await until(lambda: not any(other.live for other in first.state.runs.values()))
    assert [fault.node for fault in find_task(first.state, run.task, 0).unconfirmed_faults] == ["b"]
    await confirm_until(cluster, run.task, {"b": RevertObstacle.UNREACHABLE})


async def test_a_task_does_not_wait_for_a_node_that_has_reported_its_revert(cluster: AgentCluster, run: RunId) -> None:
    first = cluster.nodes["a"]
    await cluster.say(CancelTask(run.task))
    await until(status_is(first, run, RunStatus.INTERRUPTED))
    cluster.network.partition("ac", "b")
    assert (await first.revert_checker.confirm(run.task, TIMEOUT_SECONDS)).reverted


async def test_a_committed_halt_needs_no_confirmation_from_a_node_without_a_run(cluster: AgentCluster) -> None:
    first = cluster.nodes["a"]
    cluster.network.partition("ac", "b")
    await cluster.say(NodeFailed(1, "b", 1))
    await first.halts.halt("enough")
    result = await first.revert_checker.confirm(None, TIMEOUT_SECONDS)
    assert (result.settled, result.reverted) == (True, False)
    assert (result.confirmed_nodes, result.exempt_nodes) == (("a", "c"), ("b",))


@pytest.mark.usefixtures("run")
async def test_a_committed_halt_needs_the_confirmation_of_a_lost_node_that_had_a_run(cluster: AgentCluster) -> None:
    cluster.network.partition("ac", "b")
    await cluster.say(NodeFailed(1, "b", 1))
    assert (await cluster.nodes["a"].halts.halt("enough")).committed
    assert not (await confirm_until(cluster, None, {"b": RevertObstacle.UNREACHABLE})).settled


async def test_an_earlier_halt_exempts_nobody_while_a_new_one_is_not_committed(cluster: AgentCluster) -> None:
    """The peer may not have heard that the earlier halt was lifted, and that runs were granted since."""
    first = cluster.nodes["a"]
    cluster.network.partition("ac", "b")
    for number in range(limits.MAX_ACTIVE_HALTS):  # The log refuses any further halt.
        await cluster.say(Halt(f"earlier-{number}", "", "c"))
    assert not (await first.halts.halt("again")).committed
    await confirm_until(cluster, None, {"b": RevertObstacle.UNREACHABLE})


async def test_a_halt_exempts_nobody_at_a_peer_that_has_not_noticed_its_partition(
    cluster: AgentCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def unanswered(*, timeout: float) -> int:
        raise NoQuorum("no leader answers")

    first = cluster.nodes["a"]
    cluster.network.partition("ac", "b")
    await cluster.say(NodeFailed(1, "b", 1))
    await first.halts.halt("enough")
    monkeypatch.setattr(first.replica, "read_barrier", unanswered)
    result = await first.revert_checker.confirm(None, TIMEOUT_SECONDS)
    assert (result.settled, result.exempt_nodes) == (False, ())


async def test_a_halt_exempts_nobody_at_a_peer_without_a_quorum(cluster: AgentCluster) -> None:
    assert (await cluster.nodes["a"].halts.halt("enough")).committed
    cluster.network.partition("a", "bc")
    await confirm_until(cluster, None, dict.fromkeys("bc", RevertObstacle.UNREACHABLE))


async def test_a_peer_whose_disk_is_full_exempts_nobody_by_its_own_state(
    cluster: AgentCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = cluster.nodes["a"]
    assert (await first.halts.halt("enough")).committed
    status = first.replica.status()
    status = replace(status, quorum=replace(status.quorum, disk_full=("a",)))
    cluster.network.partition("a", "bc")
    monkeypatch.setattr(first.replica, "status", lambda: status)
    result = await first.revert_checker.confirm(None, 1.0)  # The others cannot answer, so the whole time passes.
    assert (result.settled, result.exempt_nodes) == (False, ())
