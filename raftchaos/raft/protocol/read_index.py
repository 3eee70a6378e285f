"""Linearizable reads without a write to the Raft log: the ReadIndex protocol (Ongaro's dissertation, 6.4).

A deposed leader may not know that it has been replaced. Before a leader answers a read, it therefore pings the voters,
and waits until a majority has answered in the leader's term. Concurrent reads share one *round* of pings.
"""

from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from raftchaos.raft.protocol.state import LONG_AGO, RaftState
from raftchaos.raft.pysyncobj_adapter import Message, now

ReadCallback = Callable[[int | None], None]
"""Receives the index that a read must wait for, or None if this peer does not lead."""


class _PendingRead(NamedTuple):
    round: int
    commit_index: int
    callback: ReadCallback


class ReadIndex:
    """Both sides of the protocol: the leader sends rounds of pings, and each voter answers with a pong."""

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self._pending: deque[_PendingRead] = deque()
        self._round = 0
        self._round_started_at = LONG_AGO
        # The latest round that each voter has answered.
        self._answered_round: dict[str, int] = {}

    def confirm(self, callback: ReadCallback) -> None:
        """Call `callback` once a new round of pings has confirmed that this peer leads, or once it stops leading."""
        state = self._state
        if not state.is_leader:
            callback(None)
            return
        # A new leader begins its term with an empty (no-op) entry. Until that entry is committed, the leader's commit
        # index may be lower than that of the previous leader.
        index = max(state.library.commit_index, state.no_op_index)
        self._pending.append(_PendingRead(self._round + 1, index, callback))
        state.owner.wake()

    def advance(self) -> None:
        """Start a new round if a pending read needs one, and call the callbacks of all confirmed reads."""
        state = self._state
        if not self._pending:
            return
        # While reads are pending, a new round also starts after each heartbeat interval, because a voter may have
        # missed the last one. That voter may have been disconnected, recovering from a loss of data, or not yet a
        # voter.
        if self._pending[-1].round > self._round or now() >= self._round_started_at + state.timeouts.heartbeat:
            self._round += 1
            self._round_started_at = now()
            state.send_to_voters({"type": "ping", "round": self._round})
        while self._pending and state.leader_ready and self._is_confirmed(self._pending[0].round):
            read = self._pending.popleft()
            read.callback(read.commit_index)

    def fail_all(self) -> None:
        """Fail all waiting reads, because this peer no longer leads."""
        self._answered_round.clear()
        while self._pending:
            self._pending.popleft().callback(None)

    def _is_confirmed(self, round_number: int) -> bool:
        answering_voters = {name for name, latest_round in self._answered_round.items() if latest_round >= round_number}
        return self._state.is_majority(answering_voters | {self._state.name})

    def on_ping(self, leader: str, message: Message) -> None:
        """Answer the leader's ping, which confirms that this peer knows of no later term.

        A peer that is recovering from a loss of data does not answer, because it may have forgotten a later term.
        """
        if not self._state.journal.recovering:
            self._state.send(leader, {"type": "pong", "round": message["round"]})

    def on_pong(self, sender: str, message: Message) -> None:
        """Record a voter's answer."""
        self._answered_round[sender] = max(self._answered_round.get(sender, 0), message["round"])
