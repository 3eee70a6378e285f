"""The contract of `ReplicatedLog`, tested on the in-memory fake and on real replicas on loopback."""

import asyncio
from typing import Any

import pytest

from raftchaos.common import limits
from raftchaos.common.errors import Busy, Conflict, NoQuorum, NotFound, Refused
from tests.support.consensus.replica_cluster import InMemoryCluster, RealCluster
from tests.support.waiting import until

Cluster = RealCluster | InMemoryCluster


def a_follower(cluster: Cluster) -> Any:
    return next(replica for replica in cluster.replicas.values() if replica.status().role != "leader")


async def without_majority(cluster: Cluster) -> Any:
    """Stop two of three replicas, and return the survivor once it knows that there is no leader."""
    for replica in list(cluster.replicas.values())[:2]:
        await cluster.stop(replica.status().name)
    (survivor,) = cluster.replicas.values()
    await until(lambda: survivor.status().leader is None)
    return survivor


async def test_a_proposal_is_answered_with_what_apply_returned(either: Cluster) -> None:
    await either.grow("a")
    leader = await either.leader()
    first = await leader.propose("a:1:1", b"one")
    second = await leader.propose("a:1:2", b"two")
    assert (first.result, second.result) == ({"position": 1}, {"position": 2})
    assert second.index > first.index
    assert [entry.request_id for entry in either.machines["a"].entries] == ["a:1:1", "a:1:2"]
    assert all(entry.wall_ms > 1_600_000_000_000 and entry.term >= 1 for entry in either.machines["a"].entries)


async def test_a_proposal_through_a_follower_is_applied_there_when_it_returns(either: Cluster) -> None:
    await either.grow("a", "b", "c")
    await either.leader()
    follower = a_follower(either)
    outcome = await follower.propose("f:1:1", b"from a follower")
    assert outcome.result == {"position": 1}
    assert either.machines[follower.status().name].commands == ["from a follower"]


async def test_the_same_request_twice_is_applied_once(either: Cluster) -> None:
    await either.grow("a", "b", "c")
    leader = await either.leader()
    follower = a_follower(either)
    answers = [await leader.propose("r:1:1", b"x"), await follower.propose("r:1:1", b"x")]
    assert [answer.result for answer in answers] == [{"position": 1}, {"position": 1}]
    concurrent = await asyncio.gather(leader.propose("r:1:2", b"y"), leader.propose("r:1:2", b"y"))
    assert [answer.result for answer in concurrent] == [{"position": 2}, {"position": 2}]


async def test_all_peers_apply_the_same_in_the_same_order(either: Cluster) -> None:
    await either.grow("a", "b", "c")
    await either.leader()
    replicas = list(either.replicas.values())
    await asyncio.gather(*(replicas[i % 3].propose(f"p:{i}", b"%d" % i) for i in range(60)))
    await until(lambda: all(len(machine.commands) == 60 for machine in either.machines.values()))
    first, *others = (machine.entries for machine in either.machines.values())
    assert all(entries == first for entries in others)
    assert sorted(first) == first


async def test_a_read_barrier_shows_every_earlier_write(either: Cluster) -> None:
    await either.grow("a", "b", "c")
    leader = await either.leader()
    follower = a_follower(either)
    outcome = await leader.propose("w:1", b"written")
    assert await follower.read_barrier(timeout=5) >= outcome.index
    assert either.machines[follower.status().name].commands == ["written"]
    assert await leader.read_barrier(timeout=5) >= outcome.index


async def test_only_a_leader_is_confirmed(either: Cluster) -> None:
    await either.grow("a", "b", "c")
    leader = await either.leader()
    follower = a_follower(either)
    outcome = await leader.propose("w:1", b"written")
    indexes = await asyncio.gather(leader.confirm_leadership(timeout=5), leader.confirm_leadership(timeout=5))
    assert min(indexes) >= outcome.index
    with pytest.raises(NoQuorum):
        await follower.confirm_leadership(timeout=5)


async def test_without_a_majority_nothing_is_written_or_confirmed(either: Cluster) -> None:
    await either.grow("a", "b", "c")
    await either.leader()
    survivor = await without_majority(either)
    with pytest.raises(NoQuorum) as caught:
        await survivor.propose("lost:1", b"never", timeout=0.2)
    assert caught.value.details["missing"] == 1
    assert len(caught.value.details["voters"]) == 3
    with pytest.raises(NoQuorum):
        await survivor.read_barrier(timeout=0.2)
    with pytest.raises(NoQuorum):
        await survivor.confirm_leadership(timeout=0.2)
    quorum = survivor.status().quorum
    assert (quorum.has_quorum, quorum.missing, len(quorum.reachable)) == (False, 1, 1)
    assert not survivor.status().ready


async def test_a_write_does_not_wait_for_another_with_a_longer_timeout(either: Cluster) -> None:
    await either.grow("a", "b", "c")
    await either.leader()
    survivor = await without_majority(either)
    long_write = asyncio.ensure_future(survivor.propose("patient", b"x", timeout=60))
    await asyncio.sleep(0)
    for request in ("first", "second"):
        with pytest.raises(NoQuorum):
            await survivor.propose(request, b"x", timeout=0.1)
    assert not long_write.done()
    long_write.cancel()


async def test_too_many_proposals_are_refused_at_once(either: Cluster) -> None:
    await either.grow("a", "b", "c")
    await either.leader()
    survivor = await without_majority(either)
    waiting = [
        asyncio.ensure_future(survivor.propose(f"busy:{i}", b"x", timeout=0.5))
        for i in range(limits.MAX_PROPOSALS_IN_FLIGHT)
    ]
    await asyncio.sleep(0)
    with pytest.raises(Busy):
        await survivor.propose("busy:one more", b"x", timeout=0.5)
    results = await asyncio.gather(*waiting, return_exceptions=True)
    assert all(isinstance(result, NoQuorum) for result in results)


async def test_a_command_may_not_be_larger_than_its_limit(either: Cluster) -> None:
    await either.grow("a")
    leader = await either.leader()
    with pytest.raises(Refused):
        await leader.propose("big:1", b"x" * (limits.MAX_COMMAND_BYTES + 1))
    assert (await leader.propose("big:2", b"x" * limits.MAX_COMMAND_BYTES)).result == {"position": 1}


async def test_a_leaders_own_command_needs_its_term(either: Cluster) -> None:
    await either.grow("a", "b", "c")
    leader = await either.leader()
    follower = a_follower(either)
    term = leader.status().term
    assert not leader.propose_as_leader("l:1", b"x", term - 1)
    assert not leader.propose_as_leader("l:2", b"x", term + 1)
    assert not follower.propose_as_leader("l:3", b"x", term)
    assert leader.propose_as_leader("l:4", b"planned", term)
    await until(lambda: all(machine.commands == ["planned"] for machine in either.machines.values()))


async def test_messages_reach_a_peer_by_its_name(either: Cluster) -> None:
    await either.grow("a", "b", "c")
    leader = await either.leader()
    follower = a_follower(either)
    names = leader.status().name, follower.status().name
    received: list[tuple[str, str, dict[str, Any]]] = []
    leader.on_message(lambda sender, message: received.append((names[0], sender, message)))
    follower.on_message(lambda sender, message: received.append((names[1], sender, message)))
    assert follower.send(names[0], {"ping": 1})
    assert leader.send(names[0], {"self": 2})
    assert not leader.send("nobody", {"lost": 3})
    assert leader.is_connected(names[1])
    assert not leader.is_connected("nobody")
    assert received == []
    await until(lambda: len(received) == 2)
    assert sorted(received, key=lambda delivery: delivery[1] == names[0]) == [
        (names[0], names[1], {"ping": 1}),
        (names[0], names[0], {"self": 2}),
    ]


async def test_listeners_are_notified_of_applied_entries_and_leader_changes(either: Cluster) -> None:
    await either.grow("a", "b", "c")
    leader = await either.leader()
    follower = a_follower(either)
    applied = []
    changed = []
    follower.on_applied(lambda: applied.append(follower.status().applied_index))
    follower.on_change(lambda: changed.append(follower.status().leader))
    outcome = await leader.propose("w:1", b"x")
    await until(lambda: bool(applied) and applied[-1] >= outcome.index)
    await either.stop(leader.status().name)
    await until(lambda: any(leader_name not in (None, leader.status().name) for leader_name in changed))


async def test_a_lost_leader_is_replaced_and_writes_continue(either: Cluster) -> None:
    await either.grow("a", "b", "c")
    leader = await either.leader()
    term = leader.status().term
    follower = a_follower(either)
    await follower.propose("w:1", b"before")
    await either.stop(leader.status().name)
    outcome = await follower.propose("w:2", b"after", timeout=5)
    assert outcome.result == {"position": 2}
    new_leader = await either.leader()
    assert new_leader.status().term > term


async def test_members_are_added_and_removed_by_the_leader(either: Cluster) -> None:
    await either.grow("a", "b")
    leader = await either.leader()
    follower = a_follower(either)
    with pytest.raises(Conflict):
        await follower.membership_changes.add_voter("c", "127.0.0.1:1", timeout=1)
    await leader.propose("w:1", b"before it came")
    await either.add("c")
    assert leader.status().quorum.voters == ("a", "b", "c")
    await until(lambda: either.machines["c"].commands == ["before it came"])
    name = follower.status().name
    await leader.membership_changes.remove_member(name, timeout=5)
    assert leader.status().quorum.voters == tuple(sorted({"a", "b", "c"} - {name}))
    with pytest.raises(NotFound):
        await leader.membership_changes.remove_member(name, timeout=1)
    await leader.propose("w:2", b"after it left")


async def test_a_peer_that_does_not_answer_is_not_added(either: Cluster) -> None:
    await either.grow("a")
    leader = await either.leader()
    with pytest.raises(Refused):
        await leader.membership_changes.add_voter("ghost", "127.0.0.1:9", timeout=0.3)
    assert leader.status().quorum.voters == ("a",)
    await leader.propose("w:1", b"it did no harm")


async def test_the_last_voter_and_a_needed_one_are_not_removed(either: Cluster) -> None:
    await either.grow("a", "b", "c")
    leader = await either.leader()
    followers = [name for name, replica in either.replicas.items() if replica.status().role != "leader"]
    await either.stop(followers[0])
    await until(lambda: len(leader.status().quorum.reachable) == 2)
    with pytest.raises(Refused):
        await leader.membership_changes.remove_member(followers[1], timeout=2)
    await leader.membership_changes.remove_member(followers[0], timeout=2)
    await leader.membership_changes.remove_member(followers[1], timeout=2)
    with pytest.raises(Refused):
        await leader.membership_changes.remove_member(leader.status().name, timeout=2)


async def test_a_leader_hands_over_and_may_then_leave(either: Cluster) -> None:
    await either.grow("a", "b", "c")
    leader = await either.leader()
    name = leader.status().name
    term = leader.status().term
    assert await leader.membership_changes.transfer_leadership(timeout=5)
    new_leader = await either.leader()
    assert new_leader.status().name != name
    assert new_leader.status().term > term
    await new_leader.membership_changes.remove_member(new_leader.status().name, timeout=5)
    third = await either.leader()
    await until(lambda: third.status().quorum.voters == tuple(sorted({"a", "b", "c"} - {new_leader.status().name})))
    assert await new_leader.membership_changes.transfer_leadership(timeout=0.1) is False
