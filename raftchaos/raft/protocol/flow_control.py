"""The leader's side of Raft replication: decides when the library PySyncObj sends to each follower.

On its own, the library sends every follower the whole rest of the log with each heartbeat, including entries that are
still in flight. This module limits the unacknowledged bytes for each follower (the window), as etcd's `Progress` and
`Inflights` do.

*Prompt* followers, such as voters, get each entry at once. *Paced* followers are the observers (non-voting members).
Commits do not depend on observers, so all observers share a fixed budget of messages per second. When there are many
writes, each message to an observer carries more entries. While there are none, an observer that has the whole log gets
heartbeats ever more rarely.

Connections do not lose messages, so such an observer needs heartbeats only as a fallback. A leader tells the observers
when it steps down, and a new leader contacts them at once.
"""

import math
from collections import deque
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from raftchaos.common.system.clock import Backoff
from raftchaos.raft.protocol import corrections
from raftchaos.raft.protocol.peer_tracker import PeerTracker
from raftchaos.raft.protocol.state import LONG_AGO, RaftState
from raftchaos.raft.pysyncobj_adapter import Message, now

MAX_OBSERVER_MESSAGE_RATE: Final = 2_000
"""The maximum number of messages per second from the leader to all observers. Each takes about 50 µs to send."""
WINDOW_BYTES: Final = 512 * 1024
"""A follower gets no more entries while this many bytes are unacknowledged."""
CONCURRENT_SNAPSHOTS: Final = 4
"""The maximum number of snapshots in flight at a time.

The library emits a whole snapshot at once, so this limit bounds the leader's memory when many observers lag.
"""
OBSERVER_HEARTBEAT_FACTOR: Final = 5
"""The shortest heartbeat interval for observers, as a multiple of the normal one. Observers never campaign."""
MAX_OBSERVER_HEARTBEAT_INTERVAL: Final = 30.0
"""The seconds between heartbeats to an observer once the log has not changed for a while."""
_TICK_INTERVAL_WITHOUT_FOLLOWERS: Final = 1.0
"""The seconds by which the heartbeat tick is postponed when there are no prompt followers."""
_ENTRY_OVERHEAD: Final = 16
"""The approximate size in bytes of an entry's index, term and framing.

It is added to each payload size, so that even empty entries count towards the window.
"""


class _InFlightMessage(NamedTuple):
    last_index: int
    size_bytes: int


@dataclass(slots=True)
class Progress:
    """The leader's knowledge of one follower."""

    attempt: int
    """The ID of the current attempt to replicate to this follower.

    A new attempt begins whenever the leader resets `sent_index`. Rejections from earlier attempts are ignored.
    """
    sent_index: int
    """The index of the last entry sent. The library's next index for this follower is always `sent_index + 1`."""
    match_index: int = 0
    """The highest index that the follower has acknowledged."""
    counted_index: int = 0
    """The highest acknowledged index that has been reported to the library, at most `match_index`."""
    sent_term: int = 0
    """The term of the entry at `sent_index`, while messages are in flight."""
    sent_commit_index: int = 0
    sent_at: float = LONG_AGO
    snapshot_index: int = 0
    """The index of the last entry in the snapshot that was sent in this attempt, or 0 if none was sent."""
    in_flight: deque[_InFlightMessage] = field(default_factory=deque)
    """The messages that the follower has not acknowledged yet, oldest first."""
    in_flight_bytes: int = 0


class FlowControl:
    """Tracks the followers while this peer leads."""

    def __init__(self, state: RaftState, peer_tracker: PeerTracker) -> None:
        self._state = state
        self._peer_tracker = peer_tracker
        self.progress: dict[str, Progress] = {}
        self.highest_acknowledged: dict[str, int] = {}
        """The highest index that each follower has acknowledged in this term. It survives reconnects."""
        self._attempts = 0
        self._urgent: set[str] = set()
        """Followers that get a message in the next tick, even if they are observers."""
        self._heartbeat_at = LONG_AGO
        self._deferred_commit_index = 0
        """The commit index that the previous tick saw, which may now be announced to the prompt followers."""
        self._prompt_followers: tuple[str, ...] = ()
        self._observer_heartbeat_at = LONG_AGO
        """The time of the next heartbeat to the observers that lack entries."""
        self._idle_heartbeat_at = LONG_AGO
        """The time of the next heartbeat to all observers."""
        self._idle_heartbeats = Backoff(
            OBSERVER_HEARTBEAT_FACTOR * state.timeouts.heartbeat, MAX_OBSERVER_HEARTBEAT_INTERVAL
        )
        self._observer_budget_at = LONG_AGO
        """The earliest time at which the message budget allows another round of messages to the observers."""
        self._observer_commit_index = 0
        """The commit index at the time of the last round of messages to the observers."""

    # The set of followers

    def begin_term(self) -> None:
        """Start tracking all followers. The first entry sent to each is the no-op entry that opens this term."""
        self.update_followers(next_index=self._state.no_op_index)

    def end_term(self) -> None:
        """Forget all followers."""
        for name in self.progress:
            self._state.library.remove_follower(name)
        self.progress.clear()
        self.highest_acknowledged.clear()
        self._urgent.clear()

    def update_followers(self, next_index: int) -> None:
        """Update the followers after a membership change. New followers are first sent the entry at `next_index`."""
        library = self._state.library
        followers = {*self._peer_tracker.prompt_followers, *self._peer_tracker.paced_followers}
        for name in self.progress.keys() - followers:
            del self.progress[name]
            self.highest_acknowledged.pop(name, None)
            self._urgent.discard(name)
            library.remove_follower(name)
        for name in sorted(followers - self.progress.keys()):
            self._restart(name, next_index, match_index=0)
        # An observer that is to be promoted must answer anew, because it may have died long after its last reply.
        for name in self._peer_tracker.prompt_followers:
            if name not in self._prompt_followers and self.progress[name].match_index:
                self._restart(name, self.progress[name].match_index + 1, match_index=0)
        self._prompt_followers = self._peer_tracker.prompt_followers

    def restore_library_progress(self) -> None:
        """Restore the next index of each follower that became or ceased to be a voter. The library has reset it."""
        library = self._state.library
        for name in library.take_reset_followers():
            if name in self.progress:
                library.add_follower(name, self.progress[name].sent_index + 1)
                self.progress[name].counted_index = 0

    def on_connected(self, name: str) -> None:
        """Reset a follower's progress: the messages in flight are lost, and the follower may have lost data."""
        if name in self.progress:
            self._restart(name, self._state.journal.last_index + 1, match_index=0)

    def announce_pace(self) -> None:
        """Send all prompt followers a heartbeat in the current tick, and count the next interval from it."""
        self._heartbeat_at = LONG_AGO
        self._urgent.update(self._peer_tracker.prompt_followers)

    def match_index(self, name: str) -> int:
        """Return the highest index that a follower has acknowledged in this term, or 0."""
        progress = self.progress.get(name)
        return 0 if progress is None else progress.match_index

    def _restart(self, name: str, next_index: int, match_index: int) -> None:
        self._attempts += 1
        self.progress[name] = Progress(self._attempts, next_index - 1, match_index)
        self._state.library.add_follower(name, next_index)
        self._send_soon(name)

    def _send_soon(self, name: str) -> None:
        self._urgent.add(name)
        self._state.owner.wake()

    # Replies

    def on_reply(self, name: str, reply: Message) -> None:
        """Handle a follower's `next_node_idx` message of the current term."""
        progress = self.progress.get(name)
        if progress is None:
            return
        next_index = min(reply["next_node_idx"], self._state.journal.last_index + 1)
        if reply["success"]:
            self._on_acknowledgment(name, progress, reply, next_index - 1)
        elif reply["attempt"] == progress.attempt:
            self._restart(name, next_index, progress.match_index)

    def _on_acknowledgment(self, name: str, progress: Progress, reply: Message, index: int) -> None:
        state = self._state
        window_was_full = progress.in_flight_bytes >= WINDOW_BYTES
        while progress.in_flight and progress.in_flight[0].last_index <= index:
            progress.in_flight_bytes -= progress.in_flight.popleft().size_bytes
        if window_was_full and progress.in_flight_bytes < WINDOW_BYTES:
            self._send_soon(name)
        if reply["recovering"]:
            return  # A follower that has lost data may have forgotten a later term, so its reply must not count.
        progress.match_index = max(progress.match_index, index)
        self.highest_acknowledged[name] = max(self.highest_acknowledged.get(name, 0), index)
        if name in self._peer_tracker.prompt_followers:
            # Even a repeated acknowledgment tells the library that the follower is alive.
            self._count(name, progress)
            state.owner.wake()

    def count_acknowledgments(self) -> None:
        """Report to the library the acknowledgments that were held back until this leader had synced its own log."""
        for name in self._peer_tracker.prompt_followers:
            progress = self.progress[name]
            if corrections.countable_index(self._state.journal, progress.match_index) > progress.counted_index:
                self._count(name, progress)

    def _count(self, name: str, progress: Progress) -> None:
        """Report a follower's acknowledgment to the library, up to the index that this leader has synced."""
        library = self._state.library
        index = corrections.countable_index(self._state.journal, progress.match_index)
        library.deliver(name, {"type": "next_node_idx", "next_node_idx": index + 1, "reset": False, "success": True})
        if index > progress.counted_index and index != progress.sent_index:
            # The acknowledgment made the library reset its next index to `index + 1`. Undo that, or the library would
            # resend the entries in flight.
            library.set_next_index(name, progress.sent_index + 1)
        progress.counted_index = index

    # Sending

    def next_send_at(self) -> float:
        """Return the time at which `replicate` must next be called, unless an event requires it sooner."""
        heartbeat_at = self._heartbeat_at
        if not self._peer_tracker.prompt_followers:
            heartbeat_at += _TICK_INTERVAL_WITHOUT_FOLLOWERS
        if self._state.is_resting:  # No entry is new, so the observers can wait for the tick of the voters.
            return heartbeat_at
        return min(heartbeat_at, self._observers_due_at())

    def replicate(self) -> None:
        """Send the entries, commit indexes and heartbeats that are due."""
        state = self._state
        current_time = now()
        due_followers = self._urgent
        self._urgent = set()
        due_followers.update(self._due_prompt_followers(current_time))
        if current_time >= self._observers_due_at():
            due_followers.update(self._start_observer_round(current_time))
        if not due_followers:
            return
        recipients = self._admit(sorted(due_followers & state.connected - state.full_disk_peers), current_time)
        chunk_number = 0
        for name, message in state.library.append_entries(recipients):
            progress = self.progress[name]
            if "serialized" in message:
                _, is_first, _ = message["serialized"]
                chunk_number = 0 if is_first else chunk_number + 1
                self._label_chunk(name, progress, message, chunk_number)
            elif message["entries"]:
                _, last_index, last_term = message["entries"][-1]
                size_bytes = sum(len(payload) + _ENTRY_OVERHEAD for payload, _, _ in message["entries"])
                _record_in_flight(progress, last_index, last_term, size_bytes)
            self._send(name, progress, message, current_time)
            if progress.sent_index < state.journal.last_index and progress.in_flight_bytes < WINDOW_BYTES:
                self._send_soon(name)

    def _due_prompt_followers(self, current_time: float) -> list[str]:
        state = self._state
        # A follower needs a heartbeat if nothing was sent to it after this time.
        heartbeat_cutoff = LONG_AGO
        if current_time >= self._heartbeat_at:
            self._heartbeat_at = current_time + state.heartbeat_interval
            heartbeat_cutoff = current_time - state.timeouts.heartbeat / 2
        last_index = state.journal.last_index
        commit_index = state.library.commit_index
        # A new commit index is announced one iteration of the event loop later. A client whose command was just
        # committed often submits its next command in that iteration. One message then carries both the new command and
        # the commit index.
        should_announce_commit = commit_index == self._deferred_commit_index
        if not should_announce_commit and self._peer_tracker.prompt_followers:
            self._deferred_commit_index = commit_index
            state.owner.wake()
        due_followers = []
        for name in self._peer_tracker.prompt_followers:
            progress = self.progress[name]
            lacks_commit = should_announce_commit and progress.sent_commit_index < commit_index
            lacks_entries = progress.sent_index < last_index and not self._must_wait(progress)
            if lacks_entries or lacks_commit or progress.sent_at <= heartbeat_cutoff:
                due_followers.append(name)
        return due_followers

    def _observers_due_at(self) -> float:
        if not self._peer_tracker.paced_followers:
            return math.inf
        if self._state.library.commit_index > self._observer_commit_index:
            return self._observer_budget_at
        return self._observer_heartbeat_at

    def _start_observer_round(self, current_time: float) -> tuple[str, ...]:
        state = self._state
        observers = self._peer_tracker.paced_followers
        has_new_commit = state.library.commit_index > self._observer_commit_index
        if has_new_commit:
            self._idle_heartbeats.reset()
        if has_new_commit or current_time >= self._idle_heartbeat_at:
            self._idle_heartbeat_at = current_time + self._idle_heartbeats.next()
        else:
            last_index = state.journal.last_index
            observers = tuple(name for name in observers if self.progress[name].match_index < last_index)
        self._observer_budget_at = current_time + len(observers) / MAX_OBSERVER_MESSAGE_RATE
        self._observer_heartbeat_at = current_time + OBSERVER_HEARTBEAT_FACTOR * state.timeouts.heartbeat
        self._observer_commit_index = state.library.commit_index
        return observers

    def _needs_snapshot(self, progress: Progress) -> bool:
        return progress.sent_index < self._state.journal.first_index

    def _must_wait(self, progress: Progress, new_snapshot_count: int = 0) -> bool:
        if progress.in_flight_bytes >= WINDOW_BYTES or not corrections.may_send_entries(self._state):
            return True
        return (
            self._needs_snapshot(progress) and self._snapshots_in_flight() + new_snapshot_count >= CONCURRENT_SNAPSHOTS
        )

    def _snapshots_in_flight(self) -> int:
        return sum(
            1
            for name, progress in self.progress.items()
            if name in self._state.connected
            and progress.in_flight
            and progress.in_flight[0].last_index <= progress.snapshot_index
        )

    def _admit(self, followers: list[str], current_time: float) -> list[str]:
        """Return the followers that may get more of the log, and send the others a heartbeat without entries."""
        admitted_followers = []
        new_snapshot_count = 0
        for name in followers:
            progress = self.progress[name]
            if self._must_wait(progress, new_snapshot_count):
                self._send(name, progress, self._bare_heartbeat(progress), current_time)
                continue
            admitted_followers.append(name)
            if self._needs_snapshot(progress):
                new_snapshot_count += 1
        return admitted_followers

    def _bare_heartbeat(self, progress: Progress) -> Message:
        """Return a heartbeat without entries.

        `prevLogIdx` is the last entry in flight, so a follower that missed that entry rejects the heartbeat.
        """
        return {
            "type": "append_entries",
            "commit_index": self._state.library.commit_index,
            "prevLogIdx": progress.sent_index if progress.in_flight else 0,
            "prevLogTerm": progress.sent_term,
            "entries": (),
        }

    def _label_chunk(self, name: str, progress: Progress, message: Message, chunk_number: int) -> None:
        """Add the snapshot's index and term and the chunk number, which the follower needs to validate the chunk."""
        snapshot = self._state.journal.snapshot
        assert snapshot is not None
        message.update(prevLogIdx=snapshot.index, prevLogTerm=snapshot.term, entries=(), chunk_number=chunk_number)
        data, _, is_last = message["serialized"]
        _record_in_flight(progress, snapshot.index, snapshot.term, len(data))
        progress.snapshot_index = snapshot.index
        if is_last:
            # Continue after the snapshot. The library would continue at the start of the leader's log, which still
            # holds some entries that the snapshot includes.
            self._state.library.set_next_index(name, snapshot.index + 1)

    def _send(self, name: str, progress: Progress, message: Message, current_time: float) -> None:
        progress.sent_at = current_time
        progress.sent_commit_index = message["commit_index"]
        message["attempt"] = progress.attempt
        message["resting"] = self._state.is_resting
        self._state.send(name, message)


def _record_in_flight(progress: Progress, last_index: int, last_term: int, size_bytes: int) -> None:
    progress.sent_index = last_index
    progress.sent_term = last_term
    progress.in_flight.append(_InFlightMessage(last_index, size_bytes))
    progress.in_flight_bytes += size_bytes
