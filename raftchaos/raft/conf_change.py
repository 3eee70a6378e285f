"""Coroutines that add, demote or remove Raft members, or transfer the leadership, and wait for the outcome.

Timeouts are in seconds.
"""

import asyncio
import contextlib
from collections.abc import Callable, Collection
from typing import Final

from raftchaos.common import limits
from raftchaos.common.errors import Conflict, NoQuorum, NotFound, OutcomeUnknown, Refused
from raftchaos.common.hints import RunCommand
from raftchaos.common.network.address import parse_address
from raftchaos.raft.entries import OBSERVER_CHANGE, VOTER_CHANGE, MemberChange
from raftchaos.raft.notify import Waiters
from raftchaos.raft.protocol.node import RaftNode

_REMOVAL_REQUEST_INTERVAL: Final = 0.1
"""The seconds between a peer's requests to leave the cluster. It repeats the request because no reply is sent."""


def _do_nothing() -> None:
    pass


class MembershipChanges:
    """Makes one membership change at a time. Implements `raft.replicated_log.MembershipChanger`."""

    def __init__(
        self,
        node: RaftNode,
        waiters: Waiters,
        *,
        check_running: Callable[[], None],
        no_quorum: Callable[[str], NoQuorum],
        is_removed: Callable[[], bool],
    ) -> None:
        """Create the object that makes the changes for `node`.

        Args:
            check_running: Raises `NoQuorum` if the replica has stopped, or its disk is full.
            no_quorum: Builds the error for a missing quorum, given a sentence that says what was not done.
            is_removed: Returns whether this peer was removed, according to its log or to the other voters.
        """
        self._node = node
        self._state = node.state
        self._waiters = waiters
        self._check_running = check_running
        self._no_quorum = no_quorum
        self._is_removed = is_removed
        self._in_progress = False

    def _check_can_begin(self) -> None:
        state = self._state
        if not state.is_leader:
            leader_phrase = f"the leader is {state.leader}" if state.leader else "no leader is known"
            raise Conflict(
                f"{state.name} is not the leader; {leader_phrase}",
                hint="send the request to the leader",
            )
        if self._in_progress:
            raise Refused("another membership change is in progress", hint="wait a moment and try again")

    async def _wait_as_leader(self, term: int, condition: Callable[[], bool]) -> None:
        """Wait until the condition holds. Raise `Conflict` if this peer is no longer the leader of `term`."""
        state = self._state
        while state.leads_in(term) and not condition():
            await self._waiters.until(lambda: not state.leads_in(term) or condition())
        if not state.leads_in(term):
            raise Conflict(f"{state.name} is no longer the leader; the members did not change")

    async def _wait_until_applied(self, term: int, index: int) -> None:
        try:
            await self._wait_as_leader(term, lambda: self._state.library.applied_index >= index)
        except Conflict, NoQuorum:
            raise OutcomeUnknown(
                "this peer stopped leading during the membership change",
                hint="see `raftchaos node list`, then try again",
            ) from None

    # Adding

    async def add_voter(
        self, name: str, raft_address: str, *, timeout: float, on_queued: Callable[[], object] = _do_nothing
    ) -> None:
        """Add a voter, or promote an observer."""
        self._check_running()
        voters = self._state.configuration.voters
        if name not in voters and len(voters) >= limits.MAX_VOTERS:
            raise Refused(
                f"{name} cannot vote: there are {len(voters)} voters, and at most {limits.MAX_VOTERS} are allowed",
                hint=RunCommand("keep it as an observer, or remove a voter first", "raftchaos node remove NAME"),
            )
        await self._add(MemberChange(VOTER_CHANGE, "add", name, raft_address), voters.get(name), timeout, on_queued)

    async def add_observer(self, name: str, raft_address: str, *, timeout: float) -> None:
        """Add an observer, unless the peer is a member already."""
        self._check_running()
        existing_address = self._state.configuration.members.get(name)
        await self._add(
            MemberChange(OBSERVER_CHANGE, "add", name, raft_address), existing_address, timeout, _do_nothing
        )

    async def _add(
        self, change: MemberChange, existing_address: str | None, timeout: float, on_queued: Callable[[], object]
    ) -> None:
        """Let a new member catch up as a learner, then append the change and wait until it is applied."""
        name = change.name
        self._check_can_begin()
        # Raise an error if the address is malformed.
        parse_address(change.address)
        if existing_address is not None:
            if existing_address != change.address:
                raise Conflict(f"{name} is already a member, at {existing_address}")
            return
        node = self._node
        term = self._state.term
        entry_index = None
        self._in_progress = True
        node.peer_tracker.add_learner(name, change.address)
        try:
            async with asyncio.timeout(timeout):
                await self._wait_as_leader(term, lambda: self._has_caught_up(name))
                await self._wait_as_leader(term, lambda: node.leader.can_change_members)
                entry_index = node.leader.change_members(change)
                on_queued()
                await self._wait_until_applied(term, entry_index)
        except TimeoutError:
            if entry_index is not None:
                raise OutcomeUnknown(f"{name} was added, but no majority confirmed it within {timeout:g} s") from None
            is_connected = name in self._state.connected
            problem = "did not receive the log" if is_connected else f"did not connect at {change.address}"
            raise Refused(
                f"{name} was not added: it {problem} within {timeout:g} s",
                hint="check that the peer is running and that the leader can reach its advertised Raft address",
            ) from None
        finally:
            self._in_progress = False
            node.peer_tracker.remove_learner(name)

    def _has_caught_up(self, name: str) -> bool:
        state = self._state
        return name in state.connected and self._node.flow_control.match_index(name) >= state.library.commit_index

    # Removing

    async def remove_member(self, name: str, *, timeout: float) -> None:
        """Remove a voter or an observer."""
        self._check_running()
        state = self._state
        if name == state.name:
            await self._remove_self(timeout)
            return
        self._check_can_begin()
        if name not in state.configuration:
            raise NotFound(f"{name} is not a member; the members are {', '.join(sorted(state.configuration.members))}")
        await self._remove(state.configuration.removal_of(name), timeout, _do_nothing)

    async def demote_voter(self, name: str, *, timeout: float, on_queued: Callable[[], object] = _do_nothing) -> None:
        """Make another voter an observer."""
        self._check_running()
        self._check_can_begin()
        state = self._state
        if name == state.name:
            raise Refused(f"{name} is the leader, and cannot demote itself", hint="transfer the leadership first")
        if name in state.configuration.voters:
            await self._remove(state.configuration.demotion_of(name), timeout, on_queued)

    async def _remove(self, change: MemberChange, timeout: float, on_queued: Callable[[], object]) -> None:
        """Append a removal or a demotion, and wait until it is applied."""
        name = change.name
        term = self._state.term
        entry_index = None
        self._in_progress = True
        try:
            async with asyncio.timeout(timeout):
                await self._wait_as_leader(term, lambda: self._node.leader.can_change_members)
                if name in self._state.configuration:  # The member may have asked to leave in the meantime.
                    entry_index = self._queue_removal(change)
                    on_queued()
                    await self._wait_until_applied(term, entry_index)
        except TimeoutError:
            if entry_index is not None:
                raise OutcomeUnknown(f"no majority confirmed the removal of {name} within {timeout:g} s") from None
            raise self._no_quorum(f"{name} was not removed") from None
        finally:
            self._in_progress = False

    def _queue_removal(self, change: MemberChange) -> int:
        """Queue a removal or a demotion, and return its log index.

        Raises:
            Refused: Too few of the remaining voters are reachable to commit the removal.
        """
        name = change.name
        configuration = self._state.configuration
        remaining_voters = len(configuration.voters) - 1
        reachable_voters = len(self._state.available_voters() - {name})
        majority = remaining_voters // 2 + 1
        if name in configuration.voters and reachable_voters < majority:
            raise Refused(
                f"without {name} only {reachable_voters} of {remaining_voters} voters would be reachable, "
                f"but {majority} are needed",
                hint="start the other peers first, or add new ones",
            )
        return self._node.leader.change_members(change)

    async def _remove_self(self, timeout: float) -> None:
        state = self._state
        if state.is_only_voter:
            raise Refused("the last voter cannot be removed", hint="stop the peer and delete its data directory")
        deadline = asyncio.get_running_loop().time() + timeout
        if state.is_leader and not await self.transfer_leadership(timeout=timeout):
            raise self._no_quorum(f"{state.name} was not removed: no other voter took over")
        while state.name in state.configuration and asyncio.get_running_loop().time() < deadline:
            if state.leader is not None and not state.is_leader:
                state.network.send(state.leader, {"type": "remove_me"})
            try:
                async with asyncio.timeout(_REMOVAL_REQUEST_INTERVAL):
                    await self._waiters.until(lambda: state.name not in state.configuration)
            except TimeoutError:
                continue
            except NoQuorum:
                raise OutcomeUnknown(f"{state.name} stopped after it had requested its removal") from None
        if state.name in state.configuration and not self._is_removed():
            raise OutcomeUnknown(f"the removal of {state.name} was requested, but not confirmed within {timeout:g} s")

    def on_removal_request(self, peer: str) -> None:
        """Remove a member that asks to leave. If that is not possible now, do nothing: the member will ask again."""
        if self._node.leader.can_change_members and not self._in_progress and peer in self._state.configuration:
            with contextlib.suppress(Refused):
                self._queue_removal(self._state.configuration.removal_of(peer))

    # Leadership

    async def transfer_leadership(self, *, timeout: float, avoid: Collection[str] = ()) -> bool:
        """Hand the leadership to another voter, and return whether this peer has stopped leading."""
        self._check_running()
        state = self._state
        successor = self._node.leader.best_successor(avoid)
        if not state.is_leader or successor is None:
            return False
        self._node.leader.begin_transfer(successor)
        term = state.term
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout):
                    await self._waiters.until(lambda: not state.leads_in(term) and state.leader is not None)
        finally:
            if state.leads_in(term):
                self._node.leader.end_transfer()
        return not state.is_leader
