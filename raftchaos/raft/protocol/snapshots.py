"""Raft snapshots: when they are taken, what they contain, and how a follower installs one from its leader.

"The library" is the Raft implementation PySyncObj. It writes, sends and receives snapshots through a *working file*,
which it never syncs to disk. The durable copy of the snapshot is kept by the journal.
"""

import logging
from pathlib import Path
from typing import Final

from raftchaos.common.errors import DataCorrupt
from raftchaos.common.system import files
from raftchaos.raft.entries import LogEntry
from raftchaos.raft.protocol import corrections
from raftchaos.raft.protocol.state import LONG_AGO, RaftState
from raftchaos.raft.pysyncobj_adapter import Message, now
from raftchaos.raft.storage.snapshot import Snapshot

logger = logging.getLogger(__name__)

RETRY_AFTER_FULL_DISK: Final = 10.0
"""Seconds to wait before trying again when a snapshot could not be written because the disk was full."""


class Snapshots:
    """Takes snapshots to keep the log short, and installs the snapshots that this peer receives from its leader."""

    def __init__(self, state: RaftState, working_file: Path, *, max_entries: int, max_bytes: int) -> None:
        """Prepare the library's working file.

        A snapshot is due once the log has grown by `max_entries` entries or by `max_bytes` bytes since the last one.
        """
        self._state = state
        self._working_file = working_file
        self._max_entries = max_entries
        self._max_bytes = max_bytes
        self._chunks = corrections.ChunkSequence()
        self._retry_at = LONG_AGO
        # The library swallows exceptions from its callbacks, so `write` and `read` store their outcome here.
        self._error: Exception | None = None
        self._loaded: Snapshot | None = None

        journal = state.journal
        # The journal keeps this many entries in memory after a snapshot, for followers that lag slightly.
        journal.trailing_entries = min(journal.trailing_entries, max_entries // 2)
        self._incoming_file = working_file.with_name(working_file.name + ".1.tmp")
        """The file in which the library assembles the leader's snapshot."""
        self._initial_snapshot = journal.snapshot
        """The snapshot that the library loads in its first tick, or None once it has done so."""
        self._is_working_file_incomplete = journal.snapshot is not None
        if journal.snapshot is None:
            working_file.unlink(missing_ok=True)
        else:
            working_file.touch(mode=0o600)  # The library calls `read` only if the file exists.
        if not self.restore_working_file():
            journal.disk_full = True

    def restore_working_file(self) -> bool:
        """Copy the journal's snapshot to the working file if that is still to do. Return False if the disk is full."""
        snapshot = self._state.journal.snapshot
        if snapshot is not None and self._is_working_file_incomplete:
            try:
                _write_private(self._working_file, snapshot.encode())
            except OSError as error:
                if error.errno not in files.DISK_FULL_ERRNOS:
                    raise
                return False
            self._is_working_file_incomplete = False
        return True

    def request_if_due(self) -> None:
        """Ask the library for a snapshot in the coming tick if the log has grown enough."""
        journal = self._state.journal
        if journal.disk_full:
            return
        new_entry_count = self._state.library.applied_index - max(journal.snapshot_index, 1)
        has_grown_enough = new_entry_count >= self._max_entries or journal.bytes_since_snapshot >= self._max_bytes
        # The library stores the last two applied entries in each snapshot, so at least two must be new.
        if has_grown_enough and new_entry_count >= 2 and now() >= self._retry_at:
            self._state.library.request_snapshot()

    def write(self, path: Path, previous_entry: LogEntry, last_entry: LogEntry) -> None:
        """Write a snapshot of the state after `last_entry` to `path`. This is the library's `serializer` callback."""
        state = self._state
        started_at = now()
        try:
            # Take the members from the journal, because the library's list also reflects uncommitted changes.
            _, last_index, _ = last_entry
            configuration = state.journal.configuration_at(last_index)
            snapshot = Snapshot(previous_entry, last_entry, configuration, state.owner.snapshot())
            _write_private(path, snapshot.encode())
        except Exception as error:
            self._error = error
            raise
        state.journal.set_snapshot(snapshot)
        state.owner.on_snapshot(now() - started_at)
        state.owner.wake()  # The library compacts the log in its next tick.

    def read(self, path: Path) -> tuple[LogEntry, LogEntry]:
        """Parse a snapshot and return the last two entries it covers. This is the library's `deserializer` callback."""
        try:
            # The working file is incomplete if the peer has started on a full disk.
            self._loaded = self._initial_snapshot or Snapshot.decode(path.read_bytes())
            self._initial_snapshot = None
        except ValueError as error:
            self._error = files.corruption_error(path, str(error))
            raise
        except OSError as error:
            self._error = error
            raise
        return self._loaded.previous_entry, self._loaded.last_entry

    def raise_swallowed_error(self) -> None:
        """Raise the error that the last `write` or `read` stored, if there is one.

        If the disk was full, nothing is raised, and the next snapshot is postponed instead.
        """
        error = self._error
        self._error = None
        if isinstance(error, OSError) and error.errno in files.DISK_FULL_ERRNOS:
            logger.warning("no disk space for a snapshot, trying again later: %s", error.strerror)
            self._retry_at = now() + RETRY_AFTER_FULL_DISK
            self._working_file.with_name(self._working_file.name + ".tmp").unlink(missing_ok=True)
        elif error is not None:
            raise error

    def receive_chunk(self, leader: str, message: Message) -> bool:
        """Remove a chunk of the leader's snapshot from `message`, and pass the chunk to the library.

        Returns:
            Whether this peer's log now includes the snapshot's last entry.

        Raises:
            DataCorrupt: The snapshot is damaged, or the state machine cannot read it.
            OSError: The snapshot cannot be stored or read, for another reason than a full disk.
        """
        state = self._state
        chunk = message.pop("serialized")
        index = message["prevLogIdx"]
        term = message["prevLogTerm"]
        if not corrections.needs_snapshot(state.journal, index, term):
            return True
        corrections.protect_committed_entry(state, index, term)
        if not self._chunks.is_next(message):
            return False
        self._loaded = None
        # The commit index is 0 on purpose. Given the leader's commit index, the library would commit the entries that
        # the snapshot is about to replace.
        request = {"type": "append_entries", "term": state.term, "commit_index": 0, "serialized": chunk}
        try:
            state.library.deliver(leader, request)
        except OSError as error:  # The library lets an error escape when it closes the file.
            if error.errno not in files.DISK_FULL_ERRNOS:
                raise
        _, _, is_last = chunk
        return bool(is_last) and self._install_loaded_snapshot(leader)

    def _install_loaded_snapshot(self, leader: str) -> bool:
        """Restore the state from the snapshot that the library has loaded. Return False if it could not store it."""
        self.raise_swallowed_error()
        if self._loaded is None:
            # The library only logs the cause. If that was not a full disk, the journal's rewrite runs into it too.
            self._incoming_file.unlink(missing_ok=True)
            self._state.journal.disk_full = True
            return False
        try:
            self._state.owner.restore(self._loaded.state)
        except ValueError as error:
            raise DataCorrupt(
                f"the snapshot from leader {leader} is invalid: {error}",
                hint="the peers may run different versions of raftchaos: install the same version on all of them",
            ) from error
        self._state.journal.set_snapshot(self._loaded)
        return True


def _write_private(path: Path, data: bytes) -> None:
    """Write a file that only its owner can read. The file is not synced to disk."""
    path.touch(mode=0o600)
    path.write_bytes(data)
