"""Who votes, and who only listens. The newest configuration in the log counts, committed or not; one change at a time.

An *observer* is sent the log and does not vote. Voters keep a connection to every member, so that the next leader
reaches all of them at once; observers keep one to the voters only.

A peer that is to become a member first gets the log from the leader (a *learner*), so that a majority never waits for
one that has nothing yet. A removed peer still gets the log until it knows of its removal (*departing*) and stops by
itself.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from raftchaos.consensus.entries import Configuration, LogEntry, decode_configuration, encode_configuration
from raftchaos.consensus.node import PeerNode
from raftchaos.consensus.seams import LEADER, now
from raftchaos.consensus.snapshot import Snapshot
from raftchaos.consensus.state import RaftState
from raftchaos.errors import MachineUnusable, Refused

LEARNER: Final = "learner"
DEPARTING: Final = "departing"


class Contradiction(MachineUnusable):
    """A leader contradicts committed entries: the guarantee of Raft is broken, and this replica stops."""


@dataclass(slots=True)
class Extra:
    """A peer that the leader sends the log for a while, besides the members or ahead of the other observers."""

    node: PeerNode
    kind: str
    until: float
    """When the leader gives up on it."""
    index: int = 0
    """Of a departing peer: the entry that removed it."""


class Membership:
    """Configurations from the log, and the connections that follow from them."""

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self.extras: dict[str, Extra] = {}
        self._hints = dict(state.log.hints)
        self._configurations: list[tuple[int, Configuration]] = []
        self._nodes: dict[str, PeerNode] = {}
        self._addresses: dict[str, str] = {}
        self._was_member = False

    @property
    def configuration(self) -> Configuration:
        """The newest one; until one is known, the members that this peer was given when it joined, all as voters."""
        return self._configurations[-1][1] if self._configurations else Configuration(self._hints)

    @property
    def configuration_index(self) -> int:
        """The entry that holds the present configuration; 0 if none is known."""
        return self._configurations[-1][0] if self._configurations else 0

    @property
    def removed(self) -> bool:
        """This peer was a member, and the entry that removed it is committed."""
        return self._was_member and not self._state.is_member and self.configuration_index <= self._state.commit_index

    @property
    def settled(self) -> bool:
        """This peer leads, and no change of the members is under way."""
        return self._state.leader_ready and self.configuration_index <= self._state.commit_index

    # ---- the log moved

    def entry_added(self, entry: LogEntry) -> None:
        """An entry was appended; a configuration is in force from then on."""
        configuration = decode_configuration(entry[0])
        if configuration is not None:
            self._configurations.append((entry[1], configuration))
            self._enact()

    def entries_truncated(self, index: int) -> None:
        """Entries from `index` on are gone, and the configurations in them with them."""
        before = len(self._configurations)
        while self._configurations and self._configurations[-1][0] >= index:
            self._configurations.pop()
        if len(self._configurations) != before:
            self._enact()

    def configuration_at(self, index: int) -> tuple[int, Configuration]:
        """The configuration after the entry `index`, and the entry that set it."""
        for at, configuration in reversed(self._configurations):
            if at <= index:
                return at, configuration
        raise Contradiction(f"no configuration is known at entry {index}")

    def configurations_forgotten(self, index: int) -> None:
        """A snapshot holds everything up to `index`."""
        at, _ = self.configuration_at(index)
        self._configurations = [each for each in self._configurations if each[0] >= at]

    def continue_from(self, snapshot: Snapshot | None) -> None:
        """Take positions and members from the snapshot and the entries after it; uncommitted configurations count."""
        state = self._state
        last, self._configurations = 0, []
        if snapshot is not None:
            last = snapshot.key.last
            state.set_applied_index(last)
            state.set_commit_index(max(state.commit_index, last))
            self._configurations.append((snapshot.configuration_index, snapshot.configuration))
        for content, index, _ in state.log.entries:
            configuration = decode_configuration(content) if index > last else None
            if configuration is not None:
                self._configurations.append((index, configuration))
        self._enact()

    def _enact(self) -> None:
        state = self._state
        configuration, known = self.configuration, bool(self._configurations)
        old = {node.name: node for node in (*state.others, *state.observers)}
        state.voters = frozenset(configuration.voters) if known else frozenset()
        state.is_voter = state.me.name in state.voters
        state.is_member = state.is_voter or state.me.name in configuration.observers
        self._was_member = self._was_member or state.is_member
        voters = self._nodes_of(configuration.voters)
        state.observers = self._nodes_of(configuration.observers) if state.is_voter else []
        state.set_others(voters)
        wanted = {node.name: node for node in (*voters, *state.observers)}
        for name, node in sorted(wanted.items()):
            if name not in old:
                self._welcome(node)
            elif name in configuration.voters:
                self.extras.pop(name, None)  # an observer has become a voter
        for name, node in sorted(old.items()):
            if name not in wanted:
                self._farewell(node)
        state.owner.changed()
        state.owner.wake()

    def _nodes_of(self, members: Mapping[str, str]) -> list[PeerNode]:
        return [self._node(name, address) for name, address in sorted(members.items()) if name != self._state.me.name]

    def _node(self, name: str, address: str) -> PeerNode:
        node = self._nodes.get(name)
        if node is None:
            node = self._nodes[name] = PeerNode(name, address)
        elif self._addresses.get(name, address) != address:
            node.address = address
            self._state.transport.addNode(node)
        self._addresses[name] = address
        return node

    def _welcome(self, node: PeerNode) -> None:
        if self.extras.pop(node.name, None) is None:  # a learner keeps what is known of it
            self._state.start_sending(node, self._state.log.last_index + 1)
        self._state.transport.addNode(node)

    def _farewell(self, node: PeerNode) -> None:
        if self._state.role == LEADER:
            until = now() + 4 * self._state.timings.election_max
            self.extras[node.name] = Extra(node, DEPARTING, until, self.configuration_index)
        else:
            self._forget(node)

    def _forget(self, node: PeerNode) -> None:
        state = self._state
        state.next_index.pop(node, None)
        state.match_index.pop(node, None)
        state.answered_at.pop(node, None)
        state.progress.pop(node, None)
        self._nodes.pop(node.name, None)
        self._addresses.pop(node.name, None)
        state.transport.dropNode(node)

    # ---- who is sent the log

    def receivers(self) -> list[PeerNode]:
        """Who is sent everything at once: the other voters, learners and departing peers, by name."""
        state = self._state
        if not self.extras:
            return state.others
        return sorted([*state.others, *(extra.node for extra in self.extras.values())], key=lambda node: node.name)

    def is_spread_to(self, node: PeerNode) -> bool:
        """It is an observer, which is sent what is committed from time to time. One that is to vote is a learner."""
        return node.name in self.configuration.observers and node.name not in self.extras

    def add_learner(self, name: str, address: str, until: float) -> PeerNode:
        """Send the log at once to a peer that is no member, or no voter, yet."""
        state = self._state
        present = self.extras.get(name)
        if present is not None and present.kind == DEPARTING:
            self.drop_extra(name)  # the same name, but another peer: nothing that the old one had is there
        node = self._node(name, address)
        if name not in self.extras and node not in state.observers:
            state.start_sending(node, state.log.last_index + 1)
        self.extras[name] = Extra(node, LEARNER, until)
        state.transport.addNode(node)
        return node

    def drop_extra(self, name: str) -> None:
        """End its special treatment: an observer stays one, any other peer no longer gets the log."""
        extra = self.extras.pop(name, None)
        if extra is not None and extra.node not in self._state.observers:
            self._forget(extra.node)

    def dismiss_extras(self, at: float) -> None:
        """Drop departing peers that know of their removal, and every extra whose time is over."""
        for extra in list(self.extras.values()):
            told = extra.kind == DEPARTING and extra.index <= self._state.commit_index
            if told and self._state.match_index.get(extra.node, 0) >= extra.index:
                # What it was sent holds the removal; the commit index that makes it final left with the last beat.
                extra.until = min(extra.until, at + 3 * self._state.timings.append_period)
            if at >= extra.until:
                self.drop_extra(extra.node.name)

    def set_address(self, name: str, address: str) -> None:
        """Connect to this peer at another address from now on."""
        node = self._nodes.get(name)
        if node is not None and node.address != address:
            node.address = address
            self._state.transport.addNode(node)

    # ---- changing it

    def change_configuration(self, configuration: Configuration) -> int:
        """Append a configuration that differs from the present one by one voter at most; returns its index.

        Raises Refused if it cannot be done now.
        """
        state = self._state
        if state.role != LEADER or state.applied_index < state.noop_index:
            raise Refused("this peer does not lead, or has not committed an entry of its term yet")
        if self.configuration_index > state.commit_index:
            raise Refused("another membership change is not committed yet", hint="wait a moment and try again")
        if len(set(configuration.voters) ^ state.voters) > 1:
            raise Refused("only one voter at a time can be added or removed")
        content = encode_configuration(configuration)
        index = state.log.last_index + 1
        state.log.add(content, index, state.term)
        self.entry_added((content, index, state.term))
        return index
