"""Tests of the leader's planning loop: only in its own term, one batch at a time, and with backoff after a refusal."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state_machine.commands import Command, LeaderStarted, NodeDegraded, NodeFailed, WindDownTask
from raftchaos.common import limits
from raftchaos.leader import loop as leader
from raftchaos.leader.loop import LEADER_TICK_INTERVAL
from raftchaos.leader.planning.planner import ErrorHandler
from raftchaos.verdicts.evaluation.evaluator import Evaluator
from tests.support.agent.lease_cluster import LeaseCluster, LeasePeer
from tests.support.virtual_time import run_virtually
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def restless(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the leader ticking at full rate, because the fake planners have work although there is no task."""
    monkeypatch.setattr(leader, "_IDLE_TICK_SECONDS", LEADER_TICK_INTERVAL)


class FakePlanner:
    """A planner that degrades node `a` for each of `pending_reasons` in turn, and records its calls."""

    def __init__(self) -> None:
        self.pending_reasons: list[str] = []
        self.plans_refused_command = False
        self.calls: list[tuple[int, int]] = []

    def __call__(self, state: ClusterState, now_ms: int, evaluator: Evaluator, on_error: ErrorHandler) -> list[Command]:
        self.calls.append((state.term, now_ms))
        if self.plans_refused_command:
            return [WindDownTask(state.term, "nobodys", "failed")]
        current_reasons = list(state.nodes["a"].reasons) if "a" in state.nodes else []
        missing = [reason for reason in self.pending_reasons if reason not in current_reasons][:1]
        return [NodeDegraded(state.term, "a", 1, current_reasons + missing)] if missing else []


def run_scenario(
    scenario: Callable[[LeaseCluster, dict[str, LeasePeer], dict[str, FakePlanner]], Awaitable[None]],
) -> None:
    """Run a scenario in which `a` leads.

    The peers do not ping (they are not clean), so that only planned commands are proposed.
    """

    async def main() -> None:
        cluster = LeaseCluster("a", "b")
        planners = {name: FakePlanner() for name in cluster.names}
        peers = {name: LeasePeer(cluster, name, planners[name]) for name in cluster.names}
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(peers["a"].registration.run())]
            tasks += [group.create_task(peer.leader.run()) for peer in peers.values()]
            cluster.elect("a")
            await until(lambda: peers["a"].leader.acting and peers["a"].registration.registered)
            await scenario(cluster, peers, planners)
            for task in tasks:
                task.cancel()

    run_virtually(main)


def count_proposals(cluster: LeaseCluster, kind: type[Command]) -> int:
    return len(cluster.commands(kind))


def test_only_the_leader_plans_and_only_in_a_state_of_its_own_term() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], planners: dict[str, FakePlanner]) -> None:
        assert planners["a"].calls
        assert not planners["b"].calls
        cluster.elect("b")
        await until(lambda: planners["b"].calls)
        call_count = len(planners["a"].calls)
        await asyncio.sleep(1.0)
        assert len(planners["a"].calls) == call_count
        assert {term for term, _ in planners["a"].calls} == {1}
        assert {term for term, _ in planners["b"].calls} == {2}
        assert cluster.commands(LeaderStarted) == [LeaderStarted(1, "a"), LeaderStarted(2, "b")]

    run_scenario(scenario)


def test_the_leader_plans_at_every_tick_with_the_wall_clock_in_milliseconds() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], planners: dict[str, FakePlanner]) -> None:
        await asyncio.sleep(2.0)
        times = [now_ms for _, now_ms in planners["a"].calls]
        assert times[-1] - times[-2] <= LEADER_TICK_INTERVAL * 1000 + 1
        assert abs(times[-1] / 1000 - peers["a"].clock.wall()) < 0.2

    run_scenario(scenario)


def test_an_idle_leader_ticks_less_often_but_fails_a_silent_node_on_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.undo()

    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], planners: dict[str, FakePlanner]) -> None:
        loop = asyncio.get_running_loop()
        calls = planners["a"].calls
        started_at = loop.time()
        before = len(calls)
        await asyncio.sleep(3.5)
        assert len(calls) - before <= 5
        await asyncio.sleep(started_at + limits.NODE_FAILURE_TIMEOUT + 1.5 * LEADER_TICK_INTERVAL - loop.time())
        assert count_proposals(cluster, NodeFailed) == 1

    run_scenario(scenario)


def test_an_applied_batch_is_followed_immediately_by_the_next_one() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], planners: dict[str, FakePlanner]) -> None:
        planners["a"].pending_reasons = [f"step {number}" for number in range(8)]
        before = asyncio.get_running_loop().time()
        await until(lambda: len(peers["a"].state().nodes["a"].reasons) == 8)
        assert asyncio.get_running_loop().time() - before < 3 * LEADER_TICK_INTERVAL
        # Each was proposed once, so the leader never planned while a batch was in flight.
        assert count_proposals(cluster, NodeDegraded) == 8

    run_scenario(scenario)


def test_a_refused_command_is_not_proposed_again_immediately() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], planners: dict[str, FakePlanner]) -> None:
        planners["a"].plans_refused_command = True
        await asyncio.sleep(5.0)
        assert 4 <= count_proposals(cluster, WindDownTask) <= 6

    run_scenario(scenario)


def test_a_deposed_leader_proposes_nothing_more() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], planners: dict[str, FakePlanner]) -> None:
        planners["a"].plans_refused_command = True
        await until(lambda: count_proposals(cluster, WindDownTask))
        cluster.elect("b")
        proposal_count = len(peers["a"].log.proposals)
        await until(lambda: peers["b"].leader.acting)
        await asyncio.sleep(3.0)
        assert len(peers["a"].log.proposals) == proposal_count

    run_scenario(scenario)


def test_a_leader_announces_itself_once_more_after_its_clock_was_set_back() -> None:
    """Otherwise, durations measured from the announcement would stand still until the clock caught up."""

    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], planners: dict[str, FakePlanner]) -> None:
        before = peers["a"].state().leader_ms
        peers["a"].clock.wall_offset = cluster.clock.wall_offset = -5 * 3600.0
        await until(lambda: peers["a"].state().leader_ms < before)
        await asyncio.sleep(3.0)
        assert cluster.commands(LeaderStarted) == [LeaderStarted(1, "a")] * 2
        assert peers["a"].leader.acting

    run_scenario(scenario)


def test_a_reelected_leader_announces_itself_in_the_new_term() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], planners: dict[str, FakePlanner]) -> None:
        cluster.elect("a")
        assert not peers["a"].leader.acting
        await until(lambda: peers["a"].leader.acting)
        assert cluster.commands(LeaderStarted)[-1] == LeaderStarted(2, "a")
        assert len(set(peers["a"].log.proposals)) == len(peers["a"].log.proposals)

    run_scenario(scenario)
