"""Tests of leases between running peers: pings, rounds, pongs, failover, and expiry."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import pytest

from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.cluster.state_machine.commands import LeaderStarted, NodeActive, NodeDegraded, NodeFailed
from raftchaos.common import limits
from tests.support.agent.lease_cluster import LeaseCluster, LeasePeer
from tests.support.virtual_time import run_virtually
from tests.support.waiting import until

Scenario = Callable[[LeaseCluster, dict[str, LeasePeer]], Awaitable[None]]


@asynccontextmanager
async def running_cluster(*names: str) -> AsyncIterator[tuple[LeaseCluster, dict[str, LeasePeer]]]:
    cluster = LeaseCluster(*names)
    peers = {name: LeasePeer(cluster, name) for name in names}
    async with asyncio.TaskGroup() as group:
        tasks = [task for peer in peers.values() for task in peer.start(group)]
        yield cluster, peers
        for task in tasks:
            task.cancel()


def run_scenario(scenario: Scenario) -> None:
    """Run a scenario in a cluster of three peers in which `a` leads and every peer holds a lease."""

    async def main() -> None:
        async with running_cluster("a", "b", "c") as (cluster, peers):
            cluster.elect("a")
            await until(lambda: all(peer.keeper.has_lease() for peer in peers.values()), 1.0)
            await scenario(cluster, peers)

    run_virtually(main)


def test_every_peer_including_the_leader_holds_a_lease_while_there_is_a_leader() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer]) -> None:
        for _ in range(60):
            await asyncio.sleep(0.5)
            assert all(peer.keeper.has_lease() for peer in peers.values())
        assert all(peer.told == [("renewed", 1)] for peer in peers.values())
        assert not cluster.commands(NodeFailed)
        assert set(peers["a"].leader.seconds_since_contact()) == {"a", "b", "c"}
        assert not peers["b"].leader.seconds_since_contact()

    run_scenario(scenario)


def test_a_failover_alone_ends_no_lease() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer]) -> None:
        for leader in ("b", "c", "a"):
            cluster.separate()
            await asyncio.sleep(1.0)
            cluster.elect(leader)
            await until(lambda leader=leader: peers[leader].leader.acting)
            await asyncio.sleep(2.0)
        assert all(peer.told == [("renewed", 1)] for peer in peers.values())
        assert not cluster.commands(NodeFailed)

    run_scenario(scenario)


def test_a_peer_that_is_cut_off_loses_its_lease_then_counts_as_failed_and_comes_back() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer]) -> None:
        isolated = peers["c"]
        cluster.isolate("c")
        cut_at = isolated.clock.boot()
        await until(lambda: isolated.told == [("renewed", 1), ("lapsed", 1)])
        assert isolated.clock.boot() - cut_at <= limits.LEASE_SECONDS + 0.1
        assert not cluster.commands(NodeFailed)
        await until(lambda: cluster.commands(NodeFailed))
        assert isolated.clock.boot() >= isolated.keeper.lease.end + limits.REVERT_BUDGET
        assert cluster.commands(NodeFailed) == [NodeFailed(cluster.term, "c", 1)]
        isolated.log.stop_applying()
        cluster.heal()
        await asyncio.sleep(3.0)
        assert not isolated.keeper.has_lease()  # The peer has not applied its own failure yet.
        assert not cluster.commands(NodeActive)
        isolated.log.go_on_applying()
        await until(isolated.keeper.has_lease)
        assert isolated.told[-1] == ("renewed", 2)
        assert peers["a"].state().nodes["c"].status is NodeStatus.ACTIVE
        assert len(cluster.commands(NodeFailed)) == len(cluster.commands(NodeActive)) == 1

    run_scenario(scenario)


def test_without_a_majority_every_lease_ends_and_no_node_is_marked_as_failed() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer]) -> None:
        for peer in peers.values():
            peer.log.rounds = False
        await until(lambda: all(peer.told[-1] == ("lapsed", 1) for peer in peers.values()), limits.LEASE_SECONDS + 0.6)
        assert not cluster.commands(NodeFailed)
        for peer in peers.values():
            peer.log.rounds = True
        await until(lambda: all(peer.told[-1] == ("renewed", 2) for peer in peers.values()), 1.0)

    run_scenario(scenario)


def test_a_peer_that_stopped_applying_loses_its_lease() -> None:
    """The schedule `lease_apply`: the peer sees the leader and receives pongs, but would not see a halt."""

    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer]) -> None:
        peers["c"].log.stop_applying()
        peers["b"].unwell = ["disk nearly full"]  # This causes a command to be committed.
        await until(lambda: cluster.commands(NodeDegraded))
        await until(lambda: peers["c"].told[-1] == ("lapsed", 1), limits.LEASE_SECONDS + 0.6)
        peers["c"].log.go_on_applying()
        assert peers["c"].told[-1] == ("renewed", 2)

    run_scenario(scenario)


def test_a_suspended_machine_knows_at_once_that_its_lease_is_over() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer]) -> None:
        peers["c"].clock.suspend(limits.LEASE_SECONDS)
        assert not peers["c"].keeper.has_lease()
        await until(lambda: ("renewed", 2) in peers["c"].told, 1.0)
        assert peers["c"].told == [("renewed", 1), ("lapsed", 1), ("renewed", 2)]

    run_scenario(scenario)


def test_a_new_leader_sends_no_pong_before_its_own_first_command_is_applied() -> None:
    """The schedule `own_entry`: a leader may have its votes and rounds before it knows what was committed."""

    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer]) -> None:
        peers["b"].log.stop_applying()
        cluster.elect("b")
        await until(lambda: cluster.commands(LeaderStarted)[-1] == LeaderStarted(2, "b"))
        await until(lambda: all(peer.told[-1][0] == "lapsed" for peer in peers.values()), limits.LEASE_SECONDS + 0.6)
        assert not peers["b"].leader.acting
        assert all(message["type"] == "Ping" for _, message in peers["b"].log.sent)
        peers["b"].log.go_on_applying()
        await until(lambda: all(peer.keeper.has_lease() for peer in peers.values()), 1.0)

    run_scenario(scenario)


def test_a_deposed_leader_marks_no_node_as_failed() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer]) -> None:
        cluster.isolate("c")
        await asyncio.sleep(5.0)
        cluster.elect("b")
        await until(lambda: cluster.commands(NodeFailed))
        # The failure comes from the new leader, after its own wait.
        assert cluster.commands(NodeFailed) == [NodeFailed(2, "c", 1)]
        assert not peers["a"].leader.acting

    run_scenario(scenario)


def test_an_unhealthy_peer_counts_as_degraded_and_keeps_its_lease() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer]) -> None:
        peers["c"].unwell = ["the proxy restarts"]
        await until(lambda: peers["a"].state().nodes["c"].status is NodeStatus.DEGRADED)
        assert peers["a"].state().nodes["c"].reasons == ("the proxy restarts",)
        peers["c"].unwell = []
        await until(lambda: peers["a"].state().nodes["c"].status is NodeStatus.ACTIVE)
        assert peers["c"].told == [("renewed", 1)]
        assert len(cluster.commands(NodeDegraded)) == 2

    run_scenario(scenario)


def test_the_first_ping_follows_the_registration_and_a_change_of_the_leader_at_once() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer]) -> None:
        cluster.elect("b")
        elected_at = peers["c"].clock.boot()
        await until(lambda: peers["c"].log.sent[-1][0] == "b")
        assert peers["c"].clock.boot() - elected_at < 0.05

    run_scenario(scenario)


def test_an_unregistered_peer_does_not_ping() -> None:
    async def main() -> None:
        async with running_cluster("a", "b") as (cluster, peers):
            peers["b"].clean = False
            cluster.elect("a")
            await until(peers["a"].keeper.has_lease)
            await asyncio.sleep(2.0)
            assert not peers["b"].log.sent
            peers["b"].clean = True
            await until(peers["b"].keeper.has_lease, 1.0)

    run_virtually(main)


def test_a_pong_for_another_incarnation_renews_nothing() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer]) -> None:
        keeper = peers["c"].keeper
        end = keeper.lease.end
        seq = keeper.lease.ping(peers["c"].clock.boot() + 5)
        pong = {"type": "Pong", "seq": seq, "commitIndex": 0, "incarnation": 2, "wallMs": 0}
        peers["c"].log._deliver("a", pong)
        assert keeper.lease.end == end
        peers["c"].log._deliver("a", pong | {"incarnation": 1})
        assert keeper.lease.end > end

    run_scenario(scenario)


def test_a_listener_that_fails_ends_the_peer() -> None:
    class FailingListener:
        def on_renewed(self, end: float, epoch: int) -> None: ...

        def on_lapsed(self, epoch: int) -> None:
            raise RuntimeError("cannot revert")

    async def main() -> None:
        async with running_cluster("a") as (cluster, peers):
            peers["a"].keeper.add_listener(FailingListener())
            cluster.elect("a")
            await until(peers["a"].keeper.has_lease)
            peers["a"].log.rounds = False
            await asyncio.sleep(10.0)

    with pytest.raises(ExceptionGroup) as raised:
        run_virtually(main)
    assert raised.group_contains(RuntimeError, match="cannot revert")
