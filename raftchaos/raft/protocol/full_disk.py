"""Suspends a peer's part in Raft while its disk is full.

Raft requires a peer to store its term, vote and entries before it sends a message that depends on them. While the
journal's `disk_full` is set, its memory may be ahead of its files. The peer then behaves as if a partition had cut it
off, which Raft tolerates: `RaftState.send` drops its Raft messages, and `RaftNode` ignores those of others. The journal
clears the flag only after it has stored everything anew.

The connections stay open, so halts still reach the peer. It also tells the others about its disk. They can then name
the cause, and replace a leader without waiting for an election timeout. Safety does not depend on that message.

The replica does not resume by itself. The peer's disk check calls `retry_storage` when there is enough space. Entries
whose write had failed are stored then, which is why their proposers were told `OutcomeUnknown`.

A peer that starts on a full disk cannot store its new incarnation. It starts suspended, and stores the incarnation
before it resumes.
"""

import logging

from raftchaos.raft.protocol.state import RaftState

logger = logging.getLogger(__name__)


class FullDisk:
    """Reacts when this peer's disk fills up or has space again."""

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self._is_announced = False

    def follow_journal(self) -> bool:
        """Return whether `disk_full` has changed. If so, tell the other peers, and step down if it is set."""
        state = self._state
        is_full = state.journal.disk_full
        if is_full == self._is_announced:
            return False
        self._is_announced = is_full
        if is_full:
            logger.error(
                "the disk of the data directory is full: until there is space, %s keeps its proxies relaying, but "
                "reverts its faults, accepts no new ones, and does not vote",
                state.name,
            )
            state.library.step_down()
            state.leader = None
        else:
            logger.info("the disk has space again: %s takes part in its cluster", state.name)
        for peer in sorted(state.connected):
            self._announce_to(peer)
        state.owner.on_status_change()
        return True

    def on_connected(self, peer: str) -> None:
        """Tell a newly connected peer if this peer's disk is full."""
        if self._is_announced:
            self._announce_to(peer)

    def _announce_to(self, peer: str) -> None:
        self._state.network.send(peer, {"type": "disk_status", "full": self._is_announced})
