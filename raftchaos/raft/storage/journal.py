"""A Raft peer's log, snapshot, term and vote in memory, behind the `Journal` interface of the library PySyncObj.

A log entry is the tuple (payload, index, term).
"""

from collections.abc import Sequence
from typing import Any

from raftchaos.raft.entries import MEMBER_CHANGES, NO_MEMBERS, Configuration, LogEntry, MemberChange
from raftchaos.raft.pysyncobj_import import Journal
from raftchaos.raft.storage.snapshot import Snapshot

TRAILING_ENTRIES = 1_000
"""The maximum number of entries that stay in memory although a snapshot covers them.

With these entries, a slightly lagging follower can catch up without being sent the snapshot.
"""
TRAILING_BYTES = 4 * 1024 * 1024
"""The maximum total size of the entries that stay in memory although a snapshot covers them."""


class MemoryJournal(Journal):
    """A journal that keeps everything in memory. The subclass `wal.DurableJournal` also stores it on disk.

    The docstrings that mention durability describe what that subclass guarantees. This class writes nothing to disk.

    The methods with camel-case names are those that PySyncObj calls. They identify entries by *position*, which is an
    offset into the in-memory list `entries`. An *index*, in contrast, is the Raft log index, which is the same on every
    peer.
    """

    def __init__(self, entries: Sequence[LogEntry], snapshot: Snapshot | None = None) -> None:
        """Begin with the given entries, which follow the snapshot if there is one."""
        self.entries: list[LogEntry] = []
        """The log entries in memory, without gaps. The list is empty only while PySyncObj is installing a snapshot."""
        self.snapshot = snapshot
        self.term = 0
        self.voted_for: str | None = None
        self.commit_index = 1
        """The highest index known to be committed. After a restart it may be lower than it was."""
        self.recovering = False
        """Whether this peer may have lost votes it cast or entries it acknowledged; see `raft.data_loss_recovery`."""
        self.disk_full = False
        """Whether the disk has run out of space, so that anything in memory may be unstored; see `raft.full_disk`.

        While this is set, `flush` and `sync` store nothing. Only `rewrite` clears it.
        """
        self.initial_peers: dict[str, str] = {}
        """The names and addresses of the peers to contact when joining, until the log lists the members."""
        self.trailing_entries = TRAILING_ENTRIES
        self.bytes_since_snapshot = 0
        self.configurations = [NO_MEMBERS]
        """The configuration as of the snapshot, followed by the configuration after each later membership change."""
        if snapshot is not None:
            self.entries = [snapshot.previous_entry, snapshot.last_entry]
            self.configurations = [snapshot.configuration]
            self.commit_index = snapshot.index
        for entry in entries:
            self._append(entry)
        self.stable_index = self.last_index
        """The highest index that is safely on disk. This peer must not acknowledge later entries to the leader."""

    @property
    def first_index(self) -> int:
        """The index of the oldest entry in memory."""
        _, index, _ = self.entries[0]
        return index

    @property
    def last_index(self) -> int:
        """The index of the newest entry."""
        _, index, _ = self.entries[-1]
        return index

    @property
    def last_position(self) -> tuple[int, int]:
        """The term and Raft log index of the newest entry. Of two logs, the more up-to-date has the greater pair."""
        _, index, term = self.entries[-1]
        return term, index

    @property
    def snapshot_index(self) -> int:
        """The last index that the snapshot includes, or 0 if there is no snapshot."""
        return 0 if self.snapshot is None else self.snapshot.index

    @property
    def is_synced(self) -> bool:
        """Whether every entry has been synced to disk."""
        return self.stable_index >= self.last_index

    @property
    def is_writing(self) -> bool:
        """Whether a `flush` is still in progress."""
        return False

    @property
    def configuration(self) -> Configuration:
        """The newest configuration, which is in force whether or not it is committed."""
        return self.configurations[-1]

    def configuration_at(self, index: int) -> Configuration:
        """Return the configuration as of the entry `index`, which must not be older than the snapshot."""
        for configuration in reversed(self.configurations):
            if configuration.index <= index:
                return configuration
        return self.configurations[0]

    def term_at(self, index: int) -> int:
        """Return the term of an entry between `first_index` and `last_index`."""
        _, _, term = self.entries[index - self.first_index]
        return term

    def contains(self, index: int, term: int) -> bool:
        """Return whether the log has the entry with this index and term.

        An entry before `first_index` counts as present. Such an entry is covered by the snapshot and is therefore
        committed, so every leader has the same entry.
        """
        if index < self.first_index:
            return True
        return index <= self.last_index and self.term_at(index) == term

    def size_after(self, index: int) -> int:
        """Return the total payload size, in bytes, of the entries after `index`."""
        position = max(0, index + 1 - self.first_index)
        return sum(len(payload) for payload, _, _ in self.entries[position:])

    def set_snapshot(self, snapshot: Snapshot) -> None:
        """Adopt a snapshot that PySyncObj has taken or installed. It is stored by the next `flush`."""
        self.snapshot = snapshot
        later_configurations = [
            configuration for configuration in self.configurations if configuration.index > snapshot.index
        ]
        self.configurations = [snapshot.configuration, *later_configurations]
        self.bytes_since_snapshot = self.size_after(snapshot.index)

    def set_recovering(self, recovering: bool) -> None:
        """Record durably whether this peer is recovering from a loss of data."""
        self.recovering = recovering

    def flush(self) -> None:
        """Start making all changes durable. `stable_index` advances once the write has finished."""
        self.stable_index = self.last_index

    def sync(self) -> None:
        """Make all changes durable before returning. This must not be called while a `flush` is in progress."""
        self.stable_index = self.last_index

    def rewrite(self) -> None:
        """Start storing everything anew after the disk was full. If that succeeds, `disk_full` is cleared."""
        self.disk_full = False
        self.sync()

    def close(self, *, discard_changes: bool = False) -> None:
        """Store the remaining changes unless `discard_changes` is set, and close any files."""

    def _append(self, entry: LogEntry) -> None:
        payload, index, _ = entry
        self.entries.append(entry)
        self.bytes_since_snapshot += len(payload)
        if payload.startswith(MEMBER_CHANGES):
            self.configurations.append(self.configuration.after(MemberChange.decode(payload), index))

    # PySyncObj's interface

    def add(self, command: bytes, idx: int, term: int) -> None:
        """Append an entry."""
        self._append((command, idx, term))

    def deleteEntriesFrom(self, entryFrom: int) -> None:
        """Delete the entry at this position and all later ones, together with their membership changes."""
        del self.entries[entryFrom:]
        self.stable_index = min(self.stable_index, self.last_index)
        while self.configuration.index > self.last_index:
            self.configurations.pop()

    def deleteEntriesTo(self, entryTo: int) -> None:
        """Forget the entries before this position, except for the last few; see `TRAILING_ENTRIES`."""
        position = max(0, entryTo - self.trailing_entries)
        trailing_bytes = sum(len(payload) for payload, _, _ in self.entries[position:entryTo])
        while trailing_bytes > TRAILING_BYTES:
            payload, _, _ = self.entries[position]
            trailing_bytes -= len(payload)
            position += 1
        del self.entries[:position]

    def clear(self) -> None:
        """Delete all entries, because the leader's snapshot replaces them."""
        self.entries = []
        self.configurations = [NO_MEMBERS]
        self.stable_index = 0

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        """Record term and vote durably."""
        self.term = term
        self.voted_for = votedForNodeId

    def getCurrentTerm(self) -> int:
        """Return the recorded term."""
        return self.term

    def getVotedForNodeId(self) -> str | None:
        """Return the candidate that this peer voted for in the current term."""
        return self.voted_for

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        """Record the commit index. It need not be durable, because the leader sends it again after a restart."""
        self.commit_index = raftCommitIndex

    def getRaftCommitIndex(self) -> int:
        """Return the recorded commit index."""
        return self.commit_index

    def __getitem__(self, position: Any) -> Any:
        return self.entries[position]

    def __len__(self) -> int:
        return len(self.entries)
