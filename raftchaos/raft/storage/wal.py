"""The durable Raft journal: a write-ahead log with group commit, and the snapshot that precedes the log.

The file `log` holds a header and then one checksummed record (`common.records.checksummed`) for each *batch* of
changes. A thread writes and syncs one batch at a time. Entries that are added meanwhile form the next batch, so the
event loop never waits for the disk.

A *checkpoint* stores a new snapshot and replaces the log with the entries after that snapshot. Both files are written
under temporary names and then renamed, so a crash at any moment leaves every acknowledged entry on disk.

A write that finds the disk full sets `disk_full`, and nothing more is appended to that log file. Repeating the sync
would prove nothing, because the kernel may have dropped the data and reports a failure only once (Rebello et al., "Can
Applications Recover from fsync Failures?", 2020). `rewrite` stores the content of memory in new files instead.

The methods with camel-case names are called by the Raft library PySyncObj. A log entry is the tuple (payload, index,
term). The *hard state* is the current term, the vote, and the flag `recovering`, which says that the peer may have lost
data. It is stored in the separate file `vote`.
"""

import contextlib
import logging
import os
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from raftchaos.common.records import checksummed
from raftchaos.common.records.formats import RAFT_LOG, RAFT_SNAPSHOT
from raftchaos.common.records.record import Record, pack, unpack
from raftchaos.common.system import files, portability
from raftchaos.raft.entries import LogEntry
from raftchaos.raft.storage.hard_state import HardStateFile
from raftchaos.raft.storage.journal import MemoryJournal
from raftchaos.raft.storage.sequence_marker import SequenceMarker
from raftchaos.raft.storage.snapshot import Snapshot

logger = logging.getLogger(__name__)

RunInThread = Callable[[Callable[[], None], Callable[[], None]], None]
"""A callable that runs its first argument in a thread and, if that succeeds, its second argument on the event loop."""


def run_inline(work: Callable[[], None], on_success: Callable[[], None]) -> None:
    """Implement `RunInThread` for callers that have no event loop."""
    work()
    on_success()


class LogHeader(Record, frozen=True):
    """The first record of the log."""

    cluster_id: str
    name: str
    """The name of the peer that owns the log."""
    initial_peers: dict[str, str]
    """The names and addresses of the peers that a joining peer contacts until it learns the members from its log."""
    snapshot_index: int
    """The entries in the file follow this index."""


class Batch(Record, frozen=True):
    """The changes that are written and synced together."""

    sequence: int
    """A number that increases with every batch that this peer writes. A checkpoint does not reset it."""
    commit_index: int
    entries: list[LogEntry]
    """New entries. Any existing entries at or after the first new entry's index are replaced."""


def encode_log(header: LogHeader, batch: Batch) -> bytes:
    """Return the content of a log file that holds one batch."""
    return RAFT_LOG.header + checksummed.encode_record(pack(header)) + checksummed.encode_record(pack(batch))


class _LogContent(NamedTuple):
    header: LogHeader
    merged_batches: Batch
    valid_bytes: int
    """The length of the file up to the end of its last complete record."""


def _read_log(path: Path) -> _LogContent:
    try:
        data = path.read_bytes()
    except FileNotFoundError:
        raise files.corruption_error(path, "it is missing, but other files of this peer exist") from None
    RAFT_LOG.check_version(data, path)
    try:
        return _parse_log(data)
    except ValueError as error:
        raise files.corruption_error(path, str(error)) from None


def _parse_log(data: bytes) -> _LogContent:
    if not data.startswith(RAFT_LOG.header):
        raise ValueError(f"it does not begin with {RAFT_LOG.header!r}")
    records = list(checksummed.iter_records(data[len(RAFT_LOG.header) :], len(RAFT_LOG.header)))
    if len(records) < 2:
        raise ValueError("its header or its first batch is missing")
    _, header_body = records[0]
    header = unpack(header_body, LogHeader)
    entries: list[LogEntry] = []
    for _, body in records[1:]:
        batch = unpack(body, Batch)
        for entry in batch.entries:
            _, index, _ = entry
            position = index - header.snapshot_index - 1
            if not 0 <= position <= len(entries):
                raise ValueError(f"entry {index} follows entry {header.snapshot_index + len(entries)}")
            entries[position:] = [entry]
    last_index = header.snapshot_index + len(entries)
    if batch.commit_index > last_index:
        raise ValueError(f"it ends with entry {last_index}, but entry {batch.commit_index} was committed")
    last_record_end, _ = records[-1]
    return _LogContent(header, replace(batch, entries=entries), valid_bytes=last_record_end)


def read_journal(directory: Path) -> MemoryJournal:
    """Return the snapshot and the log in a folder. Unlike opening a `DurableJournal`, this changes no file.

    Raises the errors of `DurableJournal`.
    """
    header, stored_batch, _ = _read_log(directory / "log")
    snapshot = _read_snapshot(directory / "snapshot")
    later_entries = _entries_after(snapshot, header, stored_batch.entries, directory / "snapshot")
    try:
        return MemoryJournal(later_entries or [], snapshot)
    except ValueError as error:
        raise files.corruption_error(directory / "log", f"a membership change is invalid: {error}") from None


def _entries_after(
    snapshot: Snapshot | None, header: LogHeader, entries: list[LogEntry], snapshot_path: Path
) -> list[LogEntry] | None:
    """Return the entries that follow the snapshot, or None if the log does not contain the snapshot's last entry.

    The log is older than the snapshot if the peer stopped during a checkpoint, after renaming the snapshot file but
    before renaming the log file.
    """
    # This is the number of entries at the start of the log that the snapshot already includes.
    covered_count = (0 if snapshot is None else snapshot.index) - header.snapshot_index
    if covered_count < 0:
        problem = "it is missing" if snapshot is None else f"it ends with entry {snapshot.index}"
        first_index = header.snapshot_index + 1
        raise files.corruption_error(snapshot_path, f"{problem}, but the log begins with entry {first_index}")
    if snapshot is None or covered_count == 0:
        return entries
    if covered_count > len(entries):
        return None
    _, _, last_covered_term = entries[covered_count - 1]
    return entries[covered_count:] if last_covered_term == snapshot.term else None


def _read_snapshot(path: Path) -> Snapshot | None:
    try:
        data = path.read_bytes()
    except FileNotFoundError:
        return None
    RAFT_SNAPSHOT.check_version(data, path)
    try:
        return Snapshot.decode(data)
    except ValueError as error:
        raise files.corruption_error(path, str(error)) from None


@dataclass(frozen=True, slots=True)
class _Checkpoint:
    snapshot: Snapshot | None
    log_content: bytes
    required: bool
    """Whether the checkpoint must succeed, because new entries cannot be appended to the old log file.

    If the disk is full, a required checkpoint fails the whole write, whereas an optional one is postponed.
    """


@dataclass(slots=True)
class PendingWrite:
    """The batch, and optionally the checkpoint, that the writer thread is storing."""

    sequence: int
    batch_record: bytes
    checkpoint: _Checkpoint | None
    last_index: int
    """The index up to which the log will be on disk after this write. Deleting entries meanwhile lowers it."""
    is_rewrite: bool
    """Whether this write stores everything anew after the disk was full."""
    complete: bool = False
    """Whether the write has succeeded."""


class DurableJournal(MemoryJournal):
    """A journal that is stored in the files of a folder.

    Methods that write set `disk_full` if there is no space. For any other failure they raise `OSError`, after which the
    journal must not be used.
    """

    def __init__(self, directory: Path, *, cluster_id: str | None, name: str) -> None:
        """Load the files. No file is modified until all of them have been validated.

        Args:
            directory: The folder that `bootstrap` created.
            cluster_id: The cluster that the files must belong to, or None to accept any.
            name: The peer that the files must belong to.

        Raises:
            DataCorrupt: A file is damaged, missing, or belongs to another peer. The error names the file.
            UnsupportedFormat: A file has an unsupported format version.
        """
        self.path = directory / "log"
        self.snapshot_path = directory / "snapshot"
        self.run_in_thread: RunInThread = run_inline
        self.pending_write: PendingWrite | None = None
        self._descriptor = -1
        self._unwritten: list[LogEntry] = []
        self._commit_index_due = False
        self._checkpoint_due = False

        self.header, stored_batch, valid_bytes = _read_log(self.path)
        self._check_owner(cluster_id, name)
        snapshot = _read_snapshot(self.snapshot_path)
        later_entries = _entries_after(snapshot, self.header, stored_batch.entries, self.snapshot_path)
        try:
            super().__init__(later_entries or [], snapshot)
        except ValueError as error:
            raise files.corruption_error(self.path, f"a membership change is invalid: {error}") from None
        self._checkpoint_required = later_entries is None
        self.initial_peers = self.header.initial_peers
        self.commit_index = max(self.commit_index, stored_batch.commit_index)
        self._written_commit_index = self.commit_index
        self._sequence = stored_batch.sequence
        self._marker = SequenceMarker(directory)

        self._hard_state = HardStateFile(directory / "vote")
        try:
            self._resume(valid_bytes)
        except BaseException:
            self.close(discard_changes=True)
            raise

    def _check_owner(self, cluster_id: str | None, name: str) -> None:
        header = self.header
        if header.name != name or cluster_id not in (None, header.cluster_id):
            raise files.corruption_error(
                self.path,
                f"it belongs to peer {header.name!r} of cluster {header.cluster_id}, "
                f"expected {name!r} of {cluster_id or header.cluster_id}",
            )

    def _resume(self, valid_bytes: int) -> None:
        """Load the term and vote, open the log for appending, and detect files that were restored from a backup."""
        self.term = self._hard_state.state.term
        self.voted_for = self._hard_state.state.voted_for
        if self.term < self.term_at(self.last_index):
            raise files.corruption_error(
                self._hard_state.path, f"its term {self.term} is older than the last entry of the log"
            )
        self._descriptor = os.open(self.path, os.O_WRONLY | os.O_APPEND)
        torn_bytes = os.fstat(self._descriptor).st_size - valid_bytes
        if torn_bytes:
            logger.warning("%s: truncated an incomplete last record of %d bytes", self.path, torn_bytes)
            os.ftruncate(self._descriptor, valid_bytes)
        with self._noting_full_disk():
            # If the previous process was killed, its last writes may still be only in the page cache, so sync them.
            portability.fdatasync(self._descriptor)
            files.sync_directory(self.path.parent)
        with self._noting_full_disk():
            # The marker file holds the number of the last synced batch. A log that ends earlier has been rolled back.
            self._hard_state.detect_restore(log_is_older=self._sequence < self._marker.highest_sequence)
            self._marker.move_to(self._sequence)
        self.recovering = self._hard_state.state.recovering

    @contextlib.contextmanager
    def _noting_full_disk(self) -> Iterator[None]:
        """Set `disk_full` instead of raising its error, which would interrupt the library in the middle of a change."""
        try:
            yield
        except OSError as error:
            if error.errno not in files.DISK_FULL_ERRNOS:
                raise
            self.disk_full = True

    # Changes

    def add(self, command: bytes, idx: int, term: int) -> None:
        """Append an entry, which the next `flush` writes."""
        super().add(command, idx, term)
        self._unwritten.append(self.entries[-1])

    def deleteEntriesFrom(self, entryFrom: int) -> None:
        """Delete the entry at this offset in `self.entries`, and all later entries.

        The deleted entries remain in the file until a later batch replaces them.
        """
        super().deleteEntriesFrom(entryFrom)
        self._unwritten = [
            (payload, index, term) for payload, index, term in self._unwritten if index <= self.last_index
        ]
        if self.pending_write is not None:
            self.pending_write.last_index = min(self.pending_write.last_index, self.last_index)

    def clear(self) -> None:
        """Delete all entries, because a snapshot from the leader replaces them.

        They stay on disk until the checkpoint that stores this snapshot is complete.
        """
        super().clear()
        self._checkpoint_required = True
        if self.pending_write is not None:
            self.pending_write.last_index = 0

    def set_snapshot(self, snapshot: Snapshot) -> None:
        """Adopt a snapshot. The next `flush` writes a checkpoint."""
        super().set_snapshot(snapshot)
        self._checkpoint_due = True

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        """Store the term and the vote, and sync them to disk before returning.

        This ensures that the peer never sends a message based on a term that it could forget in a crash.
        """
        with self._noting_full_disk():
            self._hard_state.update(term=term, voted_for=votedForNodeId)
        super().setCurrentTerm(term, votedForNodeId)

    def set_recovering(self, recovering: bool) -> None:
        """Store whether this peer is recovering from a loss of data, and sync the flag to disk before returning."""
        with self._noting_full_disk():
            self._hard_state.update(recovering=recovering)
        super().set_recovering(recovering)

    def onOneSecondTimer(self) -> None:
        """Make the next `flush` store the commit index, if the index has changed.

        With a recent commit index, a restarted peer can rebuild and show its state before it finds a leader.
        """
        self._commit_index_due = self.commit_index != self._written_commit_index

    def move_to_cluster(self, cluster_id: str) -> None:
        """Assign this journal to another cluster. The next `flush` replaces the log file atomically."""
        self.header = replace(self.header, cluster_id=cluster_id, initial_peers={})
        self._checkpoint_required = True

    # Writing

    def flush(self) -> None:
        """Start writing and syncing all changes in a thread, unless the previous batch is still being written."""
        if self.pending_write is None and self._has_changes() and not self.disk_full:
            self._write_batch(self.run_in_thread)

    def sync(self) -> None:
        """Write and sync all changes in the calling thread. This must not be called while a batch is being written."""
        assert self.pending_write is None
        if self._has_changes() and not self.disk_full:
            self._write_batch(run_inline)

    def rewrite(self) -> None:
        """Store the term and vote again, and start writing the snapshot and the log to new files in a thread.

        If all of that succeeds, `disk_full` is cleared. Nothing happens while another batch is being written.
        """
        if self.pending_write is not None:
            return
        with self._noting_full_disk():
            # This comes first, because a log must not be of a later term than the stored one.
            self._hard_state.update()
            self._checkpoint_required = True
            self._write_batch(self.run_in_thread, is_rewrite=True)

    @property
    def is_writing(self) -> bool:
        """Whether a batch is being written."""
        return self.pending_write is not None

    def _has_changes(self) -> bool:
        return bool(self._unwritten) or self._commit_index_due or self._checkpoint_due or self._checkpoint_required

    def _write_batch(self, run: RunInThread, *, is_rewrite: bool = False) -> None:
        self._sequence += 1
        batch = Batch(self._sequence, self.commit_index, self._unwritten)
        checkpoint = None
        if self._checkpoint_due or self._checkpoint_required:
            header = replace(self.header, snapshot_index=self.snapshot_index)
            later_entries = self.entries[self.snapshot_index + 1 - self.first_index :]
            log_content = encode_log(header, replace(batch, entries=later_entries))
            checkpoint = _Checkpoint(self.snapshot, log_content, self._checkpoint_required)
        write = PendingWrite(
            sequence=self._sequence,
            batch_record=checksummed.encode_record(pack(batch)),
            checkpoint=checkpoint,
            last_index=self.last_index,
            is_rewrite=is_rewrite,
        )
        self.pending_write = write
        self._unwritten = []
        self._written_commit_index = self.commit_index
        self._commit_index_due = False
        self._checkpoint_due = False
        self._checkpoint_required = False
        run(lambda: self._write(write), self._finish_write)

    def _write(self, write: PendingWrite) -> None:
        """Write and sync a batch. This runs in the writer thread, and no other thread may use the file meanwhile."""
        try:
            if write.checkpoint is not None and self._stage(write.checkpoint):
                self._switch_files(write.checkpoint)
            else:
                self._append_to_file(write.batch_record)
        except OSError as error:
            if error.errno in files.DISK_FULL_ERRNOS:
                return  # `_finish_write` finds the write incomplete.
            raise
        self._marker.move_to(write.sequence)
        write.complete = True

    def _append_to_file(self, record: bytes) -> None:
        synced_bytes = os.fstat(self._descriptor).st_size
        try:
            files.write_all(self._descriptor, record)
            portability.fdatasync(self._descriptor)
        except OSError:
            # Otherwise the next process could read the record from the page cache, and believe that it is on disk.
            os.ftruncate(self._descriptor, synced_bytes)
            raise

    def _stage(self, checkpoint: _Checkpoint) -> bool:
        """Write a checkpoint's files under temporary names. Return False if a full disk postpones the checkpoint."""
        try:
            if checkpoint.snapshot is not None:
                files.write_synced(_staged(self.snapshot_path), checkpoint.snapshot.encode())
            files.write_synced(_staged(self.path), checkpoint.log_content)
        except OSError as error:
            _staged(self.snapshot_path).unlink(missing_ok=True)
            _staged(self.path).unlink(missing_ok=True)
            if checkpoint.required or error.errno not in files.DISK_FULL_ERRNOS:
                raise
            logger.warning("no disk space for a snapshot, so the log keeps growing: %s", error.strerror)
            return False
        return True

    def _switch_files(self, checkpoint: _Checkpoint) -> None:
        if checkpoint.snapshot is not None:
            # The new log omits the entries in the snapshot, so the snapshot must be durable first.
            _staged(self.snapshot_path).rename(self.snapshot_path)
            files.sync_directory(self.path.parent)
        _staged(self.path).rename(self.path)
        files.sync_directory(self.path.parent)
        old_descriptor = self._descriptor
        self._descriptor = os.open(self.path, os.O_WRONLY | os.O_APPEND)
        os.close(old_descriptor)

    def _finish_write(self) -> None:
        write = self.pending_write
        assert write is not None
        self.pending_write = None
        if not write.complete:
            self.disk_full = True
            return
        self.stable_index = max(self.stable_index, write.last_index)
        if write.is_rewrite and self._hard_state.is_stored:
            self.disk_full = False

    def close(self, *, discard_changes: bool = False) -> None:
        """Sync the remaining changes and close the files. The writer thread must have ended.

        Args:
            discard_changes: Write nothing. Use this after a failure, when the state in memory cannot be trusted.
        """
        try:
            if self.pending_write is not None and self.pending_write.complete:
                self._finish_write()
            # If a write is still pending here, it has failed. The file may then end with a partial record, so nothing
            # must be appended.
            if self._descriptor >= 0 and self.pending_write is None and not discard_changes:
                # Include the latest commit index in the final batch.
                self.onOneSecondTimer()
                self.sync()
        finally:
            self._hard_state.close()
            if self._descriptor >= 0:
                os.close(self._descriptor)
                self._descriptor = -1


def _staged(path: Path) -> Path:
    """Return the temporary name under which a checkpoint writes the file `path`."""
    return path.with_name(path.name + ".new")
