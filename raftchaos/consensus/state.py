"""The state of one peer in Raft: what more than one part reads. It sends nothing and decides nothing."""

from __future__ import annotations

import random
from typing import Final

from raftchaos.consensus.node import PeerNode
from raftchaos.consensus.seams import LEADER, NEVER, PeerTransport, RaftEvents, RaftOwner, Seams, now
from raftchaos.consensus.storage import MemoryLog
from raftchaos.consensus.timings import Timings

COUNTS: Final = "elections prevotes stepdowns truncated rejects appends chunks snapshots installed".split()  # noqa: SIM905


class Progress:
    """What the leader knows of one follower: it is probed one message at a time, or sent a stream (`flow`), or a
    snapshot chunk by chunk (`key` is set).
    """

    __slots__ = ("commit_due", "flow", "key", "offset", "round", "sent_at", "sent_commit", "sent_round")

    def __init__(self) -> None:
        self.flow = False
        self.sent_at = NEVER
        self.offset = 0
        self.key: tuple[int, int] | None = None
        self.round = 0
        self.sent_round = 0
        self.sent_commit = 0
        self.commit_due = 0


class RaftState(Seams):
    """Term, vote, role, leader, log and indexes are PySyncObj's fields (`seams.py`); the others are here."""

    def __init__(
        self,
        me: PeerNode,
        *,
        events: RaftEvents,
        owner: RaftOwner,
        transport: PeerTransport,
        log: MemoryLog,
        timings: Timings,
        rng: random.Random,
    ) -> None:
        self.voters: frozenset[str] = frozenset()
        self.is_voter = False
        self.is_member = False
        """It votes or observes, as its newest configuration says."""
        self.observers: list[PeerNode] = []
        """The observers that this peer, as a voter, keeps a connection to, by name."""
        self.progress: dict[PeerNode, Progress] = {}
        self.round = 0
        """The leader's newest round of confirmation; see `reads.py`."""
        self.leader_commit = 0
        """The highest index that a leader has reported as committed."""
        self.counts = dict.fromkeys(COUNTS, 0)
        self._ready_at: int | None = None
        super().__init__(me, events=events, owner=owner, transport=transport, log=log, timings=timings, rng=rng)

    @property
    def majority(self) -> int:
        """The least number of voters that elects and commits."""
        return len(self.voters) // 2 + 1

    @property
    def leader_ready(self) -> bool:
        """Leads, and an entry of its own term is committed and applied."""
        return self.role == LEADER and self.applied_index >= self.noop_index

    def leads(self, term: int) -> bool:
        """Whether this peer still is the leader of that term."""
        return self.role == LEADER and self.term == term

    def start_sending(self, node: PeerNode, index: int) -> None:
        """Nothing is known of what this follower has; try with this entry first."""
        self.next_index[node] = index
        self.match_index[node] = 0
        self.answered_at[node] = now()
        self.progress.pop(node, None)

    def note_leader_commit(self, index: int) -> None:
        """The first commit index heard after the start is what this peer has to catch up with."""
        self.leader_commit = max(self.leader_commit, index)
        if self._ready_at is None:
            self._ready_at = index

    def note_ready(self) -> None:
        """A leader has nobody to catch up with."""
        if self._ready_at is None and self.leader_ready:
            self._ready_at = self.commit_index

    @property
    def caught_up(self) -> bool:
        """It has applied everything that was committed when it first heard of a leader after its start."""
        return self._ready_at is not None and self.applied_index >= self._ready_at
