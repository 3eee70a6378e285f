"""The undo journal: a write-ahead log of the steps that revert each fault.

The journal has one record for each run. A done record stores the run's effects.

The directory `undo` in the data directory contains these files:

- `journal` holds the records, and is append-only between compactions.
- `lock` is locked with `flock`. The main process holds the lock while it authorizes and injects a fault, and the reaper
  holds the lock while it reverts. Subprocesses that are started to inject a fault inherit the lock.
- `epoch` is a counter. It is incremented when another process reverts the records of a live main process, so that the
  main process notices.
- Each `past-*` file holds the effects that a pulsing run has accumulated.

The reaper imports this module, so it is synchronous and has few dependencies.

Startup opens existing files without `O_CREAT`, which blocks on a frozen file system even if the file exists.
"""

import contextlib
import fcntl
import hashlib
import json
import os
import time
from collections.abc import Iterable, Iterator, Mapping, Set
from pathlib import Path
from typing import Final

from raftchaos.common.errors import DataCorrupt, DiskFull, HostEnvironmentError
from raftchaos.common.identity.private_files import check_directory_writers
from raftchaos.common.system import portability
from raftchaos.common.system.files import DISK_FULL_ERRNOS, open_lock, sync_directory, write_synced
from raftchaos.faults.journal.mirror import JournalMirror
from raftchaos.faults.journal.records import (
    MAGIC,
    Effects,
    JournalContents,
    UndoRecord,
    UndoStep,
    encode_done_entry,
    encode_open_entry,
    encode_record,
    parse_journal,
)

MAX_DONE_RECORDS: Final = 200
"""The number of done records that a compaction keeps. Their effects might not have been reported to the cluster yet."""
_MIN_COMPACTION_BYTES: Final = 256 * 1024
_RESERVED_BYTES_PER_OPEN_RECORD: Final = 16 * 1024
"""The disk space reserved for the done mark of each open record. A mark takes about 100 bytes for each fault."""
_EPOCH_DIGITS: Final = 20
_LOCK_POLL_SECONDS: Final = 0.01


class LockTimeoutError(TimeoutError):
    """Another process holds the undo journal's lock."""


class UndoJournal:
    """A process's handle on the undo journal of a data directory.

    Methods that write require the lock (`lock` or `try_lock`), unless they say otherwise.

    Raises:
        DataCorrupt: If the file is damaged.
        HostEnvironmentError: If the journal cannot be written, or other users can write to the data directory. Such
            users could add their own undo steps, and undo steps are usually executed as root.
    """

    def __init__(self, data_dir: Path) -> None:
        self.directory = data_dir / "undo"
        self._journal_path = self.directory / "journal"
        self._path = os.fspath(self._journal_path)
        self._epoch_path = self.directory / "epoch"
        self._contents = JournalContents({}, 0)
        self._read_fd = -1
        self._read_inode = 0
        """The inode number of the file that was last read. The file stays open, so that its number is not reused."""
        self._epoch_fd = -1
        self._has_sync_failed = False
        self._compacted_bytes = 0
        """The size of the file after the last compaction."""
        if data_dir.exists():
            check_directory_writers(data_dir)
        try:
            self._lock_fd = open_lock(self.directory / "lock")
        except OSError as error:
            raise self._io_error("open", error) from error
        self._is_locked = False
        self._mirror = JournalMirror(data_dir)

    # ---- the lock

    @property
    def lock_fd(self) -> int:
        """The lock's file descriptor. A subprocess that inherits it keeps the lock held until it exits."""
        return self._lock_fd

    @property
    def is_locked(self) -> bool:
        """Whether this process holds the lock."""
        return self._is_locked

    def try_lock(self) -> bool:
        """Take the lock if it is free, without waiting, and return whether that succeeded."""
        if self._is_locked:
            raise RuntimeError("this process already holds the undo journal's lock")
        try:
            fcntl.flock(self._lock_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        self._is_locked = True
        return True

    def try_lock_for(self, timeout: float) -> bool:
        """Wait up to `timeout` seconds for the lock, and return whether it was taken."""
        deadline = time.monotonic() + timeout
        while not self.try_lock():
            if time.monotonic() >= deadline:
                return False
            time.sleep(_LOCK_POLL_SECONDS)
        return True

    def unlock(self) -> None:
        """Release the lock."""
        self._is_locked = False
        fcntl.flock(self._lock_fd, fcntl.LOCK_UN)

    @contextlib.contextmanager
    def lock(self, timeout: float) -> Iterator[None]:
        """Hold the lock within a `with` block. Raises `LockTimeoutError` after waiting `timeout` seconds."""
        if not self.try_lock_for(timeout):
            raise LockTimeoutError(f"another process holds {self.directory / 'lock'}")
        try:
            yield
        finally:
            self.unlock()

    def close(self) -> None:
        """Close the files. This releases the lock, unless a subprocess has inherited it."""
        os.close(self._lock_fd)
        if self._epoch_fd >= 0:
            os.close(self._epoch_fd)
        self._close_reader()

    # ---- the epoch

    @property
    def epoch(self) -> int:
        """The number of times that another process reverted records which the main process considered open."""
        try:
            if self._epoch_fd < 0:  # The file is never replaced, so it can stay open.
                self._epoch_fd = os.open(self._epoch_path, os.O_RDONLY | os.O_CLOEXEC)
            text = os.pread(self._epoch_fd, 100, 0)
        except FileNotFoundError:
            return 0
        except OSError as error:
            raise self._io_error("read", error) from error
        if not text.strip(b"\0"):
            # A power failure interrupted the file's first write. Losing that increment is harmless, because the main
            # process that it was meant to notify has died too.
            return 0
        if len(text) != _EPOCH_DIGITS + 1 or not text[:-1].isdigit():
            raise self._corruption_error(self._epoch_path, "it does not contain a number")
        return int(text)

    def increment_epoch(self) -> int:
        """Increment the epoch and return its new value."""
        self._require_lock()
        epoch = self.epoch + 1
        # The value is overwritten in place within one sector, which also works on a full disk.
        fd = os.open(self._epoch_path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            os.pwrite(fd, b"%0*d\n" % (_EPOCH_DIGITS, epoch), 0)
        finally:
            os.close(fd)
        return epoch

    # ---- records

    def records(self) -> dict[str, UndoRecord]:
        """Return the current record of every run. This is cheap if the file has not changed."""
        return self.scan().records

    def open_records(self) -> list[UndoRecord]:
        """Return the records that are not yet reverted, oldest first."""
        return list(self.scan().unfinished.values())

    def record_open(self, run: str, kind: str, plan: Iterable[UndoStep], holder: str = "") -> None:
        """Append the undo record of a run, and sync it to disk.

        Space for the record's done mark is reserved first, so that the revert can be recorded even on a full disk.

        Args:
            holder: The PID and start time of a process whose exit ends the run's faults, or "" if there is none. A
                record with a holder only has to be visible to other processes, because its faults cannot outlive the
                holder. Such a record is therefore neither synced nor copied to the mirror (see `recover`).

        Raises:
            DiskFull: If there is no space for the record and its done mark.
            ValueError: If the run already has a record. A run is injected only once.
        """
        record = UndoRecord(run, self.epoch, kind, tuple(plan), holder=holder)
        if run in self.records():
            raise ValueError(f"the run {run} is already in the undo journal")
        self._append(encode_open_entry(record), sync=not holder, open_records=len(self.scan().unfinished) + 1)
        if not holder:
            self._mirror.add(record)

    def recover(self, timeout: float) -> None:
        """Restore the open records of a deleted journal from the mirror, a copy outside the data directory.

        The caller must not hold the lock: the method takes it, and raises `LockTimeoutError` after waiting `timeout`
        seconds.
        """
        if not self._mirror.open_records():
            return
        with self.lock(timeout):
            records = self.records()
            for record in self._mirror.open_records():
                if record.run not in records:
                    self.record_open(record.run, record.kind, record.plan, record.holder)
                elif records[record.run].done:
                    self._mirror.remove(record.run)

    def mark_done(self, run: str, effects: Effects, by: str) -> bool:
        """Mark a run as done by the process named `by`. Returns False if the run was already marked or never opened."""
        return run in self.mark_all_done({run: effects}, by)

    def mark_all_done(self, effects_by_run: Mapping[str, Effects], by: str) -> Set[str]:
        """Mark runs as done in a single write, and return those that were open.

        The write is not synced. If a power failure loses it, the runs are reverted again, which is harmless.
        """
        unfinished = self.scan().unfinished
        newly_done = {run: effects for run, effects in effects_by_run.items() if run in unfinished}
        if newly_done:
            self._append(
                b"".join(encode_done_entry(run, effects, by) for run, effects in newly_done.items()), sync=False
            )
            for run in newly_done:
                self._mirror.remove(run)
                with contextlib.suppress(OSError):
                    self._past_effects_path(run).unlink()
        return newly_done.keys()

    def save_past_effects(self, run: str, effects: Effects) -> None:
        """Save the counters of a pulsing run's completed beats, in case another process has to revert the run.

        This needs no lock, because only the main process writes the file. If the disk is full, the previous counters
        remain.
        """
        with contextlib.suppress(OSError):
            fd = os.open(self._past_effects_path(run), os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
            with open(fd, "wb", buffering=0) as file:
                # The file needs no truncation: counters only grow, so the new text is at least as long as the old.
                file.write(json.dumps(effects).encode() + b"\n")

    def load_past_effects(self, run: str) -> Effects:
        """Return the counters that `save_past_effects` saved for a run. Most runs have none."""
        with contextlib.suppress(OSError, ValueError):
            return tuple(json.loads(self._past_effects_path(run).read_bytes()))
        return ()

    def _past_effects_path(self, run: str) -> Path:
        return self.directory / f"past-{hashlib.sha256(run.encode()).hexdigest()[:24]}"

    def compact(self, forget: Iterable[str] = ()) -> None:
        """Rewrite the file with only the open records and the newest done records.

        A done record is dropped regardless of its age if its run is in `forget`, or if it has a holder (see
        `record_open`).
        """
        self._require_lock()
        forgotten = set(forget)
        records = self.records()
        done_runs = [
            run for run, record in records.items() if record.done and run not in forgotten and not record.holder
        ]
        kept_runs = {run for run, record in records.items() if not record.done} | set(done_runs[-MAX_DONE_RECORDS:])
        self._replace(MAGIC + b"".join(encode_record(record) for run, record in records.items() if run in kept_runs))
        self._compacted_bytes = self.scan().end

    @property
    def needs_compaction(self) -> bool:
        """Whether the file, as last read, is large and has more than doubled since the last compaction."""
        return self._contents.end > max(_MIN_COMPACTION_BYTES, 2 * self._compacted_bytes)

    # ---- files

    def scan(self) -> JournalContents:
        """Return the current contents, reading only the bytes that were appended since the last call."""
        try:
            stat = os.stat(self._path)
            if stat.st_ino != self._read_inode:  # The file was replaced.
                self._close_reader()
                self._read_fd = os.open(self._path, os.O_RDONLY | os.O_CLOEXEC)
                stat = os.fstat(self._read_fd)
                self._read_inode = stat.st_ino
            size = stat.st_size
            if self._contents.end == 0 or size < self._contents.end:
                self._contents = parse_journal(os.pread(self._read_fd, size, 0), self._path)
            elif size > self._contents.end:
                self._contents = self._contents.extended(
                    os.pread(self._read_fd, size - self._contents.end, self._contents.end)
                )
        except FileNotFoundError:
            self._close_reader()
        except ValueError as error:
            raise self._corruption_error(self._journal_path, str(error)) from None
        except OSError as error:
            raise self._io_error("read", error) from error
        return self._contents

    def _close_reader(self) -> None:
        if self._read_fd >= 0:
            os.close(self._read_fd)
        self._contents = JournalContents({}, 0)
        self._read_fd = -1
        self._read_inode = 0

    def _append(self, entry: bytes, *, sync: bool, open_records: int = 0) -> None:
        """Append an entry, after reserving space for it and for the done marks of `open_records` records."""
        self._require_lock()
        end = self.scan().end
        if end == 0:
            self._replace(MAGIC)
        elif self._has_sync_failed:
            # The kernel may have dropped the data, and a later sync would not say so. So write a new file.
            self._replace(os.pread(self._read_fd, end, 0))
        self._has_sync_failed = False
        end = self.scan().end
        try:
            fd = os.open(self._journal_path, os.O_RDWR | os.O_CLOEXEC)
            try:
                if os.fstat(fd).st_size > end:
                    os.ftruncate(fd, end)  # Remove the remains of a torn write.
                if open_records:
                    portability.reserve(fd, end, len(entry) + open_records * _RESERVED_BYTES_PER_OPEN_RECORD)
                written_bytes = 0
                while written_bytes < len(entry):  # After a partial write, the next one raises the reason.
                    written_bytes += os.pwrite(fd, entry[written_bytes:], end + written_bytes)
                if sync:
                    self._has_sync_failed = True
                    portability.fdatasync(fd)
                    self._has_sync_failed = False
            finally:
                os.close(fd)
        except OSError as error:
            raise self._io_error("write", error) from error

    def _replace(self, content: bytes) -> None:
        temporary = self.directory / "journal.new"
        reserved_bytes = len(self._contents.unfinished) * _RESERVED_BYTES_PER_OPEN_RECORD
        try:
            write_synced(temporary, content)
            if reserved_bytes:
                with temporary.open("r+b") as file:
                    portability.reserve(file.fileno(), len(content), reserved_bytes)
            os.replace(temporary, self._journal_path)
            sync_directory(self.directory)
        except OSError as error:
            raise self._io_error("write", error) from error

    def _require_lock(self) -> None:
        if not self._is_locked:
            raise RuntimeError("writing to the undo journal requires its lock")

    def _io_error(self, operation: str, error: OSError) -> HostEnvironmentError:
        message = f"cannot {operation} the undo journal in {self.directory}: {error.strerror or error}"
        if error.errno in DISK_FULL_ERRNOS:
            return DiskFull(message)
        return HostEnvironmentError(message, hint="make the folder writable for this user, and check its disk")

    def _corruption_error(self, path: Path, problem: str) -> DataCorrupt:
        return DataCorrupt(
            f"the undo journal {path} is damaged: {problem}",
            hint="faults from before the restart may still be active: check the proxies and the network of this "
            f"machine, revert what you find, then move {path} away and start again",
        )
