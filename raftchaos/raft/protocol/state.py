"""The state that the parts of a `RaftNode` share, and the node's interfaces to the network and to its owner.

Each peer runs one `RaftNode`. "The library" is the Raft implementation PySyncObj.
"""

import math
import random
from dataclasses import dataclass, field
from typing import Final, Protocol

from raftchaos.raft.config import Timeouts
from raftchaos.raft.entries import Configuration
from raftchaos.raft.pysyncobj_adapter import Message, Outgoing, PySyncObjRaft, Role
from raftchaos.raft.replicated_log import CommittedEntry
from raftchaos.raft.storage.journal import MemoryJournal

LONG_AGO: Final = -math.inf
"""A timestamp earlier than any other. It is the initial value for the time at which something last happened."""
RESTING_HEARTBEAT_DELAY: Final = 1.0
"""The seconds that are added to the heartbeat interval while the voters rest; see `pace`."""
REST_ALLOWANCE: Final = 1.5
"""The seconds that are added to the election timeout and the check of the quorum while the voters rest.

With the default timeouts, a silent leader is then replaced within three seconds, even after a split vote.
"""


class Network(Protocol):
    """Connections to other peers. Messages on a connection arrive in order, or the connection breaks."""

    def add_peer(self, name: str, address: str) -> None:
        """Stay connected to the named peer from now on. If the peer is already known, update its address."""

    def remove_peer(self, name: str) -> None:
        """Close the connection to the named peer, and stop accepting it as a member."""

    def send(self, name: str, *messages: Message) -> bool:
        """Send messages in one write, and return False if that was not possible."""


class RaftOwner(Protocol):
    """The object that runs a `RaftNode` and holds the state machine. Its methods are called on the event loop."""

    def wake(self) -> None:
        """Schedule a tick. Several calls before the tick runs result in a single tick."""

    def apply(self, entry: CommittedEntry) -> None:
        """Apply a committed command. Commands arrive in log order, and none is repeated between calls to `restore`."""

    def snapshot(self) -> bytes:
        """Return the state after the last applied entry."""

    def restore(self, state: bytes) -> None:
        """Replace the state with one from the leader's snapshot. Raise ValueError if `state` is invalid."""

    def on_status_change(self) -> None:
        """Handle a change of the role, the term, the leader, a connection or the members."""

    def on_tick(self) -> None:
        """Handle the end of a tick."""

    def on_snapshot(self, seconds: float) -> None:
        """Record how long it took to serialize a snapshot."""

    def is_registered(self) -> bool:
        """Return whether the applied state names this process as the peer, so that the voters reject earlier ones."""

    def on_peer_connected(self, peer: str) -> None:
        """Handle a new connection, on which nothing has been sent yet."""

    def on_peer_message(self, peer: str, message: Message) -> None:
        """Handle a message that is not part of Raft."""


@dataclass(slots=True)
class RaftState:
    """A peer's view of its cluster."""

    name: str
    journal: MemoryJournal
    network: Network
    owner: RaftOwner
    timeouts: Timeouts
    """The timeouts that apply now. `election_backoff` lengthens them while elections recur."""
    rng: random.Random
    library: PySyncObjRaft = field(init=False)
    role: Role = Role.FOLLOWER
    leader: str | None = None
    """The name of the current leader, or None if no leader is known or the connection to it has broken."""
    is_resting: bool = False
    """Whether this voter sends heartbeats rarely, or its leader's latest one has announced that; see `pace`."""
    leader_disconnects: int = 0
    """The number of times that the connection to a leader has broken."""
    no_op_index: int = 0
    """The index of the empty entry with which this peer began its latest term as the leader."""
    connected: set[str] = field(default_factory=set)
    """The names of the peers to which this peer has a connection."""
    recovering_peers: set[str] = field(default_factory=set)
    """Connected peers that have reported that they are recovering from a loss of data."""
    moved_peers: set[str] = field(default_factory=set)
    """The connected peers that have reported a new address as their only reason to recover."""
    full_disk_peers: set[str] = field(default_factory=set)
    """Connected peers that have reported that their disk is full."""
    newest_committed_configuration: int = 0
    """The highest index of a committed configuration that another peer has reported."""

    @property
    def term(self) -> int:
        """The current term. It is written to disk before it takes effect."""
        return self.journal.term

    @property
    def heartbeat_interval(self) -> float:
        """The seconds between two heartbeats to the voters, at the present pace."""
        return self.timeouts.heartbeat + (RESTING_HEARTBEAT_DELAY if self.is_resting else 0.0)

    @property
    def rest_allowance(self) -> float:
        """The seconds that the present pace adds to the election timeout."""
        return REST_ALLOWANCE if self.is_resting else 0.0

    @property
    def route_to_leader(self) -> tuple[str | None, int, int]:
        """The leader, the term and `leader_disconnects`. If any of them changes, pending requests may be lost."""
        return self.leader, self.term, self.leader_disconnects

    @property
    def configuration(self) -> Configuration:
        """The newest configuration in the log."""
        return self.journal.configurations[-1]

    @property
    def committed_configuration(self) -> Configuration:
        """The newest configuration that this peer knows to be committed."""
        return self.journal.configuration_at(self.library.commit_index)

    @property
    def is_voter(self) -> bool:
        """Whether this peer is a voter, according to its own log."""
        return self.name in self.configuration.voters

    @property
    def is_observer(self) -> bool:
        """Whether this peer is a member without a vote, according to its own log."""
        return self.name in self.configuration.observers

    @property
    def is_only_voter(self) -> bool:
        """Whether this peer is the only voter, according to its own log."""
        return self.is_voter and len(self.configuration.voters) == 1

    @property
    def has_outdated_configuration(self) -> bool:
        """Whether another peer has reported a committed configuration that is newer than this peer's."""
        return self.newest_committed_configuration > self.configuration.index

    @property
    def is_leader(self) -> bool:
        """Whether this peer believes that it leads."""
        return self.role is Role.LEADER

    @property
    def leader_ready(self) -> bool:
        """Whether this peer leads and has applied an entry of its own term, and therefore all earlier entries."""
        return self.role is Role.LEADER and self.library.applied_index >= self.no_op_index

    def leads_in(self, term: int) -> bool:
        """Return whether this peer is still the leader of the given term."""
        return self.role is Role.LEADER and self.term == term

    def is_majority(self, names: set[str]) -> bool:
        """Return whether the named peers include a majority of the voters."""
        configuration = self.configuration
        return len(names.intersection(configuration.voters)) >= configuration.majority

    def available_voters(self) -> set[str]:
        """Return the reachable voters that are not recovering and have disk space, which may include this peer."""
        names = self.connected.intersection(self.configuration.voters) - self.recovering_peers - self.full_disk_peers
        if self.is_voter and not self.journal.recovering and not self.journal.disk_full:
            names.add(self.name)
        return names

    def set_leader(self, leader: str | None) -> None:
        """Record the leader. If the leader has changed, notify the owner."""
        if leader != self.leader:
            self.leader = leader
            self.owner.on_status_change()

    def send(self, recipient: str, message: Message) -> bool:
        """Add the current term to a message and send it. Some of the library's messages do not include the term.

        While the disk is full, the message is dropped, because it may depend on something that is not stored.
        """
        if self.journal.disk_full:
            return False
        message["term"] = self.journal.term
        return self.network.send(recipient, message)

    def send_all(self, outgoing: Outgoing) -> None:
        """Send messages that the library has returned."""
        for recipient, message in outgoing:
            self.send(recipient, message)

    def send_to_voters(self, message: Message) -> None:
        """Send a message to all other voters."""
        for name in self.configuration.voters:
            if name != self.name:
                self.send(name, message)
