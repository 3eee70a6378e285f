"""Real replicas: members that join, leave, move and come back."""

import asyncio
import dataclasses
import random
from pathlib import Path

import pytest

from raftchaos.common.errors import Conflict, NoQuorum, OutcomeUnknown, Refused
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.raft.replica import Replica
from tests.support.consensus.replica_cluster import RealCluster, RecordingStateMachine, write
from tests.support.waiting import until


async def test_a_cluster_of_five_grows_one_by_one(cluster: RealCluster) -> None:
    await cluster.grow("a", "b", "c", "d", "e")
    await write(cluster, 20)
    leader = await cluster.settled()
    assert leader.status().quorum.voters == ("a", "b", "c", "d", "e")
    assert all(len(machine.commands) == 20 for machine in cluster.machines.values())


async def test_a_new_peer_of_an_old_cluster_starts_from_a_snapshot(tmp_path: Path) -> None:
    cluster = RealCluster(tmp_path, entries_before_snapshot=30)
    try:
        await cluster.grow("a")
        await write(cluster, 300)
        leader = await cluster.leader()
        await until(lambda: leader.node.state.journal.first_index > 1)
        await cluster.add("b")
        await cluster.settled()
        assert cluster.machines["b"].commands == cluster.machines["a"].commands
        assert cluster.replicas["b"].members == leader.members
    finally:
        await cluster.close()


async def test_a_joiner_waits_to_be_added_and_survives_a_restart_meanwhile(cluster: RealCluster) -> None:
    await cluster.grow("a")
    leader = await cluster.leader()
    await cluster.expect("b", leader.members)
    await cluster.stop("b")
    joiner = await cluster.restart("b")
    assert not joiner.node.state.is_voter
    with pytest.raises(NoQuorum):
        await joiner.propose("b:1", b"x", timeout=0.1)
    await leader.membership_changes.add_voter("b", cluster.addresses["b"], timeout=5)
    await until(lambda: joiner.status().quorum.voters == ("a", "b"))
    await leader.membership_changes.add_voter("b", cluster.addresses["b"], timeout=5)  # Adding it again has no effect.
    with pytest.raises(Conflict):
        await leader.membership_changes.add_voter("b", "127.0.0.1:1", timeout=5)
    assert (await joiner.propose("b:2", b"x")).result == {"position": 1}


async def test_a_removed_peer_knows_it_and_can_come_back_as_a_new_one(cluster: RealCluster) -> None:
    await cluster.grow("a", "b", "c")
    leader = await cluster.leader()
    name = cluster.followers()[0]
    leaving = cluster.replicas[name]
    changes: list[bool] = []
    leaving.on_change(lambda: changes.append(leaving.removed))
    await leader.membership_changes.remove_member(name, timeout=5)
    await until(lambda: leaving.removed)
    await until(lambda: bool(changes) and changes[-1])
    await until(lambda: not leader.node.peer_tracker.removed_peers)
    await cluster.stop(name)
    (cluster.root / name).rename(cluster.root / "old")
    await cluster.add(name)
    await cluster.settled()
    assert (await cluster.leader()).status().quorum.voters == ("a", "b", "c")


async def test_a_peer_that_missed_the_new_member_still_elects_it(cluster: RealCluster) -> None:
    await cluster.grow("a", "b")
    leader = await cluster.leader()
    (lagging,) = cluster.followers()
    await cluster.stop(lagging)
    await cluster.expect("c", leader.members)
    await leader.membership_changes.add_voter("c", cluster.addresses["c"], timeout=5)
    await leader.propose("w:1", b"with the new one")
    await cluster.stop(leader.name)
    await cluster.restart(lagging)
    new_leader = await cluster.leader()
    assert new_leader.name == "c"
    await cluster.settled()
    assert cluster.machines[lagging].commands == ["with the new one"]
    assert cluster.replicas[lagging].status().quorum.voters == ("a", "b", "c")


@pytest.mark.parametrize("long", [False, True])
async def test_a_peer_that_was_away_when_it_was_removed_learns_it(cluster: RealCluster, long: bool) -> None:
    await cluster.grow("a", "b", "c", "d")
    leader = await cluster.leader()
    name = cluster.followers()[0]
    await cluster.stop(name)
    await leader.membership_changes.remove_member(name, timeout=5)
    if long:  # Wait until the leader stops notifying the removed peer.
        await until(lambda: not leader.node.peer_tracker.removed_peers)
    term = leader.status().term
    restarted = await cluster.restart(name)
    await until(lambda: restarted.removed)
    assert not restarted.status().ready
    assert leader.status().term == term


async def test_a_peer_that_had_its_removal_but_not_its_commit_learns_it(cluster: RealCluster) -> None:
    """The others send it nothing more, and its own log does not show that the removal is committed."""
    await cluster.grow("a", "b", "c", "d")
    leader = await cluster.leader()
    name = cluster.followers()[0]
    await cluster.stop(name)
    await leader.membership_changes.remove_member(name, timeout=5)
    # The leader stops notifying the removed peer.
    await until(lambda: not leader.node.peer_tracker.removed_peers)
    machine = cluster.machines[name] = RecordingStateMachine()
    restarted = cluster.replicas[name] = Replica.open(cluster.config(name), machine, rng=random.Random(name))
    removal = leader.configuration_index
    assert restarted.status().last_index == removal - 1
    restarted.node.state.journal.add(*leader.node.state.journal[removal - leader.node.state.journal.first_index])
    changes: list[bool] = []
    restarted.on_change(lambda: changes.append(restarted.removed))
    await restarted.start()
    await until(lambda: bool(changes) and changes[-1])
    assert restarted.status().commit_index < removal


async def test_a_leader_that_leaves_hands_over_first(cluster: RealCluster) -> None:
    await cluster.grow("a", "b", "c")
    leader = await cluster.leader()
    follower = cluster.replicas[cluster.followers()[0]]
    removal_task = asyncio.ensure_future(leader.membership_changes.remove_member(leader.name, timeout=5))
    assert (await follower.propose("meanwhile", b"x", timeout=5)).result == {"position": 1}
    await removal_task
    await until(lambda: leader.removed)
    assert follower.status().quorum.voters == tuple(sorted({"a", "b", "c"} - {leader.name}))


async def test_only_one_of_two_concurrent_membership_changes_is_accepted(cluster: RealCluster) -> None:
    await cluster.grow("a")
    leader = await cluster.leader()
    for name in ("b", "c"):
        await cluster.expect(name, leader.members)
    adding = [leader.membership_changes.add_voter(name, cluster.addresses[name], timeout=5) for name in ("b", "c")]
    results = await asyncio.gather(*adding, return_exceptions=True)
    assert sorted(type(result) for result in results if result is not None) == [Refused]
    await leader.membership_changes.add_voter("c", cluster.addresses["c"], timeout=5)
    await cluster.settled()


async def test_the_bind_address_may_differ_from_the_advertised_one(cluster: RealCluster) -> None:
    port = free_port()
    cluster.addresses["a"] = f"localhost:{port}"
    config = dataclasses.replace(cluster.config("a"), listen=f"0.0.0.0:{port}")
    machine = cluster.machines["a"] = RecordingStateMachine()
    cluster.replicas["a"] = replica = Replica.create(config, machine, rng=random.Random(1))
    await replica.start()
    await cluster.add("b")
    leader = await cluster.settled()
    assert leader.members["a"] == f"localhost:{port}"


@pytest.mark.parametrize("name", ["a", "c"])
async def test_a_peer_may_come_back_at_another_address(cluster: RealCluster, name: str) -> None:
    await cluster.grow("a", "b", "c")
    await cluster.stop(name)
    cluster.addresses[name] = f"127.0.0.1:{free_port()}"
    restarted = await cluster.restart(name)
    await until(lambda: len(restarted.status().quorum.reachable) == 3)
    other = cluster.replicas["b"]
    await until(lambda: other.network.addresses[name] == cluster.addresses[name])
    await cluster.settled()


async def test_an_address_can_be_set_by_hand(cluster: RealCluster) -> None:
    await cluster.grow("a", "b")
    leader = await cluster.leader()
    leader.set_address("b", "127.0.0.1:1")
    assert leader.network.addresses["b"] == "127.0.0.1:1"
    leader.set_address("nobody", "127.0.0.1:1")
    assert "nobody" not in leader.network.addresses


async def test_the_removed_one_of_two_learns_it(cluster: RealCluster) -> None:
    await cluster.grow("a", "b")
    leader = await cluster.leader()
    (name,) = cluster.followers()
    leaving = cluster.replicas[name]
    await leader.membership_changes.remove_member(name, timeout=5)
    await until(lambda: leaving.removed)
    assert leader.status().quorum.voters == (leader.name,)
    await leader.propose("w:1", b"alone")


async def test_a_leader_that_stops_does_not_claim_that_a_pending_change_was_not_made(cluster: RealCluster) -> None:
    await cluster.grow("a", "b", "c")
    leader = await cluster.leader()
    for name in cluster.followers():
        cluster.replicas[name]._driver.stop()  # They stay connected, and acknowledge nothing.
    removal = asyncio.create_task(leader.membership_changes.remove_member(cluster.followers()[0], timeout=30))
    await asyncio.sleep(0)
    await cluster.stop(leader.name)
    with pytest.raises(OutcomeUnknown):
        await removal


async def test_a_member_that_the_new_leader_never_heard_from_lags_by_the_entries_of_its_term(
    cluster: RealCluster,
) -> None:
    await cluster.grow("a", "b", "c")
    await write(cluster, 20)
    former_leader = (await cluster.settled()).status().name
    await cluster.stop(former_leader)
    await write(cluster, 3, prefix="later")
    # A new leader begins its term with an empty entry.
    assert (await cluster.leader()).replication_lag()[former_leader] == 3 + 1
