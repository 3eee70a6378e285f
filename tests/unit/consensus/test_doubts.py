"""Voters that have lost what they had confirmed: what was answered stays, and the cluster comes back when it can."""

from __future__ import annotations

import copy
import logging
from collections.abc import Callable

import pytest
from consensus_by_hand import agreed, leading
from consensus_virtual import Disk, VirtualClock, VirtualCluster, command, tell

from raftchaos.consensus.ballot import COPY, CUT
from raftchaos.consensus.doubts import PATIENCE
from raftchaos.consensus.membership import Contradiction
from raftchaos.consensus.raft import Raft
from raftchaos.consensus.seams import LEADER, NEVER
from raftchaos.consensus.views import status

SOON = 5.0


def made(clock: VirtualClock, *names: str) -> VirtualCluster:
    return VirtualCluster(clock, 1, names, fifo=True, compact=1_000)


def until(cluster: VirtualCluster, true: Callable[[], object], seconds: float = SOON) -> bool:
    end = cluster.clock.now + seconds
    while cluster.clock.now < end and not true():
        cluster.step()
    return bool(true())


def leader(cluster: VirtualCluster, *among: str) -> Raft | None:
    ready = [
        raft for name, raft in cluster.rafts.items() if raft.state.leader_ready and name in (among or cluster.names)
    ]
    return max(ready, key=lambda raft: raft.state.term, default=None)


def write(cluster: VirtualCluster, by: Raft, request: str) -> bool:
    """Whether it was answered soon."""
    index = by.leadership.append(command(request))
    return (
        index is not None
        and until(cluster, lambda: by.state.role != LEADER or by.state.commit_index >= index, 1.0)
        and (by.state.commit_index >= index)
    )


def lead(cluster: VirtualCluster) -> tuple[Raft, str, str]:
    """The leader and the names of two others."""
    assert until(cluster, lambda: leader(cluster) is not None)
    first = leader(cluster)
    assert first is not None
    one, two, *_ = [name for name in cluster.names if name != first.state.me.name]
    return first, one, two


def set_back(cluster: VirtualCluster, name: str, disk: Disk) -> None:
    cluster.crash(name)
    cluster.set_back(name, disk)
    cluster.start(name)


def test_an_older_copy_and_one_that_lagged_elect_nobody_without_the_third(clock: VirtualClock) -> None:
    cluster = made(clock, "a", "b", "c")
    first, restored, lagging = lead(cluster)
    older = copy.deepcopy(cluster.disks[restored])
    cluster.crash(lagging)
    assert write(cluster, first, "answered")
    cluster.partition({first.state.me.name})
    set_back(cluster, restored, older)
    cluster.start(lagging)
    assert not until(cluster, lambda: leader(cluster, restored, lagging), 3 * PATIENCE)
    for name in (restored, lagging):
        quorum = status(cluster.rafts[name], stopped=False).quorum
        assert (quorum.has_quorum, quorum.missing, quorum.doubtful) == (False, 1, (restored,))
    cluster.heal()
    assert until(cluster, lambda: all("answered" in owner.state for owner in cluster.owners.values()))
    assert until(cluster, lambda: not cluster.disks[restored].doubt)


def test_a_leader_neither_commits_nor_is_confirmed_with_an_older_copy(clock: VirtualClock) -> None:
    """That one may have followed a newer leader, and forgotten it."""
    raft, _, _ = leading(clock)
    index = raft.leadership.append(command("b:1"))
    assert index is not None
    confirmed: list[int | None] = []
    raft.reads.confirm(confirmed.append)
    raft.tick()
    tell(raft, "a", {**agreed(raft, index), "doubt": COPY})
    assert (raft.state.commit_index, confirmed) == (index - 1, [])
    tell(raft, "c", agreed(raft, index))
    assert (raft.state.commit_index, len(confirmed)) == (index, 1)


def test_a_leader_that_reaches_only_an_older_copy_steps_down_and_says_whom_it_needs(clock: VirtualClock) -> None:
    cluster = made(clock, "a", "b", "c")
    first, restored, away = lead(cluster)
    cluster.crash(away)
    set_back(cluster, restored, cluster.disks[restored])
    assert until(cluster, lambda: first.state.role != LEADER)
    assert not until(cluster, lambda: leader(cluster))
    assert status(first, stopped=False).quorum.doubtful == (restored,)
    cluster.start(away)
    assert until(cluster, lambda: leader(cluster) and not cluster.disks[restored].doubt)


def test_a_leader_commits_with_a_follower_that_lost_the_end_of_its_log(clock: VirtualClock) -> None:
    """It remembers its term, so it follows nobody of the past."""
    raft, _, _ = leading(clock)
    index = raft.leadership.append(command("b:1"))
    assert index is not None
    raft.tick()
    tell(raft, "a", {**agreed(raft, index), "doubt": CUT})
    assert raft.state.commit_index == index


def test_a_restored_voter_votes_again_only_after_an_entry_of_the_leader_it_asked(clock: VirtualClock) -> None:
    cluster = made(clock, "a", "b", "c")
    first, restored, _ = lead(cluster)
    assert write(cluster, first, "answered")
    set_back(cluster, restored, cluster.disks[restored])  # nothing is missing, but nobody can know
    last = first.state.log.last_index
    assert until(cluster, lambda: not cluster.disks[restored].doubt)
    assert first.state.log.last_index > last
    assert first.state.commit_index > last


def test_a_voter_whose_disk_was_set_back_without_a_trace_is_told_by_its_leader(clock: VirtualClock) -> None:
    cluster = made(clock, "a", "b", "c")
    first, restored, _ = lead(cluster)
    older = copy.deepcopy(cluster.disks[restored])
    assert write(cluster, first, "answered")
    assert until(cluster, lambda: "answered" in cluster.owners[restored].state)
    cluster.crash(restored)
    cluster.disks[restored] = older
    cluster.start(restored)
    assert until(cluster, lambda: cluster.disks[restored].doubt == COPY, 0.1)
    assert until(cluster, lambda: not cluster.disks[restored].doubt)


@pytest.mark.parametrize("names", ["a", "ab", "abc", "abcde"])
def test_after_a_power_cut_everywhere_the_longest_log_goes_on(
    clock: VirtualClock, names: str, caplog: pytest.LogCaptureFixture
) -> None:
    cluster = made(clock, *names)
    assert until(cluster, lambda: leader(cluster))
    first = leader(cluster)
    assert first is not None
    assert write(cluster, first, "answered")
    for name in names:
        cluster.crash(name)
        if name != first.state.me.name:
            cluster.lose_end(name)
        cluster.disks[name].doubt = "power cut"
    with caplog.at_level(logging.WARNING):
        for name in names:
            cluster.start(name)
        assert until(cluster, lambda: leader(cluster)), "the cluster does not come back"
    assert "the longest log" in caplog.text
    assert until(cluster, lambda: all("answered" in owner.state for owner in cluster.owners.values()))
    assert until(cluster, lambda: not any(disk.doubt for disk in cluster.disks.values()))


def test_a_majority_in_doubt_waits_a_while_for_the_others(clock: VirtualClock) -> None:
    cluster = made(clock, "a", "b", "c")
    first, one, two = lead(cluster)
    assert write(cluster, first, "answered")
    for name in cluster.names:
        cluster.crash(name)
    older = cluster.disks[first.state.me.name]
    for name in (one, two):
        cluster.set_back(name, older)
        cluster.start(name)
    assert not until(cluster, lambda: leader(cluster), PATIENCE - 1)
    assert until(cluster, lambda: leader(cluster), SOON)


def test_one_of_two_voters_is_brought_level_by_the_other(clock: VirtualClock) -> None:
    cluster = made(clock, "a", "b")
    assert until(cluster, lambda: leader(cluster))
    first = leader(cluster)
    assert first is not None
    other = "b" if first.state.me.name == "a" else "a"
    older = copy.deepcopy(cluster.disks[other])
    assert write(cluster, first, "answered")
    cluster.crash(first.state.me.name)
    set_back(cluster, other, older)
    cluster.start(first.state.me.name)
    assert until(cluster, lambda: all("answered" in owner.state for owner in cluster.owners.values()))
    assert until(cluster, lambda: not cluster.disks[other].doubt)
    assert cluster.rafts[other].doubts._all_lost_since == NEVER


def restore(cluster: VirtualCluster, names: set[str], disk: Disk, request: str) -> Raft:
    """All voters stop, and these start again from an older copy. Their leader, which has made this write."""
    for name in list(cluster.rafts):
        cluster.crash(name)
    for name in sorted(names):
        cluster.set_back(name, disk)
        cluster.start(name)
    assert until(cluster, lambda: leader(cluster), PATIENCE + SOON)
    found = leader(cluster)
    assert found is not None
    assert write(cluster, found, request)
    assert until(cluster, lambda: not any(cluster.disks[name].doubt for name in names))
    return found


def lose_twice(cluster: VirtualCluster, *, clock_ahead: float = 0.0) -> tuple[str, str, str]:
    """Two of three voters are restored, then two again, but not the leader of the time between. Returns its name, and
    those of the others. The wall clock was ahead by so many seconds at the first loss."""
    cluster.check = lambda name: None  # type: ignore[method-assign]  # writes are lost, as everybody is told
    first, one, two = lead(cluster)
    assert write(cluster, first, "before")
    older = copy.deepcopy(cluster.disks[first.state.me.name])
    cluster.wall_ahead += clock_ahead
    between = restore(cluster, {one, two}, older, "between").state.me.name
    cluster.wall_ahead -= clock_ahead
    rest = sorted({*cluster.names} - {between})
    restore(cluster, {*rest}, older, "after")
    return between, rest[0], rest[1]


def stops(cluster: VirtualCluster, name: str, *leaders: str) -> None:
    """This peer stops, since one of these leaders contradicts what it knows to be committed."""
    with pytest.raises(Contradiction, match=f"leader ({'|'.join(leaders)}) of term"):
        until(cluster, lambda: False)
    cluster.crash(name)


def test_a_leader_of_the_time_between_two_losses_stops(clock: VirtualClock) -> None:
    """With the terms of that time used again, its entries would pass for those of the others."""
    cluster = made(clock, "a", "b", "c")
    between, one, two = lose_twice(cluster)
    cluster.start(between)
    stops(cluster, between, one, two)
    assert until(cluster, lambda: leader(cluster))
    assert all("after" in cluster.owners[name].state for name in (one, two))


def test_without_that_leader_the_others_continue_whatever_clocks_said(clock: VirtualClock) -> None:
    cluster = made(clock, "a", "b", "c")
    between, one, two = lose_twice(cluster, clock_ahead=86_400.0)
    cluster.crash(two)
    cluster.start(between)
    stops(cluster, one, between)  # its terms are later than theirs
    cluster.start(two)
    stops(cluster, two, between)
    cluster.crash(between)
    for name in (one, two):
        cluster.start(name)
    assert until(cluster, lambda: leader(cluster)), "the way out that docs/operations.md describes"
    assert all("after" in cluster.owners[name].state for name in (one, two))
    cluster.start(between)
    stops(cluster, between, one, two)
