"""Tests of the rules that choose the next promotion or demotion."""

import itertools
from dataclasses import replace
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from raftchaos.cluster.autopilot.members import MAX_LAG_ENTRIES, Departure, Member, MemberReport, describe_members
from raftchaos.cluster.autopilot.voters import failure_tolerance, next_voter_change
from raftchaos.cluster.state.autopilot import ChangeAction, ChangeReason
from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.common import limits
from raftchaos.raft.quorum import Quorum
from raftchaos.raft.replicated_log import ReplicaStatus

FAILED: dict[str, Any] = {"is_healthy": False, "has_ca_key": False, "status": NodeStatus.FAILED}
SILENT: dict[str, Any] = {"is_healthy": False, "has_ca_key": False}


def voter(name: str, **fields: Any) -> Member:
    return Member(name=name, is_voter=True, is_leader=name == "a", **fields)


def observer(name: str, **fields: Any) -> Member:
    return Member(name=name, is_voter=False, **fields)


def configurations(members: list[Member], wanted: int) -> list[list[Member]]:
    """Make changes until none is left, and return the voters at the start and after each change."""
    history = [[member for member in members if member.is_voter]]
    while (change := next_voter_change(members, wanted)) is not None:
        votes = change.action is ChangeAction.PROMOTED
        members = [replace(member, is_voter=votes) if member.name == change.name else member for member in members]
        history.append([member for member in members if member.is_voter])
        assert len(history) < 30, "the changes do not end"
    return history


def steps(*members: Member, wanted: int = 3) -> list[str]:
    """Return the names of the voters after each change."""
    return ["".join(sorted(member.name for member in voters)) for voters in configurations(list(members), wanted)[1:]]


def test_a_cluster_grows_to_the_wanted_number_and_no_further() -> None:
    members = [voter("a"), *map(observer, "bcdefg")]
    assert steps(*members) == ["ab", "abc"]
    assert steps(*members, wanted=5) == ["ab", "abc", "abcd", "abcde"]


def test_one_observer_is_not_promoted_because_the_quorum_would_depend_on_it() -> None:
    assert steps(voter("a"), observer("b")) == []
    assert steps(*map(voter, "abc"), observer("d"), wanted=5) == []


def test_a_cluster_does_not_grow_while_a_voter_is_silent() -> None:
    assert steps(voter("a"), voter("b"), voter("c", **SILENT), observer("d"), observer("e"), wanted=5) == []


def test_a_failed_voter_is_demoted_before_its_successor_is_promoted() -> None:
    members = [voter("a"), voter("b"), voter("c", **FAILED), observer("d")]
    assert steps(*members) == ["ab", "abd"]
    assert next_voter_change(members, 3) == ("c", ChangeAction.DEMOTED, ChangeReason.FAILED)


def test_a_stopping_voter_is_demoted_after_its_successor_is_promoted() -> None:
    assert steps(voter("a"), voter("b", departure=Departure.STOP), voter("c"), observer("d")) == ["abcd", "acd"]
    assert steps(voter("a", departure=Departure.STOP), observer("b")) == ["ab", "b"]


def test_the_largest_cluster_has_room_for_the_successor_of_a_stopping_voter() -> None:
    members = [*map(voter, "abcdef"), voter("g", departure=Departure.STOP), observer("h")]
    assert steps(*members, wanted=7) == ["abcdefgh", "abcdefh"]
    assert len(members) <= limits.MAX_VOTERS


def test_a_voter_that_has_stopped_is_replaced_before_it_is_declared_failed() -> None:
    stopped = voter("c", departure=Departure.STOP, **SILENT)
    assert steps(voter("a"), voter("b"), stopped, observer("d")) == ["ab", "abd"]


def test_without_a_candidate_a_voter_keeps_its_vote() -> None:
    assert steps(voter("a"), voter("b"), voter("c", **FAILED)) == []
    assert steps(voter("a"), voter("b"), voter("c", departure=Departure.STOP)) == []


def test_a_voter_is_not_replaced_while_it_reloads_or_answers_or_is_only_silent() -> None:
    for kept in (
        voter("c", departure=Departure.RELOAD, **FAILED),
        voter("c", status=NodeStatus.FAILED),
        voter("c", **SILENT),
    ):
        assert steps(voter("a"), voter("b"), kept, observer("d")) == []


def test_only_a_healthy_observer_that_may_vote_is_promoted() -> None:
    for unfit in (
        observer("d", observer_only=True),
        observer("d", **SILENT),
        observer("d", status=NodeStatus.DEGRADED),
        observer("d", status=NodeStatus.FAILED),
        observer("d", departure=Departure.STOP),
        observer("d", departure=Departure.RELOAD),
    ):
        assert steps(voter("a"), voter("b"), voter("c", **FAILED), unfit) == []


def test_nothing_changes_without_a_quorum() -> None:
    assert steps(voter("a"), voter("b", **FAILED), voter("c", **FAILED), observer("d"), observer("e")) == []


def test_a_successor_comes_from_another_zone_than_the_remaining_voters() -> None:
    candidates = [observer("d", zone="east"), observer("e", zone="west"), observer("f", zone="north")]
    for leaving in (FAILED, {"departure": Departure.STOP}):
        voters = [voter("a", zone="east"), voter("b", zone="west"), voter("c", zone="north", **leaving)]
        assert steps(*voters, *candidates)[-1] == "abf"


def test_a_successor_is_preferably_not_drained_and_has_not_failed_lately() -> None:
    candidates = [observer("d", drained=True), observer("e", failed_index=90), observer("f", failed_index=7)]
    assert steps(voter("a"), voter("b"), *candidates) == ["abf"]


def test_fewer_wanted_voters_keep_the_healthy_ones_the_zones_and_the_leader() -> None:
    assert steps(voter("a"), voter("b", **SILENT), *map(voter, "cde")) == ["acde", "acd"]
    stopping = voter("e", departure=Departure.STOP)
    assert steps(voter("a"), voter("b", **SILENT), voter("c"), voter("d"), stopping) == ["acde", "acd"]
    zones = {"a": "east", "b": "east", "c": "east", "d": "west", "e": "north"}
    assert steps(*(voter(name, zone=zone) for name, zone in zones.items()))[-1] == "ade"


def test_the_last_voter_with_the_key_of_the_ca_is_not_demoted() -> None:
    keyless = [voter("b", has_ca_key=False), voter("c", has_ca_key=False), observer("d", has_ca_key=False)]
    assert steps(voter("a", departure=Departure.STOP), *keyless) == ["abcd"]
    assert steps(voter("a", **FAILED), *keyless) == []


def test_only_a_member_that_answers_is_up_to_date_and_can_vote_is_healthy() -> None:
    names = ("current", "full", "lagging", "silent")
    replica = ReplicaStatus("current", "leader", 1, "current", 900, 900, 900, Quorum(names, names, True, 0), True, True)
    nodes = {name: Node(name, 1, f"dir-{name}", "", "") for name in names}
    reports = {
        "current": MemberReport(1, 900 - MAX_LAG_ENTRIES, can_vote=True, has_ca_key=True),
        "full": MemberReport(1, 900, can_vote=False, has_ca_key=True),
        "lagging": MemberReport(1, 899 - MAX_LAG_ENTRIES, can_vote=True, has_ca_key=True),
    }
    assert [member.name for member in describe_members(replica, nodes, {}, reports) if member.is_healthy] == ["current"]


@st.composite
def clusters(draw: st.DrawFn) -> list[Member]:
    voter_count = draw(st.integers(1, 7))
    return [
        Member(
            name=f"n{number}",
            is_voter=number < voter_count,
            is_leader=number == 0,
            is_healthy=number == 0 or draw(st.sampled_from([True, True, False])),
            departure=draw(st.sampled_from([None, None, None, *Departure])),
            status=draw(st.sampled_from([NodeStatus.ACTIVE, *NodeStatus])),
            observer_only=draw(st.sampled_from([False, False, True])),
            zone=draw(st.sampled_from([None, "east", "west"])),
        )
        for number in range(voter_count + draw(st.integers(0, 4)))
    ]


@given(clusters(), st.sampled_from([3, 5, 7]))
def test_no_change_lowers_the_tolerance_unless_it_exceeds_that_of_the_wanted_voters(
    members: list[Member], wanted: int
) -> None:
    history = configurations(members, wanted)
    for before, after in itertools.pairwise(history):
        assert abs(len(after) - len(before)) == 1
        assert failure_tolerance(before) >= 0
        assert failure_tolerance(after) >= min(failure_tolerance(before), wanted // 2)
        assert len(after) <= limits.MAX_VOTERS, "Raft would refuse this promotion"
