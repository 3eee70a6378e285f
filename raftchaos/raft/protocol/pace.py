"""The pace of the heartbeats, which an idle cluster slows down.

The leader decides whether the voters *rest*, and says so in each heartbeat. A follower waits for the next heartbeat as
long as the latest one has announced. So a follower that misses a change of pace is only late to notice a lost leader,
and never early to replace a working one.

The voters rest only while all is well. A new entry, a lease, a late reply, the loss of a voter's connection and an
election each end the rest at once.

Failures are then handled at the full pace, by the usual rules. A voter that is no longer connected does not keep the
others awake.

The pace cannot be derived from the log, because a lease needs no entry. A change is therefore sent at once. A follower
that misses the beginning of a rest has lost its leader anyway. One that misses the end delays a failover by at most its
long timeout, which counts from before the lease began, and is shorter than a lease.
"""

import math
from typing import Final

from raftchaos.common import limits
from raftchaos.raft.protocol.peer_tracker import PeerTracker
from raftchaos.raft.protocol.state import LONG_AGO, REST_ALLOWANCE, RaftState
from raftchaos.raft.pysyncobj_adapter import now

QUIET_SECONDS: Final = limits.LEASE_SECONDS * limits.CLOCK_DRIFT_FACTOR
"""The time without activity after which the voters rest. It outlasts any lease that was asked for before it began."""


class Pace:
    """Sets `RaftState.is_resting` while this peer leads."""

    def __init__(self, state: RaftState, peer_tracker: PeerTracker) -> None:
        self._state = state
        self._peer_tracker = peer_tracker
        self.may_rest = False
        """Whether the node's owner has no work that needs a quick failover."""
        self._active_at = LONG_AGO
        self._rested_at = LONG_AGO
        """The latest time at which the voters are known to have rested."""
        self._last_index = 0
        self._reply_due_at: dict[str, float] = {}
        """When each voter's reply to the next heartbeat is expected."""

    def begin_term(self) -> None:
        """Expect a reply from every voter, and keep the full pace for the leases of the previous leader."""
        self._reply_due_at.clear()
        self.keep_up()

    def on_followers_change(self) -> None:
        """Forget the former voters, whose last reply would be long overdue if they were promoted again."""
        self._reply_due_at = self._voters_due_at()

    def keep_up(self) -> None:
        """Send heartbeats at the full pace from the next tick on, for at least `QUIET_SECONDS`."""
        self._active_at = now()
        if self._state.is_resting:
            self._state.owner.wake()

    def on_reply(self, follower: str) -> None:
        """Note that a follower has answered."""
        if follower in self._state.configuration.voters:
            self._reply_due_at[follower] = now() + self._state.heartbeat_interval

    def overdue_seconds(self) -> dict[str, float]:
        """Return for how long the reply of each other voter has been overdue, which is 0 for a punctual one."""
        current_time = now()
        return {name: max(0.0, current_time - due_at) for name, due_at in self._voters_due_at().items()}

    def next_check_at(self) -> float:
        """Return when a missing reply would end the rest."""
        return self._reply_deadline() if self._state.is_resting else math.inf

    def update(self) -> bool:
        """Begin or end a rest, and return whether the pace has changed. Call this before the library's tick."""
        state = self._state
        current_time = now()
        was_resting = state.is_resting
        if self._has_work() or current_time >= self._reply_deadline():
            self._active_at = current_time
        self._last_index = state.journal.last_index
        state.is_resting = self.may_rest and current_time >= self._active_at + QUIET_SECONDS
        if was_resting or state.is_resting:
            self._rested_at = current_time
        # When a rest ends, the latest replies are old. The followers need a moment to answer at the full pace.
        check_quorum = state.timeouts.check_quorum
        has_old_replies = current_time < self._rested_at + check_quorum
        state.library.set_check_quorum_timeout(check_quorum + REST_ALLOWANCE if has_old_replies else check_quorum)
        return state.is_resting != was_resting

    def _has_work(self) -> bool:
        state = self._state
        last_index = state.journal.last_index
        has_new_entries = last_index != self._last_index or state.library.commit_index < last_index
        return has_new_entries or bool(self._peer_tracker.learners or self._peer_tracker.removed_peers)

    def _reply_deadline(self) -> float:
        """Return when the first of the voters that should answer is too late."""
        state = self._state
        due_times = [
            due_at
            for name, due_at in self._voters_due_at().items()
            if name in state.connected and name not in state.full_disk_peers
        ]
        return min(due_times, default=math.inf) + state.timeouts.election_min

    def _voters_due_at(self) -> dict[str, float]:
        state = self._state
        other_voters = (name for name in state.configuration.voters if name != state.name)
        return {name: self._reply_due_at.setdefault(name, now()) for name in other_voters}
