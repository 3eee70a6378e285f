"""How the log reaches the followers, and when an entry counts as committed."""

from __future__ import annotations

import bisect
from typing import Any, Final

from raftchaos.consensus.doubts import Doubts
from raftchaos.consensus.elections import Elections
from raftchaos.consensus.entries import LogEntry
from raftchaos.consensus.leadership import Leadership
from raftchaos.consensus.membership import Membership
from raftchaos.consensus.node import PeerNode
from raftchaos.consensus.seams import LEADER, NEVER, now
from raftchaos.consensus.snapshot_transfer import INSTALLED, SnapshotTransfer
from raftchaos.consensus.state import Progress, RaftState

Message = dict[str, Any]

PENDING: Final = 2 * 1024 * 1024  # bytes queued for one follower above which it only gets heartbeats
BATCH_ENTRIES: Final = 2_048
BATCH_BYTES: Final = 256 * 1024


class Replication:
    """The leader's side: it sends entries, reads the answers, and commits."""

    def __init__(
        self,
        state: RaftState,
        members: Membership,
        doubts: Doubts,
        elections: Elections,
        leadership: Leadership,
        snapshots: SnapshotTransfer,
    ) -> None:
        self._state, self._members, self._doubts = state, members, doubts
        self._elections, self._leadership, self._snapshots = elections, leadership, snapshots
        self._shared: tuple[tuple[int, ...], Message] | None = None
        """The append that was made last, and what it says."""

    def advance_commit(self) -> None:
        """Commit what a majority of the voters holds, if the last of it is of this term."""
        state = self._state
        if state.commit_index >= state.log.last_index:
            return
        voters = state.voters
        known = sorted((state.match_index.get(node, 0) for node in state.others), reverse=True)
        if state.is_voter:
            bisect.insort(known, state.log.stable, key=lambda index: -index)
        if not voters or len(known) < len(voters):
            return
        index = known[len(voters) // 2]
        if self._doubts.by_voter:
            match = [(node.name, state.match_index.get(node, 0)) for node in state.others]
            index = self._doubts.agreed(index, [*match, (state.me.name, state.log.stable if state.is_voter else 0)])
        if index > state.commit_index and state.log[index - state.log.first_index][2] == state.term:
            state.set_commit_index(index)
            self._leadership.forget_uncommitted(index)

    def send_appends(self) -> None:
        """Send each connected follower the entries that it lacks, or a heartbeat when one is due."""
        state = self._state
        at = now()
        beat = at >= state.beat_at
        if beat:
            state.beat_at = at + state.timings.append_period
        for node in self._members.receivers():
            if state.is_connected(node) and (beat or not self._has_everything(node)):
                self.send_to(node, at, beat)

    def _has_everything(self, node: PeerNode) -> bool:
        """This follower needs no message. Most ticks have nothing new for most followers."""
        state = self._state
        progress = state.progress.get(node)
        if progress is None or not progress.flow or progress.sent_round < state.round:
            return False
        return progress.sent_commit >= state.commit_index and state.next_index[node] > state.log.last_index

    def send_to(self, node: PeerNode, at: float, beat: bool) -> None:
        """Send one follower what it lacks, then a heartbeat if it has not got this round's number by that."""
        state = self._state
        progress = state.progress.setdefault(node, Progress())
        if state.next_index[node] <= state.log.first_index:
            self._snapshots.send_chunk(node, progress, at)
        else:
            self._stream(node, progress, at, beat)
        if beat or progress.sent_round < state.round:
            if progress.sent_round < state.round or at - progress.sent_at >= state.timings.append_period / 2:
                state.transport.send(node, {"type": "heartbeat", "term": state.term, "round": state.round})
            progress.sent_round = state.round

    def _stream(self, node: PeerNode, progress: Progress, at: float, beat: bool) -> None:
        state = self._state
        sent = False
        last = self._last_for(node)
        while state.is_connected(node):
            index = state.next_index[node]
            if not progress.flow and not beat and at - progress.sent_at < state.timings.append_period:
                return  # probing: one at a time
            upto = index - 1
            if index <= last and ((beat and not sent) or state.transport.pending(node) < PENDING):
                upto = last
            told = progress.sent_commit >= state.commit_index and progress.sent_round >= state.round
            if upto < index and (sent or (progress.flow and not beat and told)):
                return
            if upto < index and progress.flow and not beat and self._only_commit_is_new(progress):
                return
            state.counts["appends"] += 1
            message = self._append(index, upto)
            state.transport.send(node, message)
            sent, progress.sent_at = True, at
            progress.sent_round, progress.sent_commit = state.round, state.commit_index
            if not progress.flow:
                return
            state.next_index[node] = index + len(message["entries"])

    def _only_commit_is_new(self, progress: Progress) -> bool:
        """The follower learns it in the next turn of the loop: callers that are answered in this one may send more
        commands, and then one message carries both.
        """
        state = self._state
        if progress.sent_round < state.round or progress.commit_due == state.commit_index:
            return False
        progress.commit_due = state.commit_index
        state.owner.wake()
        return True

    def _last_for(self, node: PeerNode) -> int:
        """The last entry that this follower may be sent now."""
        return self._state.commit_index if self._members.is_spread_to(node) else self._state.log.last_index

    def _append(self, index: int, last: int) -> Message:
        """The entries from `index` to `last`, or as many as one message takes. Followers that lack the same entries get
        the same object, which the transport encodes once.
        """
        state = self._state
        says = (state.term, state.commit_index, state.round, index, last)
        if self._shared is None or self._shared[0] != says:
            log = state.log
            message = {
                "type": "append",
                "term": state.term,
                "commit": state.commit_index,
                "prev": index - 1,
                "prev_term": log[index - 1 - log.first_index][2],
                "entries": self._batch(index, last),
                "round": state.round,
            }
            self._shared = (says, message)
        return self._shared[1]

    def _batch(self, index: int, last: int) -> list[LogEntry]:
        state = self._state
        start = index - state.log.first_index
        entries: list[LogEntry] = state.log[start : min(start + BATCH_ENTRIES, last + 1 - state.log.first_index)]
        size = 0
        for count, entry in enumerate(entries):
            size += len(entry[0])
            if size >= BATCH_BYTES:
                return entries[: count + 1]
        return entries

    def on_append_reply(self, node: PeerNode, m: Message, at: float) -> None:
        """A follower says up to where it agrees, or where to try next."""
        state = self._state
        progress = self._answered(node, m, at)
        if progress is None:
            return
        match = state.match_index[node]
        observes = self._members.is_spread_to(node)
        if m["success"]:
            match = state.match_index[node] = max(match, m["next"] - 1)
            found = not progress.flow
            if found:
                progress.flow, progress.key = True, None
                state.next_index[node] = match + 1
            else:
                state.next_index[node] = max(state.next_index[node], match + 1)
            if state.next_index[node] <= self._last_for(node) and (found or not observes):
                self.send_to(node, at, False)
        elif m["prev"] > match and progress.key is None and (progress.flow or m["prev"] == state.next_index[node] - 1):
            self._walk_back(node, progress, m, at)
        if not observes:  # nothing waits for an observer
            state.owner.wake()

    def _walk_back(self, node: PeerNode, progress: Progress, m: Message, at: float) -> None:
        """Skip a whole term at once: entry by entry, a long tail would never catch up."""
        state = self._state
        state.counts["rejects"] += 1
        progress.flow = False
        hint = m["next"]
        if m["conflict"]:
            first = state.log.first_index
            end = first + bisect.bisect_right(state.log.entries, m["conflict"], key=lambda entry: entry[2])
            hint = max(hint, min(end, m["prev"]))
        wanted = min(hint, m["prev"], state.log.last_index + 1)
        state.next_index[node] = max(state.match_index[node] + 1, wanted)
        self.send_to(node, at, True)

    def _answered(self, node: PeerNode, m: Message, at: float) -> Progress | None:
        """The follower's progress, or None if the answer is not of the leader's own term: then it means nothing."""
        state = self._state
        if m["term"] > state.term:
            self._elections.step_down(m["term"], at)
            return None
        if state.role != LEADER or m["term"] != state.term or node not in state.match_index:
            return None
        self._doubts.note_doubt(node, m)
        state.answered_at[node] = at
        progress: Progress = state.progress.setdefault(node, Progress())
        progress.round = max(progress.round, m["round"])
        return progress

    def on_heartbeat_reply(self, node: PeerNode, m: Message, at: float) -> None:
        """A follower is alive, and follows."""
        if self._answered(node, m, at) is not None and not self._members.is_spread_to(node):
            self._state.owner.wake()

    def on_chunk_reply(self, node: PeerNode, m: Message, at: float) -> None:
        """The follower wants the chunk at an offset, or has it all."""
        state = self._state
        progress = self._answered(node, m, at)
        if progress is None or progress.key is None or m["key"] != progress.key:
            return
        if m["want"] == INSTALLED:
            progress.key = None
            state.match_index[node] = max(state.match_index[node], m["key"][0])
            state.next_index[node] = max(state.next_index[node], m["key"][0] + 1)
        else:
            progress.offset = m["want"]
        progress.sent_at = NEVER
        self.send_to(node, at, True)
        state.owner.wake()
