"""Tests of membership changes, which complete fully or not at all, even if the leader is lost midway."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from raftchaos.client.messages.cluster import JoinBody
from raftchaos.cluster.state_machine.commands import (
    AdmitNode,
    ConfigureAutopilot,
    DrainNode,
    RegisterNode,
    RemoveNode,
    encode,
)
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.errors import Busy, Conflict, NotFound, OutcomeUnknown, Refused, UsageError
from raftchaos.common.identity.callers import CALLER, Caller
from raftchaos.common.identity.roles import Role
from raftchaos.leader.members.member_polls import MemberPolls
from raftchaos.leader.members.membership import MembershipManager, MembershipResponse
from raftchaos.node.context import PeerContext
from tests.support.agent.lease_cluster import LeaseCluster, peer_context
from tests.support.fakes.fake_replica import InMemoryReplica
from tests.support.virtual_time import run_virtually
from tests.support.waiting import until


class MembershipCluster:
    """A cluster of the registered voters a, b and c, in which a leads."""

    def __init__(self) -> None:
        self.cluster = LeaseCluster("a", "b", "c")
        self.managers: dict[str, MembershipManager] = {}
        for name, log in self.cluster.logs.items():
            peer = peer_context(log, 2)
            self.managers[name] = MembershipManager(peer, MemberPolls(peer))
        self.cluster.elect("a")

    async def register(self) -> None:
        for name, log in self.cluster.logs.items():
            await log.propose(f"register-{name}", encode(RegisterNode(name, 1, f"dir-{name}", "", "")))
        await until(lambda: all(len(self.nodes(name)) == 3 for name in self.managers))

    async def configure(self, **settings: Any) -> None:
        await self.cluster.logs["a"].propose(f"configure-{settings}", encode(ConfigureAutopilot(**settings)))

    def nodes(self, at: str) -> list[str]:
        return sorted(self.cluster.logs[at].machine.state.nodes)

    @property
    def voters(self) -> list[str]:
        return sorted(self.cluster.voters)


def run_scenario(scenario: Callable[[MembershipCluster], Awaitable[None]]) -> None:
    async def main() -> None:
        members = MembershipCluster()
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(manager.run()) for manager in members.managers.values()]
            await members.register()
            await scenario(members)
            for task in tasks:
                task.cancel()

    run_virtually(main)


def join_body(name: str, directory: str = "", address: str = "127.0.0.1:1", *, observer: bool = False) -> JoinBody:
    return JoinBody(name, directory or f"new-{name}", address, "127.0.0.1:2", observer=observer)


def test_a_removed_node_leaves_the_registry_and_the_voters() -> None:
    async def scenario(members: MembershipCluster) -> None:
        await members.managers["b"].remove("c")
        assert (members.nodes("a"), members.voters) == (["a", "b"], ["a", "b"])
        with pytest.raises(NotFound):
            await members.managers["b"].remove("c")

    run_scenario(scenario)


def test_a_slow_follower_answers_only_once_it_has_applied_the_change() -> None:
    async def scenario(members: MembershipCluster) -> None:
        follower = members.cluster.logs["b"]

        def lag_for_a_second() -> None:
            follower.stop_applying()
            asyncio.get_running_loop().call_later(1, follower.go_on_applying)
            asyncio.get_running_loop().call_later(1, follower.schedule)

        lag_for_a_second()
        await members.managers["b"].remove("c")
        assert members.nodes("b") == ["a", "b"]
        lag_for_a_second()
        await members.managers["b"].join(join_body("d"), None)
        assert members.nodes("b") == ["a", "b", "d"]

    run_scenario(scenario)


def test_the_leader_can_be_removed_through_itself() -> None:
    async def scenario(members: MembershipCluster) -> None:
        await members.managers["a"].remove("a")
        assert (members.nodes("b"), members.voters) == (["b", "c"], ["b", "c"])

    run_scenario(scenario)


def test_a_removal_that_would_break_the_quorum_changes_nothing() -> None:
    """Otherwise the node would keep voting, unknown to the registry, and could run nothing until its restart."""

    async def scenario(members: MembershipCluster) -> None:
        members.cluster.isolate("b")
        with pytest.raises(Refused, match="only 1 of 2 voters"):
            await members.managers["a"].remove("c")
        assert (members.nodes("a"), members.voters) == (["a", "b", "c"], ["a", "b", "c"])
        await members.managers["a"].remove("b")
        await members.managers["a"].remove("c")
        with pytest.raises(Refused, match="last voter"):
            await members.managers["a"].remove("a")

    run_scenario(scenario)


def test_a_removal_whose_answer_is_lost_with_its_leader_has_succeeded() -> None:
    async def scenario(members: MembershipCluster) -> None:
        leader = members.cluster.logs["a"]
        original_send = leader.send
        leader.send = lambda peer, message: message["type"] == MembershipResponse.__name__  # type: ignore[method-assign]
        removing = asyncio.create_task(members.managers["b"].remove("c"))
        await until(lambda: members.voters == ["a", "b"])
        leader.send = original_send  # type: ignore[method-assign]
        members.cluster.elect("b")
        await removing
        assert members.nodes("b") == ["a", "b"]

    run_scenario(scenario)


def test_a_retried_removal_spares_a_new_peer_of_the_same_name() -> None:
    """The first leader removes c and is lost with its response. A new c joins before the next leader is asked."""

    async def scenario(members: MembershipCluster) -> None:
        leader = members.cluster.logs["a"]
        leader.send = lambda peer, message: message["type"] == MembershipResponse.__name__  # type: ignore[method-assign]
        removing = asyncio.create_task(members.managers["b"].remove("c"))
        await until(lambda: members.voters == ["a", "b"])
        await leader.propose("admit", encode(AdmitNode("c", "new-c", "127.0.0.1:1", "127.0.0.1:2", "")))
        await until(lambda: members.nodes("b") == ["a", "b", "c"])
        members.cluster.elect("b")
        await removing
        assert members.cluster.logs["b"].machine.state.nodes["c"].data_directory_id == "new-c"

    run_scenario(scenario)


def test_a_removal_continues_under_the_next_leader() -> None:
    async def scenario(members: MembershipCluster) -> None:
        async def deposed(name: str, *, timeout: float) -> None:
            members.cluster.elect("b")
            raise Conflict("a is no longer the leader; the members did not change")

        members.cluster.logs["a"].remove_member = deposed  # type: ignore[method-assign]
        await members.managers["a"].remove("c")
        assert (members.nodes("b"), members.voters) == (["a", "b"], ["a", "b"])

    run_scenario(scenario)


def test_an_abandoned_removal_is_finished_by_the_leader() -> None:
    """The leader and the requester are both lost. Otherwise a voter that no node list shows would still count."""

    async def scenario(members: MembershipCluster) -> None:
        await members.cluster.logs["a"].propose("half-a-removal", encode(RemoveNode("c")))
        await until(lambda: members.nodes("b") == ["a", "b"])
        await asyncio.sleep(5)
        assert members.voters == ["a", "b", "c"]
        members.cluster.elect("b")
        await until(lambda: members.voters == ["a", "b"], 60)

    run_scenario(scenario)


def test_the_name_of_a_half_removed_voter_joins_only_once_the_removal_is_complete() -> None:
    async def scenario(members: MembershipCluster) -> None:
        async def failing(name: str, *, timeout: float) -> None:
            raise Refused("not now")

        leader = members.cluster.logs["a"]
        remove = leader.remove_member
        leader.remove_member = failing  # type: ignore[method-assign]
        with pytest.raises(OutcomeUnknown, match="not now"):
            await members.managers["b"].remove("c")
        with pytest.raises(OutcomeUnknown, match="still a Raft member"):
            await members.managers["b"].join(join_body("c"), "")
        assert members.nodes("a") == ["a", "b"]
        leader.remove_member = remove  # type: ignore[method-assign]
        await members.managers["b"].join(join_body("c"), "")
        await until(lambda: (members.voters, members.cluster.observers) == (["a", "b"], {"c"}))

    run_scenario(scenario)


def test_a_join_token_alone_moves_no_member_to_another_address() -> None:
    async def scenario(members: MembershipCluster) -> None:
        moved: list[str] = []
        leader: Any = members.cluster.logs["a"]
        leader.set_address = lambda name, address: moved.append(address)
        with_token = Caller("c", Role.VIEWER, "10.0.0.9", "join-token 1")
        for caller, address in ((with_token, "10.0.0.9:1"), (None, "10.0.0.1:1")):
            CALLER.set(caller)
            await members.managers["b"].join(join_body("c", "dir-c", address), "")
        assert moved == ["10.0.0.1:1"]
        CALLER.set(with_token)
        with pytest.raises(Conflict, match="not signed with its key"):
            await members.managers["b"].join(join_body("c", "dir-c", "10.0.0.9:1"), "f" * 64)
        CALLER.set(None)

    run_scenario(scenario)


def test_a_name_with_invalid_unicode_is_refused() -> None:
    """JSON may contain half a surrogate pair, which cannot be written to the log."""

    async def scenario(members: MembershipCluster) -> None:
        with pytest.raises(UsageError, match="name"):
            await members.managers["a"].remove("c\ud800")

    run_scenario(scenario)


def test_a_removal_does_not_wait_for_a_joining_peer_that_never_connects() -> None:
    async def scenario(members: MembershipCluster) -> None:
        attempts: list[str] = []

        async def waiting(name: str, raft_address: str, *, timeout: float) -> None:
            attempts.append(name)
            await asyncio.sleep(timeout)
            raise Refused("it did not connect")

        leader: Any = members.cluster.logs["a"]
        leader.add_observer = waiting
        await members.managers["b"].join(join_body("d"), "")
        await until(lambda: attempts == ["d"])
        await members.managers["b"].remove("c")
        assert (members.nodes("a"), members.voters) == (["a", "b", "d"], ["a", "b"])
        await until(lambda: attempts == ["d", "d"])  # The join is retried after the removal.
        await members.managers["b"].remove("d")
        await asyncio.sleep(60)
        assert (members.nodes("a"), attempts) == (["a", "b"], ["d", "d"])

    run_scenario(scenario)


def start_new_peer(members: MembershipCluster, name: str) -> None:
    """Start a peer that waits to be admitted."""
    InMemoryReplica(name, ReplicatedState(), members.cluster, voter=False)


def test_a_promotion_is_refused_if_the_autopilot_would_undo_it() -> None:
    async def scenario(members: MembershipCluster) -> None:
        start_new_peer(members, "d")
        await members.managers["b"].join(join_body("d", observer=True), "")
        await until(lambda: members.cluster.observers == {"d"})
        with pytest.raises(Refused, match="wants 3 voters, and has them"):
            await members.managers["b"].promote("d")
        await members.configure(voters=5)
        await members.managers["b"].promote("d")
        assert (members.voters, members.cluster.observers) == (["a", "b", "c", "d"], set())
        assert not members.cluster.logs["b"].machine.state.nodes["d"].observer_only
        await members.managers["b"].promote("d")

    run_scenario(scenario)


def test_without_the_autopilot_a_user_promotes_up_to_seven_voters() -> None:
    async def scenario(members: MembershipCluster) -> None:
        await members.configure(enabled=False)
        for name in "defghi":
            start_new_peer(members, name)
            await members.managers["b"].join(join_body(name), "")
        await until(lambda: members.cluster.observers == set("defghi"))
        for name in "defg":
            await members.managers["b"].promote(name)
        with pytest.raises(Refused, match="7 voters, and at most 7"):
            await members.managers["b"].promote("h")
        await members.managers["b"].remove("g")
        await members.managers["b"].promote("h")
        assert (members.voters, members.cluster.observers) == (list("abcdefh"), {"i"})

    run_scenario(scenario)


def test_only_a_member_is_promoted() -> None:
    async def scenario(members: MembershipCluster) -> None:
        with pytest.raises(NotFound, match="there is no node 'x'"):
            await members.managers["b"].promote("x")
        await members.managers["b"].join(join_body("d"), "")  # This peer never connects.
        with pytest.raises(Refused, match="not a member yet"):
            await members.managers["b"].promote("d")

    run_scenario(scenario)


def test_a_removed_observer_leaves_the_registry_and_the_members() -> None:
    async def scenario(members: MembershipCluster) -> None:
        start_new_peer(members, "d")
        request = join_body("d", observer=True)
        await members.managers["b"].join(request, "")
        await until(lambda: members.cluster.observers == {"d"})
        with pytest.raises(Busy, match="has not been declared failed"):
            await members.managers["b"].join(join_body("d", "another", observer=True), "")
        await members.managers["b"].remove("d")
        assert (members.nodes("a"), members.cluster.observers) == (["a", "b", "c"], set())
        await members.cluster.logs["a"].propose("half", encode(AdmitNode("d", "new-d", "127.0.0.1:1", "127.0.0.1:2")))
        members.cluster.observers.add("d")
        await members.cluster.logs["a"].propose("half-a-removal", encode(RemoveNode("d")))
        await until(lambda: members.cluster.observers == set(), 60)

    run_scenario(scenario)


def test_a_new_peer_does_not_get_the_cached_result_of_a_removed_peer_with_its_name() -> None:
    async def scenario(members: MembershipCluster) -> None:
        log = members.cluster.logs["b"]
        removed_peer = peer_context(log, 1)
        new_peer = PeerContext("b", 1, "another-directory", log=log, machine=log.machine, clock=removed_peer.clock)
        await removed_peer.write(DrainNode("a", True))
        await new_peer.write(DrainNode("a", False))
        assert not new_peer.state.nodes["a"].drained

    run_scenario(scenario)
