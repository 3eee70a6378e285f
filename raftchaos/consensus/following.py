"""How a follower or an observer takes the leader's log."""

from __future__ import annotations

import bisect
from typing import Any

from raftchaos.consensus.doubts import Doubts
from raftchaos.consensus.elections import Elections
from raftchaos.consensus.entries import LogEntry
from raftchaos.consensus.membership import Contradiction, Membership
from raftchaos.consensus.node import PeerNode
from raftchaos.consensus.promises import Promises
from raftchaos.consensus.snapshot_transfer import SnapshotTransfer
from raftchaos.consensus.state import RaftState

Message = dict[str, Any]


class Following:
    """The follower's side of replication."""

    def __init__(
        self,
        state: RaftState,
        members: Membership,
        doubts: Doubts,
        elections: Elections,
        promises: Promises,
        snapshots: SnapshotTransfer,
    ) -> None:
        self._state, self._members, self._doubts = state, members, doubts
        self._elections, self._promises, self._snapshots = elections, promises, snapshots

    def on_heartbeat(self, node: PeerNode, m: Message, at: float) -> None:
        """The leader is there. It says nothing about the log, so it moves no index."""
        if self._elections.follow(node, m["term"], at):
            reply = {"type": "heartbeat_reply", "term": self._state.term, "round": m["round"]}
            self._state.transport.send(node, self._doubts.signed(reply))

    def on_append(self, node: PeerNode, m: Message, at: float) -> None:
        """Take the missing entries, and confirm exactly what this message verified."""
        state = self._state
        if not self._elections.follow(node, m["term"], at):
            return
        state.note_leader_commit(m["commit"])
        prev, entries, log = m["prev"], m["entries"], state.log
        reply = self._doubts.signed(
            {"type": "append_reply", "term": state.term, "round": m["round"], "prev": prev, "conflict": 0}
        )
        first, last = log.first_index, log.last_index
        if prev > last:
            state.transport.send(node, {**reply, "success": False, "next": last + 1})
            return
        if prev < first:  # what the snapshot holds is committed, so it matches
            entries = [entry for entry in entries if entry[1] > first]
        elif log[prev - first][2] != m["prev_term"]:
            self._reject(node, reply, log[prev - first][2])
            return
        match = max(first, prev + len(m["entries"]))
        self._take(entries)
        reply.update(success=True, next=match + 1)
        if match > log.stable:
            self._promises.promise(match, node, reply)
        else:
            state.transport.send(node, reply)
        commit = min(m["commit"], match)  # nothing beyond `match` is known to agree
        if commit > state.commit_index:
            state.set_commit_index(commit)
            state.owner.wake()

    def on_chunk(self, node: PeerNode, m: Message, at: float) -> None:
        """The leader no longer has the entries that this peer lacks, and sends a snapshot."""
        if self._elections.follow(node, m["term"], at):
            reply = {"type": "chunk_reply", "term": self._state.term, "key": tuple(m["key"]), "round": m["round"]}
            self._snapshots.take_chunk(node, m, self._doubts.signed(reply), at)

    def _reject(self, node: PeerNode, reply: Message, term: int) -> None:
        state = self._state
        first = state.log.first_index
        start = first + bisect.bisect_left(state.log.entries, term, key=lambda entry: entry[2])
        start = max(start, state.commit_index + 1)  # committed entries match
        state.transport.send(node, {**reply, "success": False, "next": start, "conflict": term})

    def _take(self, entries: list[LogEntry]) -> None:
        """Skip entries that match; delete only from the first conflict on: matching entries may be acknowledged."""
        log = self._state.log
        for entry in entries:
            place = entry[1] - log.first_index
            if place < len(log):
                if log[place][2] == entry[2]:
                    continue
                self._truncate(entry[1])
            log.add(*entry)
            self._members.entry_added(entry)

    def _truncate(self, index: int) -> None:
        state = self._state
        if index <= state.commit_index:
            leader = state.leader.name if state.leader else "unknown"
            raise Contradiction(
                f"leader {leader} of term {state.term} replaces entry {index}, "
                f"but this peer knows that {state.commit_index} was committed",
                hint="most voters lost writes, by a power cut or older copies of their data, and continued without "
                "this peer: keep a copy of its data directory, remove the node, and let it join with an empty one",
            )
        state.counts["truncated"] += state.log.last_index + 1 - index
        state.log.deleteEntriesFrom(index - state.log.first_index)
        self._members.entries_truncated(index)
