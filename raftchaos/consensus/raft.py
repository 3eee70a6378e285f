"""One peer's part of Raft: its parts put together, the tick, and which part handles which message."""

from __future__ import annotations

import random
import time
from collections.abc import Callable
from typing import Any, Final

from raftchaos import limits
from raftchaos.consensus.doubts import Doubts
from raftchaos.consensus.elections import Elections
from raftchaos.consensus.following import Following
from raftchaos.consensus.leadership import Leadership
from raftchaos.consensus.membership import Membership
from raftchaos.consensus.node import PeerNode
from raftchaos.consensus.observer_replication import ObserverReplication
from raftchaos.consensus.promises import Promises
from raftchaos.consensus.reads import Reads
from raftchaos.consensus.replication import Replication
from raftchaos.consensus.seams import LEADER, PeerTransport, RaftOwner, now
from raftchaos.consensus.snapshot import Snapshot, SnapshotStore
from raftchaos.consensus.snapshot_transfer import SnapshotTransfer
from raftchaos.consensus.state import Progress, RaftState
from raftchaos.consensus.storage import MemoryLog
from raftchaos.consensus.timings import Timings

_ALONE: Final = 1.0  # seconds between the ticks of a leader whose heartbeats nobody waits for


class Raft:
    """Objects over one `RaftState`; each knows only those that were made before it. Not thread-safe.

    The log and the snapshot were checked, and the state machine restored from `snapshot`, before this is made.
    """

    def __init__(
        self,
        me: PeerNode,
        *,
        owner: RaftOwner,
        transport: PeerTransport,
        log: MemoryLog,
        snapshots: SnapshotStore,
        snapshot: Snapshot | None,
        timings: Timings,
        rng: random.Random,
        wall: Callable[[], float] = time.time,
        entries_before_snapshot: int = limits.LOG_ENTRIES_BEFORE_SNAPSHOT,
        bytes_before_snapshot: int = limits.LOG_BYTES_BEFORE_SNAPSHOT,
    ) -> None:
        state = RaftState(me, events=self, owner=owner, transport=transport, log=log, timings=timings, rng=rng)
        self.state = state
        self.members = Membership(state)
        self.leadership = Leadership(state)
        self.doubts = Doubts(state, self.leadership, wall)
        self.reads = Reads(state, self.doubts)
        self.promises = Promises(state, self.doubts)
        self.elections = Elections(state, self.doubts, elected=self._elected, deposed=self._deposed)
        self.snapshots = SnapshotTransfer(
            state, self.members, self.promises, snapshots, entries_before_snapshot, bytes_before_snapshot
        )
        following = Following(state, self.members, self.doubts, self.elections, self.promises, self.snapshots)
        self.replication = Replication(
            state, self.members, self.doubts, self.elections, self.leadership, self.snapshots
        )
        self.observers = ObserverReplication(state, self.members, self.replication)
        self._handlers: dict[str, Callable[[PeerNode, dict[str, Any], float], None]] = {
            "pre_vote": self.elections.on_pre_vote,
            "pre_vote_reply": self.elections.on_pre_vote_reply,
            "vote": self.elections.on_vote,
            "vote_reply": self.elections.on_vote_reply,
            "timeout_now": self.elections.on_timeout_now,
            "append": following.on_append,
            "append_reply": self.replication.on_append_reply,
            "heartbeat": following.on_heartbeat,
            "heartbeat_reply": self.replication.on_heartbeat_reply,
            "chunk": following.on_chunk,
            "chunk_reply": self.replication.on_chunk_reply,
            "confirmed": self.doubts.on_confirmed,
            "level": self.doubts.on_level,
            "level_reply": self.doubts.on_level_reply,
        }
        self.members.continue_from(snapshot)
        if state.voters == {me.name}:
            state.election_at = now()  # nobody else to wait for

    # ---- the tick

    def tick(self) -> None:
        """Do everything that is due. Called after each batch of messages and proposals, and by the timer."""
        state, at = self.state, now()
        if state.second_passed(at):
            state.log.onOneSecondTimer()
        if state.role != LEADER and at >= state.election_at:
            self.elections.election_due(at)
        if state.role == LEADER:
            self._tick_as_leader(at)
        else:
            state.apply_committed()
        self.promises.keep_promises()
        if state.log.doubt:
            self.doubts.settle_doubt(at)
        if state.role == LEADER and state.log.stable > state.commit_index and len(state.voters) == 1:
            state.owner.wake()
        self.reads.finish_rounds()
        state.note_ready()
        self.snapshots.compact_if_due()
        state.owner.ticked()

    def _tick_as_leader(self, at: float) -> None:
        self.replication.advance_commit()
        self.elections.check_quorum(at)
        self.members.dismiss_extras(at)
        self.state.apply_committed()
        if self.state.role != LEADER:
            return
        self.reads.begin_round()
        self.send_appends()
        self.leadership.hand_over_if_due()

    def send_appends(self) -> None:
        """Send followers and observers what is due."""
        self.replication.send_appends()
        self.observers.spread()

    def next_tick_at(self) -> float:
        """When the timer must tick next if nothing else happens."""
        state = self.state
        if state.role != LEADER:
            return state.election_at
        alone = not (self.members.receivers() or state.log.doubt)
        return min(state.beat_at + (_ALONE if alone else 0.0), self.observers.spread_at())

    # ---- the network

    def receive(self, node: PeerNode, message: dict[str, Any]) -> None:
        """A checked message: Raft's own are handled here, all others by the owner."""
        handler = self._handlers.get(message["type"])
        if handler is None:
            self.state.owner.received(node.name, message)
        else:
            handler(node, message, now())

    def connected(self, node: PeerNode) -> None:
        """Begin to probe. Messages on the last connection are lost, and with durability *process* a peer whose machine
        lost power has forgotten entries that it had confirmed, so it must confirm them again.
        """
        state = self.state
        state.owner.connected(node.name)
        if state.role == LEADER and node in state.next_index:
            self.doubts.tell_confirmed(node)
            state.progress[node], state.match_index[node] = Progress(), 0
            self.replication.send_to(node, now(), True)
        state.owner.changed()
        state.owner.wake()

    def disconnected(self, node: PeerNode) -> None:
        """Replace a leader that is gone at once."""
        self.state.progress.pop(node, None)
        self.doubts.by_voter.pop(node.name, None)
        if node == self.state.leader:
            self.elections.leader_lost(node)
        self.state.owner.changed()

    # ---- a term as the leader

    def _elected(self) -> None:
        self.leadership.begin_term()
        self.observers.begin_to_spread()

    def _deposed(self) -> None:
        """End every wait, and leave peers that are not members to the next leader."""
        self.reads.fail_rounds()
        self.leadership.end_hand_over()
        for name in list(self.members.extras):
            self.members.drop_extra(name)
