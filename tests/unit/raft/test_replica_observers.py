"""Tests of observers (members without a vote), on real replicas and on the in-memory fake."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.errors import Conflict, NoQuorum, NotFound, Refused
from raftchaos.raft.storage.force_new_cluster import force_new_cluster, summarize_log
from tests.support.consensus.replica_cluster import InMemoryCluster, RealCluster, write
from tests.support.waiting import until

Cluster = RealCluster | InMemoryCluster


async def add_observer(cluster: Cluster, name: str) -> Any:
    leader: Any = await cluster.leader()
    if isinstance(cluster, InMemoryCluster):
        await cluster.grow_without_vote(name)
    else:
        await cluster.expect(name, leader.members)
    await leader.membership_changes.add_observer(name, cluster.address(name), timeout=5)
    return cluster.replicas[name]


async def test_an_observer_applies_writes_and_reads(either: Cluster) -> None:
    await either.grow("a", "b", "c")
    observer = await add_observer(either, "d")
    await until(lambda: observer.status().ready and observer.status().role == "observer")
    status = observer.status()
    assert (status.role, status.observers, status.quorum.voters) == ("observer", ("d",), ("a", "b", "c"))
    await until(lambda: observer.status().quorum.reachable == ("a", "b", "c"))
    outcome = await observer.propose("d:1", b"from an observer", timeout=5)
    assert either.machines["d"].commands == ["from an observer"]
    leader = await either.leader()
    await leader.propose("l:1", b"from the leader")
    assert await observer.read_barrier(timeout=5) > outcome.index
    assert either.machines["d"].commands[-1] == "from the leader"
    await until(lambda: leader.replication_lag()["d"] == 0)
    assert observer.replication_lag() == {}


async def test_an_observer_exchanges_messages_with_the_leader(either: Cluster) -> None:
    await either.grow("a", "b")
    observer = await add_observer(either, "d")
    leader: Any = await either.leader()
    received: list[tuple[str, Any]] = []
    for replica in (observer, leader):
        replica.on_message(lambda sender, message: received.append((sender, message)))
    await until(lambda: observer.send(leader.name, {"type": "ping"}) and leader.send("d", {"type": "pong"}))
    await until(lambda: ("d", {"type": "ping"}) in received and (leader.name, {"type": "pong"}) in received)


async def test_without_a_majority_of_the_voters_observers_do_not_help(either: Cluster) -> None:
    await either.grow("a", "b")
    for name in ("d", "e"):
        await add_observer(either, name)
    await either.stop("b")
    for name in ("a", "d"):
        await until(lambda name=name: either.replicas[name].status().leader is None)  # type: ignore[misc]
        with pytest.raises(NoQuorum) as caught:
            await either.replicas[name].propose(f"{name}:1", b"x", timeout=0.3)
        assert caught.value.details["missing"] == 1
        assert caught.value.details["voters"] == ["a", "b"]


async def test_an_observer_is_promoted_and_votes(either: Cluster) -> None:
    await either.grow("a", "b")
    observer = await add_observer(either, "d")
    leader = await either.leader()
    await leader.membership_changes.add_voter("d", either.address("d"), timeout=5)
    assert leader.status().quorum.voters == ("a", "b", "d")
    assert leader.status().observers == ()
    await until(lambda: observer.status().role == "follower")
    await leader.membership_changes.add_observer("d", either.address("d"), timeout=5)  # This does not demote a voter.
    assert leader.status().quorum.voters == ("a", "b", "d")
    await either.stop(leader.status().name)
    await either.leader()
    await observer.propose("d:1", b"with its vote", timeout=5)


async def test_an_observer_is_removed(either: Cluster) -> None:
    await either.grow("a", "b")
    await add_observer(either, "d")
    leader = await either.leader()
    await leader.membership_changes.remove_member("d", timeout=5)
    assert leader.status().observers == ()
    with pytest.raises(NotFound, match="a, b"):
        await leader.membership_changes.remove_member("d", timeout=5)


async def test_seven_voters_have_room_for_one_successor_and_no_more(either: Cluster) -> None:
    await either.grow(*"abcdefgh")
    await add_observer(either, "i")
    leader = await either.leader()
    with pytest.raises(Refused, match="8 voters, and at most 8"):
        await leader.membership_changes.add_voter("i", either.address("i"), timeout=5)
    assert leader.status().observers == ("i",)


async def test_observers_follow_the_next_leader_at_once(cluster: RealCluster) -> None:
    await cluster.grow("a", "b", "c")
    observers = [await add_observer(cluster, name) for name in ("d", "e")]
    await write(cluster, 50)
    leader = await cluster.settled()
    await cluster.stop(leader.name)
    new_leader = await cluster.leader()
    async with asyncio.timeout(5):
        await asyncio.gather(*(observer.propose(f"{observer.name}:1", b"on") for observer in observers))
    assert all(observer.status().leader == new_leader.name for observer in observers)
    await cluster.settled()
    assert len(cluster.machines["e"].commands) == 52


async def test_observers_keep_no_connection_to_each_other(cluster: RealCluster) -> None:
    await cluster.grow("a", "b", "c")
    for name in ("d", "e"):
        await add_observer(cluster, name)
    await cluster.settled()
    await until(lambda: set(cluster.replicas["d"].network.connections) == {"a", "b", "c"})
    await until(lambda: set(cluster.replicas["a"].network.connections) == {"b", "c", "d", "e"})


async def test_a_restarted_observer_finds_its_role_in_its_data(tmp_path: Path) -> None:
    cluster = RealCluster(tmp_path, entries_before_snapshot=30)
    try:
        await cluster.grow("a", "b")
        observer = await add_observer(cluster, "d")
        await until(lambda: observer.status().role == "observer")
        await cluster.stop("d")
        await write(cluster, 300)  # The entries that the observer lacks are now in a snapshot.
        observer = await cluster.restart("d")
        assert observer.status().role == "observer"
        await until(lambda: observer.status().ready and len(cluster.machines["d"].commands) == 300)
        assert observer.status().role == "observer"
    finally:
        await cluster.close()


async def test_a_removed_observer_knows_it_also_if_it_was_away(cluster: RealCluster) -> None:
    await cluster.grow("a", "b", "c")
    online, offline = [await add_observer(cluster, name) for name in ("d", "e")]
    leader = await cluster.settled()
    await cluster.stop("e")
    for name in ("d", "e"):
        await leader.membership_changes.remove_member(name, timeout=5)
    await until(lambda: online.removed)
    await until(lambda: not leader.node.peer_tracker.removed_peers)
    restarted = await cluster.restart("e")
    await until(lambda: restarted.removed)
    assert not offline.removed


async def test_an_observer_may_be_the_survivor(cluster: RealCluster) -> None:
    await cluster.grow("a", "b")
    await add_observer(cluster, "d")
    await write(cluster, 10)
    await cluster.settled()
    for name in ("a", "b", "d"):
        await cluster.stop(name)
    assert sorted(summarize_log(cluster.root / "d", name="d").members) == ["a", "b", "d"]
    force_new_cluster(cluster.root / "d", name="d", cluster_id="test-cluster")
    survivor = await cluster.restart("d")
    await until(lambda: survivor.status().leader_ready)
    assert survivor.status().quorum.voters == ("d",)
    assert len(cluster.machines["d"].commands) == 10


async def test_adding_a_member_again_with_another_address_is_a_conflict(cluster: RealCluster) -> None:
    await cluster.grow("a")
    await add_observer(cluster, "d")
    leader = await cluster.leader()
    with pytest.raises(Conflict):
        await leader.membership_changes.add_observer("d", "127.0.0.1:1", timeout=5)


async def test_a_demoted_voter_stays_an_observer_and_no_longer_counts(either: Cluster) -> None:
    await either.grow("a", "b")
    leader: Any = await either.leader()
    (other,) = {"a", "b"} - {leader.name}
    with pytest.raises(Refused, match="cannot demote itself"):
        await leader.membership_changes.demote_voter(leader.name, timeout=5)

    def append_record() -> None:
        assert leader.propose_as_leader("l:1", b"the reason", leader.status().term)

    await leader.membership_changes.demote_voter(other, timeout=5, on_queued=append_record)
    await until(lambda: either.machines[other].commands == ["the reason"])
    status = either.replicas[other].status()
    assert (status.role, status.quorum.voters, status.observers) == ("observer", (leader.name,), (other,))
    await either.stop(other)
    await leader.propose("l:2", b"alone", timeout=5)
