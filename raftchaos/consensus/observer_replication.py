"""How the log reaches observers: only committed entries, many at once, few heartbeats.

Nothing waits for an observer, and there may be many of them. Voters get an entry when it is appended, learn when it is
committed, and confirm every round. If observers were treated the same, each write would cost the leader two messages
and two answers for each of them, and each ping of each of them a message to all the others. So an observer gets only
committed entries, in one message, and the number of messages a second to all of them together is limited.
"""

from __future__ import annotations

from typing import Final

from raftchaos import limits
from raftchaos.consensus.membership import Membership
from raftchaos.consensus.replication import Replication
from raftchaos.consensus.seams import NEVER, now
from raftchaos.consensus.state import RaftState

SPREAD_BEAT: Final = 5
"""Periods of the leader's messages between two heartbeats to an observer, which needs few: it never stands for
election."""


class ObserverReplication:
    """The leader's side; an observer answers as any follower does."""

    def __init__(self, state: RaftState, members: Membership, replication: Replication) -> None:
        self._state, self._members, self._replication = state, members, replication
        self._spread_at = self._spread_beat_at = NEVER
        self._spread_commit = 0

    def begin_to_spread(self) -> None:
        """This peer leads from now on: let every observer know at once."""
        self._spread_at = self._spread_beat_at = now()
        for node in self._state.observers:
            self._state.start_sending(node, self._state.commit_index + 1)

    def spread(self) -> None:
        """Send every observer what was committed since the last time, if that is due."""
        state = self._state
        at = now()
        if not state.observers or at < self.spread_at():
            return
        beat = at >= self._spread_beat_at
        if beat:
            self._spread_beat_at = at + SPREAD_BEAT * state.timings.append_period
        self._spread_at = at + len(state.observers) / limits.OBSERVER_MESSAGES
        self._spread_commit = state.commit_index
        for node in state.observers:
            if state.is_connected(node) and self._members.is_spread_to(node):
                self._replication.send_to(node, at, beat)

    def spread_at(self) -> float:
        """When the next message to observers is due."""
        if not self._state.observers:
            return float("inf")
        return self._spread_at if self._state.commit_index > self._spread_commit else self._spread_beat_at
