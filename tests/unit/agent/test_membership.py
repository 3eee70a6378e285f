"""Changes of the members: done whole or not at all, whatever leader is lost in between."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from raftchaos.agent.context import PeerContext
from raftchaos.agent.membership import MembershipManager, MembershipResponse
from raftchaos.core.fsm.callers import CALLER, Caller
from raftchaos.core.fsm.commands import AdmitNode, DrainNode, RegisterNode, RemoveNode, encode
from raftchaos.core.fsm.machine import ReplicatedState
from raftchaos.errors import Conflict, NotFound, OutcomeUnknown, Refused, UsageError
from raftchaos.model.api.cluster import JoinBody
from raftchaos.model.state.roles import Role
from tests.support.agent.lease_cluster import LeaseCluster, peer_context
from tests.support.fakes.fake_replica import InMemoryReplica
from tests.support.virtual_time import run_virtually
from tests.support.waiting import until


class Members:
    """A cluster of registered voters a, b and c; a leads."""

    def __init__(self) -> None:
        self.cluster = LeaseCluster("a", "b", "c")
        self.of: dict[str, MembershipManager] = {}
        for name, log in self.cluster.logs.items():
            self.of[name] = MembershipManager(peer_context(log, 2))
        self.cluster.elect("a")

    async def register(self) -> None:
        for name, log in self.cluster.logs.items():
            await log.propose(f"register-{name}", encode(RegisterNode(name, 1, f"dir-{name}", "", "")))
        await until(lambda: all(len(self.nodes(name)) == 3 for name in self.of))

    def nodes(self, at: str) -> list[str]:
        return sorted(self.cluster.logs[at].machine.state.nodes)

    @property
    def voters(self) -> list[str]:
        return sorted(self.cluster.voters)


def play(scenario: Callable[[Members], Awaitable[None]]) -> None:
    async def main() -> None:
        members = Members()
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(part.run()) for part in members.of.values()]
            await members.register()
            await scenario(members)
            for task in tasks:
                task.cancel()

    run_virtually(main)


def joining(name: str, directory: str = "", address: str = "127.0.0.1:1", *, observer: bool = False) -> JoinBody:
    return JoinBody(name, directory or f"new-{name}", address, "127.0.0.1:2", observer=observer)


def test_a_removed_node_leaves_the_registry_and_the_voters() -> None:
    async def scenario(members: Members) -> None:
        await members.of["b"].remove("c")
        assert (members.nodes("a"), members.voters) == (["a", "b"], ["a", "b"])
        with pytest.raises(NotFound):
            await members.of["b"].remove("c")

    play(scenario)


def test_the_leader_can_be_removed_through_itself() -> None:
    async def scenario(members: Members) -> None:
        await members.of["a"].remove("a")
        assert (members.nodes("b"), members.voters) == (["b", "c"], ["b", "c"])

    play(scenario)


def test_a_removal_that_would_stop_the_rest_changes_nothing() -> None:
    """Else the node would vote on, unknown to the registry, and could run nothing until it is started again."""

    async def scenario(members: Members) -> None:
        members.cluster.isolate("b")
        with pytest.raises(Refused, match="only 1 of 2 voters"):
            await members.of["a"].remove("c")
        assert (members.nodes("a"), members.voters) == (["a", "b", "c"], ["a", "b", "c"])
        await members.of["a"].remove("b")
        await members.of["a"].remove("c")
        with pytest.raises(Refused, match="last voter"):
            await members.of["a"].remove("a")

    play(scenario)


def test_a_removal_whose_answer_is_lost_with_its_leader_has_succeeded() -> None:
    async def scenario(members: Members) -> None:
        leader = members.cluster.logs["a"]
        # type: ignore[method-assign]
        said = leader.send
        leader.send = lambda peer, message: message["type"] == MembershipResponse.__name__
        removing = asyncio.create_task(members.of["b"].remove("c"))
        await until(lambda: members.voters == ["a", "b"])
        leader.send = said  # type: ignore[method-assign]
        members.cluster.elect("b")
        await removing
        assert members.nodes("b") == ["a", "b"]

    play(scenario)


def test_a_removal_that_is_asked_for_again_spares_a_newcomer_of_the_same_name() -> None:
    """The first leader has removed c and is lost with its answer; a new c has joined when the next one is asked."""

    async def scenario(members: Members) -> None:
        leader = members.cluster.logs["a"]
        # type: ignore[method-assign]
        leader.send = lambda peer, message: message["type"] == MembershipResponse.__name__
        removing = asyncio.create_task(members.of["b"].remove("c"))
        await until(lambda: members.voters == ["a", "b"])
        await leader.propose("admit", encode(AdmitNode("c", "new-c", "127.0.0.1:1", "127.0.0.1:2", "")))
        await until(lambda: members.nodes("b") == ["a", "b", "c"])
        members.cluster.elect("b")
        await removing
        assert members.cluster.logs["b"].machine.state.nodes["c"].data_directory_id == "new-c"

    play(scenario)


def test_a_removal_goes_on_under_the_next_leader() -> None:
    async def scenario(members: Members) -> None:
        async def deposed(name: str, *, timeout: float) -> None:
            members.cluster.elect("b")
            raise Conflict("a is no longer the leader; the members did not change")

        members.cluster.logs["a"].remove_member = deposed  # type: ignore[method-assign]
        await members.of["a"].remove("c")
        assert (members.nodes("b"), members.voters) == (["a", "b"], ["a", "b"])

    play(scenario)


def test_a_removal_that_nobody_asks_for_any_more_is_finished_by_the_leader() -> None:
    """Else a voter would go on counting that no list of nodes shows: its leader and who asked for it are both lost."""

    async def scenario(members: Members) -> None:
        await members.cluster.logs["a"].propose("half-a-removal", encode(RemoveNode("c")))
        await until(lambda: members.nodes("b") == ["a", "b"])
        await asyncio.sleep(5)
        assert members.voters == ["a", "b", "c"]
        members.cluster.elect("b")
        await until(lambda: members.voters == ["a", "b"], 60)

    play(scenario)


def test_nobody_joins_in_the_place_of_a_voter_that_is_half_removed() -> None:
    async def scenario(members: Members) -> None:
        async def failing(name: str, *, timeout: float) -> None:
            raise Refused("not now")

        leader = members.cluster.logs["a"]
        remove = leader.remove_member
        leader.remove_member = failing  # type: ignore[method-assign]
        with pytest.raises(OutcomeUnknown, match="not now"):
            await members.of["b"].remove("c")
        with pytest.raises(Refused, match="still a member"):
            await members.of["b"].join(joining("c"), "")
        leader.remove_member = remove  # type: ignore[method-assign]
        await members.of["b"].remove("c")
        await members.of["b"].join(joining("c"), "")
        await until(lambda: members.voters == ["a", "b", "c"])

    play(scenario)


def test_a_join_token_alone_moves_no_member_to_another_address() -> None:
    async def scenario(members: Members) -> None:
        moved: list[str] = []
        leader: Any = members.cluster.logs["a"]
        leader.set_address = lambda name, address: moved.append(address)
        with_token = Caller("c", Role.VIEWER, "10.0.0.9", "join-token 1")
        for caller, address in ((with_token, "10.0.0.9:1"), (None, "10.0.0.1:1")):
            CALLER.set(caller)
            await members.of["b"].join(joining("c", "dir-c", address), "")
        assert moved == ["10.0.0.1:1"]
        CALLER.set(with_token)
        with pytest.raises(Conflict, match="not signed with its key"):
            await members.of["b"].join(joining("c", "dir-c", "10.0.0.9:1"), "f" * 64)
        CALLER.set(None)

    play(scenario)


def test_a_name_that_is_no_text_is_refused() -> None:
    """JSON may hold half a surrogate pair, which nobody can write into the log."""

    async def scenario(members: Members) -> None:
        with pytest.raises(UsageError, match="name"):
            await members.of["a"].remove("c\ud800")

    play(scenario)


def test_a_removal_does_not_wait_for_a_peer_that_does_not_come() -> None:
    async def scenario(members: Members) -> None:
        tries: list[str] = []

        async def waiting(name: str, raft_address: str, *, timeout: float) -> None:
            tries.append(name)
            await asyncio.sleep(timeout)
            raise Refused("it did not connect")

        leader: Any = members.cluster.logs["a"]
        leader.add_voter = waiting
        await members.of["b"].join(joining("d"), "")
        await until(lambda: tries == ["d"])
        await members.of["b"].remove("c")
        assert (members.nodes("a"), members.voters) == (["a", "b", "d"], ["a", "b"])
        await until(lambda: tries == ["d", "d"])  # and then it goes on
        await members.of["b"].remove("d")
        await asyncio.sleep(60)
        assert (members.nodes("a"), tries) == (["a", "b"], ["d", "d"])

    play(scenario)


def newcomer(members: Members, name: str) -> None:
    """A peer that runs and waits to be let in."""
    InMemoryReplica(name, ReplicatedState(), members.cluster, voter=False)


def test_who_asks_for_no_vote_observes() -> None:
    async def scenario(members: Members) -> None:
        newcomer(members, "d")
        asked = joining("d", observer=True)
        await members.of["b"].join(asked, "")
        await until(lambda: members.cluster.observers == {"d"})
        await members.of["b"].join(joining("d"), "")  # it asks again, and has forgotten what for
        await asyncio.sleep(5)
        assert (members.voters, members.cluster.observers) == (["a", "b", "c"], {"d"})
        await members.of["b"].promote("d")
        assert (members.voters, members.cluster.observers) == (["a", "b", "c", "d"], set())
        await members.of["b"].promote("d")

    play(scenario)


def test_the_eighth_peer_observes_and_is_not_promoted() -> None:
    async def scenario(members: Members) -> None:
        for name in "defghi":
            newcomer(members, name)
            await members.of["b"].join(joining(name), "")
        await until(lambda: members.cluster.observers == {"h", "i"})
        assert members.voters == list("abcdefg")
        with pytest.raises(Refused, match="7 voters, and at most 7"):
            await members.of["b"].promote("h")
        await members.of["b"].remove("g")
        await members.of["b"].promote("h")
        assert (members.voters, members.cluster.observers) == (list("abcdefh"), {"i"})

    play(scenario)


def test_only_a_member_is_promoted() -> None:
    async def scenario(members: Members) -> None:
        with pytest.raises(NotFound, match="there is no node 'x'"):
            await members.of["b"].promote("x")
        await members.of["b"].join(joining("d"), "")  # it never comes
        with pytest.raises(Refused, match="not a member yet"):
            await members.of["b"].promote("d")

    play(scenario)


def test_a_removed_observer_leaves_the_registry_and_the_members() -> None:
    async def scenario(members: Members) -> None:
        newcomer(members, "d")
        asked = joining("d", observer=True)
        await members.of["b"].join(asked, "")
        await until(lambda: members.cluster.observers == {"d"})
        with pytest.raises(Conflict, match="directory"):
            await members.of["b"].join(joining("d", "another", observer=True), "")
        await members.of["b"].remove("d")
        assert (members.nodes("a"), members.cluster.observers) == (["a", "b", "c"], set())
        await members.cluster.logs["a"].propose("half", encode(AdmitNode("d", "new-d", "127.0.0.1:1", "127.0.0.1:2")))
        members.cluster.observers.add("d")
        await members.cluster.logs["a"].propose("half-a-removal", encode(RemoveNode("d")))
        await until(lambda: members.cluster.observers == set(), 60)

    play(scenario)


def test_a_new_peer_does_not_get_the_cached_result_of_a_removed_peer_with_its_name() -> None:
    async def scenario(members: Members) -> None:
        log = members.cluster.logs["b"]
        removed_peer = peer_context(log, 1)
        new_peer = PeerContext("b", 1, "another-directory", log=log, machine=log.machine, clock=removed_peer.clock)
        await removed_peer.write(DrainNode("a", True))
        await new_peer.write(DrainNode("a", False))
        assert not new_peer.state.nodes["a"].drained

    play(scenario)
