"""How a leader plans: only in its own term, one batch at a time, and not again what was just refused."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from raftchaos import limits
from raftchaos.agent import leader
from raftchaos.core.evaluation.evaluator import Evaluator
from raftchaos.core.fsm.commands import Command, LeaderStarted, NodeDegraded, NodeFailed, WindDownTask
from raftchaos.core.fsm.state import ClusterState
from tests.support.agent.lease_cluster import LeaseCluster, LeasePeer
from tests.support.virtual_time import run_virtually
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def restless(monkeypatch: pytest.MonkeyPatch) -> None:
    """These planners have work although there is no task."""
    monkeypatch.setattr(leader, "_IDLE_TICK_SECONDS", limits.LEADER_TICK_INTERVAL)


class Plan:
    """A planner that wants node `a` degraded for `wanted` reasons in turn, and remembers when it was asked."""

    def __init__(self) -> None:
        self.wanted: list[str] = []
        self.refused = False
        self.asked: list[tuple[int, int]] = []

    def __call__(self, state: ClusterState, now_ms: int, judge: Evaluator) -> list[Command]:
        self.asked.append((state.term, now_ms))
        if self.refused:
            return [WindDownTask(state.term, "nobodys", "failed")]
        known = list(state.nodes["a"].reasons) if "a" in state.nodes else []
        missing = [reason for reason in self.wanted if reason not in known][:1]
        return [NodeDegraded(state.term, "a", 1, known + missing)] if missing else []


def play(scenario: Callable[[LeaseCluster, dict[str, LeasePeer], dict[str, Plan]], Awaitable[None]]) -> None:
    """Runs a scenario in which `a` leads. Peers do not ping (they are not clean), so that only plans are proposed."""

    async def main() -> None:
        cluster = LeaseCluster("a", "b")
        plans = {name: Plan() for name in cluster.names}
        peers = {name: LeasePeer(cluster, name, plans[name]) for name in cluster.names}
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(peers["a"].registration.run())]
            tasks += [group.create_task(peer.leader.run()) for peer in peers.values()]
            cluster.elect("a")
            await until(lambda: peers["a"].leader.acting and peers["a"].registration.registered)
            await scenario(cluster, peers, plans)
            for task in tasks:
                task.cancel()

    run_virtually(main)


def proposals(cluster: LeaseCluster, kind: type[Command]) -> int:
    return len(cluster.commands(kind))


def test_only_the_leader_plans_and_only_in_a_state_of_its_own_term() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], plans: dict[str, Plan]) -> None:
        assert plans["a"].asked
        assert not plans["b"].asked
        cluster.elect("b")
        await until(lambda: plans["b"].asked)
        last = len(plans["a"].asked)
        await asyncio.sleep(1.0)
        assert len(plans["a"].asked) == last
        assert {term for term, _ in plans["a"].asked} == {1}
        assert {term for term, _ in plans["b"].asked} == {2}
        assert cluster.commands(LeaderStarted) == [LeaderStarted(1, "a"), LeaderStarted(2, "b")]

    play(scenario)


def test_it_plans_at_every_tick_with_the_wall_clock_in_milliseconds() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], plans: dict[str, Plan]) -> None:
        await asyncio.sleep(2.0)
        times = [now_ms for _, now_ms in plans["a"].asked]
        assert times[-1] - times[-2] <= limits.LEADER_TICK_INTERVAL * 1000 + 1
        assert abs(times[-1] / 1000 - peers["a"].clock.wall()) < 0.2

    play(scenario)


def test_without_tasks_it_rests_and_fails_a_silent_node_no_later(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.undo()

    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], plans: dict[str, Plan]) -> None:
        loop = asyncio.get_running_loop()
        asked = plans["a"].asked
        began = loop.time()
        before = len(asked)
        await asyncio.sleep(3.5)
        assert len(asked) - before <= 5
        await asyncio.sleep(began + limits.NODE_FAILURE_TIMEOUT + 1.5 * limits.LEADER_TICK_INTERVAL - loop.time())
        assert proposals(cluster, NodeFailed) == 1

    play(scenario)


def test_what_is_applied_is_followed_at_once_by_the_next_step() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], plans: dict[str, Plan]) -> None:
        plans["a"].wanted = [f"step {number}" for number in range(8)]
        before = asyncio.get_running_loop().time()
        await until(lambda: len(peers["a"].state().nodes["a"].reasons) == 8)
        assert asyncio.get_running_loop().time() - before < 3 * limits.LEADER_TICK_INTERVAL
        assert proposals(cluster, NodeDegraded) == 8  # each once: it never planned past a batch under way

    play(scenario)


def test_what_is_refused_is_not_asked_for_again_at_once() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], plans: dict[str, Plan]) -> None:
        plans["a"].refused = True
        await asyncio.sleep(5.0)
        assert 4 <= proposals(cluster, WindDownTask) <= 6

    play(scenario)


def test_a_deposed_leader_proposes_nothing_more() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], plans: dict[str, Plan]) -> None:
        plans["a"].refused = True
        await until(lambda: proposals(cluster, WindDownTask))
        cluster.elect("b")
        said = len(peers["a"].log.proposals)
        await until(lambda: peers["b"].leader.acting)
        await asyncio.sleep(3.0)
        assert len(peers["a"].log.proposals) == said

    play(scenario)


def test_after_its_clock_was_set_back_it_announces_itself_again_once() -> None:
    """What is measured from its announcement would stand still until the clock is there again."""

    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], plans: dict[str, Plan]) -> None:
        before = peers["a"].state().leader_ms
        peers["a"].clock.wall_offset = cluster.clock.wall_offset = -5 * 3600.0
        await until(lambda: peers["a"].state().leader_ms < before)
        await asyncio.sleep(3.0)
        assert cluster.commands(LeaderStarted) == [LeaderStarted(1, "a")] * 2
        assert peers["a"].leader.acting

    play(scenario)


def test_the_same_peer_leading_again_starts_anew() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], plans: dict[str, Plan]) -> None:
        cluster.elect("a")
        assert not peers["a"].leader.acting
        await until(lambda: peers["a"].leader.acting)
        assert cluster.commands(LeaderStarted)[-1] == LeaderStarted(2, "a")
        assert len(set(peers["a"].log.proposals)) == len(peers["a"].log.proposals)

    play(scenario)
