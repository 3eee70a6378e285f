"""Snapshots: taking one, sending it to a follower that lags too far, and taking one in."""

from __future__ import annotations

from typing import Any, Final

from raftchaos import limits
from raftchaos.consensus.membership import Contradiction, Membership
from raftchaos.consensus.node import PeerNode
from raftchaos.consensus.promises import Promises
from raftchaos.consensus.seams import NEVER, now
from raftchaos.consensus.snapshot import Key, Snapshot, SnapshotStore
from raftchaos.consensus.state import Progress, RaftState
from raftchaos.errors import DataCorrupt

Message = dict[str, Any]

TRAIL_ENTRIES: Final = 1_000  # kept behind a snapshot, so that a follower a little behind needs no snapshot
TRAIL_BYTES: Final = limits.LOG_BYTES_BEFORE_SNAPSHOT // 4
INSTALLED: Final = -1
NO_ROOM_PAUSE: Final = 10.0  # seconds until a disk without room for a snapshot is tried again


class SnapshotTransfer:
    """Keeps the log short. A snapshot is due after `entries` entries, or when the log has `size` bytes."""

    def __init__(
        self, state: RaftState, members: Membership, promises: Promises, store: SnapshotStore, entries: int, size: int
    ) -> None:
        self._state, self._members, self._promises = state, members, promises
        self.store, self._entries, self._size = store, entries, size
        self._no_room_until = NEVER

    def _no_room(self) -> None:
        self._no_room_until = now() + NO_ROOM_PAUSE

    # ---- taking one

    def compact_if_due(self) -> None:
        """When the log has grown enough, write the state aside and then forget the entries that it contains."""
        log, applied = self._state.log, self._state.applied_index
        if self.store.busy or now() < self._no_room_until:
            return
        kept = applied - log.first_index
        if kept < self._entries and (log.bytes < self._size or kept < 2):
            if log.wasteful:
                log.compact(log.first_index)
            return
        if self.store.key is not None and applied <= self.store.key.last:
            return
        self.take_snapshot()

    def take_snapshot(self) -> None:
        """Write the state after the entry applied last."""
        state = self._state
        began = now()
        at, configuration = self._members.configuration_at(state.applied_index)
        key = Key(state.applied_index, state.log[state.applied_index - state.log.first_index][2])
        data = Snapshot(key, configuration, at, state.owner.snapshot()).encode()
        state.counts["snapshots"] += 1

        def done() -> None:
            self._forget_before(key.last)
            state.owner.snapshot_made(now() - began)

        self.store.save(key, data, lambda: self._is_newer(key), done, self._no_room)

    def _is_newer(self, key: Key) -> bool:
        return self.store.key is None or key.last > self.store.key.last

    def _forget_before(self, index: int) -> None:
        """Keep a short trail behind the snapshot."""
        log = self._state.log
        first = max(log.first_index, index - min(TRAIL_ENTRIES, self._entries // 2))
        size = sum(len(entry[0]) for entry in log[first - log.first_index : index - log.first_index])
        while first < index and size > min(TRAIL_BYTES, self._size // 4):
            size -= len(log[first - log.first_index][0])
            first += 1
        log.compact(first)
        self._members.configurations_forgotten(index)

    # ---- sending one

    def send_chunk(self, node: PeerNode, progress: Progress, at: float) -> None:
        """Send the next chunk, or the last one again if it was not acknowledged for an election timeout."""
        state = self._state
        key = self.store.key
        if key is None:
            raise Contradiction(f"the log begins with entry {state.log.first_index} and there is no snapshot before it")
        if progress.key != key:
            progress.key, progress.offset, progress.flow, progress.sent_at = key, 0, False, NEVER
        elif at - progress.sent_at < state.timings.election_min:
            return
        data, last = self.store.chunk(progress.offset)
        state.counts["chunks"] += 1
        progress.sent_at, progress.sent_round = at, state.round
        state.transport.send(
            node,
            {
                "type": "chunk",
                "term": state.term,
                "key": tuple(key),
                "offset": progress.offset,
                "data": data,
                "last": last,
                "round": state.round,
            },
        )

    # ---- taking one in

    def take_chunk(self, node: PeerNode, m: Message, reply: Message, at: float) -> None:
        """Collect a chunk from the leader. Only the whole, checked and stored snapshot moves the commit index."""
        state = self._state
        key = Key(*m["key"])
        if key.last <= state.commit_index:
            self._promises.promise(key.last, node, {**reply, "want": INSTALLED})
            return
        if self.store.busy or at < self._no_room_until:
            return  # it is being written, or cannot be; the leader sends this chunk again
        taken = self.store.receive(key, m["offset"], m["data"], m["last"])
        if isinstance(taken, int):
            state.transport.send(node, {**reply, "want": taken})
            return
        snapshot, data = taken

        def done() -> None:
            self._installed(snapshot)
            if state.term == reply["term"]:
                self._promises.promise(key.last, node, {**reply, "want": INSTALLED})

        wanted = lambda: key.last > state.commit_index and self._restore(snapshot)  # noqa: E731
        self.store.save(key, data, wanted, done, self._no_room)

    def _restore(self, snapshot: Snapshot) -> bool:
        """The state machine judges the state before the stored snapshot is replaced."""
        try:
            self._state.owner.restore(snapshot.state)
        except ValueError as error:
            raise DataCorrupt(
                f"the snapshot from leader {self._state.leader} is invalid: {error}",
                hint="the peers may run different versions of raftchaos: install the same version on all of them",
            ) from error
        return True

    def _installed(self, snapshot: Snapshot) -> None:
        last, term = snapshot.key
        log = self._state.log
        place = last - log.first_index
        if 0 <= place < len(log) and log[place][2] == term:
            log.flush()  # the log continues beyond the snapshot: keep that part
        else:
            log.reset(last, term)
        self._members.continue_from(snapshot)
        self._state.counts["installed"] += 1
        self._state.owner.wake()
