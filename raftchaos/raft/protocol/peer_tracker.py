"""Derives a peer's connections and a leader's followers from the Raft configuration (the list of members in the log).

Voters keep a connection to every member, so that any new leader reaches all of them at once. Observers connect only to
the voters.

A leader also has two kinds of temporary followers. A learner gets the log before it becomes a member, so that a commit
never has to wait for a peer with an empty log. A *removed peer* gets the log until it has learned of its removal.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from raftchaos.raft.entries import Configuration
from raftchaos.raft.protocol.state import RaftState
from raftchaos.raft.pysyncobj_adapter import now

_REMOVAL_NOTICE_ELECTION_TIMEOUTS: Final = 4
"""The longest time that a leader tries to notify a removed peer, measured in election timeouts.

After that, the removed peer's connections are refused.
"""
_REMOVAL_NOTICE_HEARTBEATS: Final = 3
"""The time that a removed peer stays connected after its removal is committed, measured in heartbeat intervals.

The delay lets the peer learn of the commit.
"""


@dataclass(slots=True)
class _RemovedPeer:
    address: str
    removal_index: int
    disconnect_at: float


class PeerTracker:
    """Updates the connections and the lists of followers whenever the configuration changes."""

    def __init__(self, state: RaftState, on_followers_change: Callable[[], None]) -> None:
        self._state = state
        self._on_followers_change = on_followers_change
        self.prompt_followers: tuple[str, ...] = ()
        """The peers that get each entry at once: the other voters, learners and removed peers."""
        self.paced_followers: tuple[str, ...] = ()
        """The observers that are not prompt followers. Messages to them are rate-limited."""
        self.learners: dict[str, str] = {}
        """The learners' addresses by name."""
        self.removed_peers: dict[str, _RemovedPeer] = {}
        self._configuration: Configuration | None = None
        self._addresses: dict[str, str] = {}
        self._was_member = False

    @property
    def voters(self) -> dict[str, str]:
        """The voters' addresses by name.

        A joining peer has no members in its log at first. Until it has, this returns the initial peers that were stored
        in its journal.
        """
        configuration = self._state.configuration
        return dict(configuration.voters if configuration.index else self._state.journal.initial_peers)

    @property
    def removal_committed(self) -> bool:
        """Whether this peer used to be a member, and the log entry that removed it is committed."""
        configuration = self._state.configuration
        is_committed = configuration.index <= self._state.library.commit_index
        return self._was_member and self._state.name not in configuration and is_committed

    def follow_log(self) -> None:
        """Put the newest configuration into effect if it has changed."""
        state = self._state
        old_configuration = self._configuration
        new_configuration = state.configuration
        if new_configuration is old_configuration:
            return
        self._configuration = new_configuration
        self._was_member = self._was_member or state.name in new_configuration
        if old_configuration is not None and state.is_leader:
            disconnect_at = now() + _REMOVAL_NOTICE_ELECTION_TIMEOUTS * state.timeouts.election_max
            for name, address in old_configuration.members.items():
                if name not in new_configuration:
                    self.removed_peers[name] = _RemovedPeer(address, new_configuration.index, disconnect_at)
        self._update()
        state.owner.on_status_change()

    def add_learner(self, name: str, address: str) -> None:
        """Treat a future member, or an observer that is about to be promoted, as a learner."""
        if self.removed_peers.pop(name, None) is not None:
            self._update()  # The name is being reused, so first drop the old peer's connection and progress.
        self.learners[name] = address
        self._update()

    def remove_learner(self, name: str) -> None:
        """Stop treating a peer as a learner, whether or not it has become a member."""
        if self.learners.pop(name, None) is not None:
            self._update()

    def end_term(self) -> None:
        """Drop the temporary followers, because this peer no longer leads."""
        self.learners.clear()
        self.removed_peers.clear()
        self._update()

    def disconnect_removed_peers(self, match_index: Callable[[str], int]) -> None:
        """Drop each removed peer once it knows of its removal, or once the time for notifying it has run out.

        Args:
            match_index: Returns the highest log index that the named peer has acknowledged.
        """
        state = self._state
        for name, peer in list(self.removed_peers.items()):
            if peer.removal_index <= min(state.library.commit_index, match_index(name)):
                notice_seconds = _REMOVAL_NOTICE_HEARTBEATS * state.timeouts.heartbeat
                peer.disconnect_at = min(peer.disconnect_at, now() + notice_seconds)
            if now() >= peer.disconnect_at:
                del self.removed_peers[name]
                self._update()

    def _update(self) -> None:
        state = self._state
        prompt_addresses = (
            {name: peer.address for name, peer in self.removed_peers.items()} | self.learners | self.voters
        )
        observer_addresses = dict(state.configuration.observers) if state.is_voter else {}
        addresses = observer_addresses | prompt_addresses
        addresses.pop(state.name, None)
        for name in sorted(self._addresses.keys() - addresses.keys()):
            state.network.remove_peer(name)
        for name, address in sorted(addresses.items()):
            # The network layer may know a newer address than the log does. So pass on the log's address only when it
            # has changed.
            if self._addresses.get(name) != address:
                state.network.add_peer(name, address)
        self._addresses = addresses
        self.prompt_followers = tuple(sorted(prompt_addresses.keys() - {state.name}))
        self.paced_followers = tuple(sorted(addresses.keys() - prompt_addresses.keys()))
        self._on_followers_change()
