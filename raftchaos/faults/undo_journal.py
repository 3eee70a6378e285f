"""The undo journal: what must be reverted is on disk before anything is done.

One directory holds it: `journal` (append-only records), `lock` (flock; main holds it from its check to the end of an
injection, the reaper while it reverts; helper processes inherit it), `epoch` (raised by any process that reverts
records of a live main, so that main notices) and `past-…` (what a run that is switched on and off has done). Everything
here is synchronous and small: the reaper imports it.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import json
import os
import time
from collections.abc import Iterable, Iterator, Mapping, Set
from pathlib import Path
from typing import Final

from raftchaos.errors import DataCorrupt, MachineUnusable
from raftchaos.faults.undo_notes import UndoNotes
from raftchaos.faults.undo_records import (
    MAGIC,
    Effects,
    Scan,
    Step,
    UndoRecord,
    done_entry,
    entries_of,
    open_entry,
    scan,
)
from raftchaos.files import open_lock, sync_folder, write_new
from raftchaos.identity.private import check_writers

DONE_KEPT: Final = 200
"""Done records that a compaction keeps: their effects may not have been reported yet."""
_COMPACT_BYTES: Final = 256 * 1024
_EPOCH_DIGITS: Final = 20
_POLL: Final = 0.01


class LockTimeout(TimeoutError):
    """Another process holds the undo journal's lock."""


class UndoJournal:
    """One process's access to the undo journal of a data directory.

    Methods that write say so and need the lock (`lock` or `try_lock`). Raises `DataCorrupt` when the file does not pass
    its checks, `MachineUnusable` when it cannot be written, or others may write to the data directory: the steps in the
    journal are carried out, usually by root.
    """

    def __init__(self, data_dir: Path) -> None:
        self.directory = data_dir / "undo"
        self._journal = self.directory / "journal"
        self._path = os.fspath(self._journal)
        self._epoch = self.directory / "epoch"
        self._seen = Scan({}, 0)
        self._seen_fd, self._seen_inode = -1, 0
        """The file that was read last. It stays open, so that no other one gets its inode number."""
        self._epoch_fd = -1
        self._compacted = 0
        """Bytes that the last compaction left."""
        if data_dir.exists():
            check_writers(data_dir)
        try:
            self._lock_fd = open_lock(self.directory / "lock")
        except OSError as error:
            raise self._unusable("open", error) from error
        self._held = False
        self._notes = UndoNotes(data_dir)

    # ---- the lock

    @property
    def lock_fd(self) -> int:
        """The lock's file descriptor: pass it to a helper process that continues an injection, so that the lock is held
        as long as the helper lives."""
        return self._lock_fd

    @property
    def held(self) -> bool:
        """Whether this process has the lock."""
        return self._held

    def try_lock(self) -> bool:
        """Take the lock if it is free. Never waits."""
        if self._held:
            raise RuntimeError("this process has the undo journal's lock already")
        try:
            fcntl.flock(self._lock_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        self._held = True
        return True

    def try_lock_for(self, timeout: float) -> bool:
        """Take the lock if it is free within `timeout` seconds."""
        deadline = time.monotonic() + timeout
        while not self.try_lock():
            if time.monotonic() >= deadline:
                return False
            time.sleep(_POLL)
        return True

    def unlock(self) -> None:
        """Release the lock."""
        self._held = False
        fcntl.flock(self._lock_fd, fcntl.LOCK_UN)

    @contextlib.contextmanager
    def lock(self, timeout: float) -> Iterator[None]:
        """Hold the lock; waits at most `timeout` seconds for it, then raises `LockTimeout`."""
        if not self.try_lock_for(timeout):
            raise LockTimeout(f"another process holds {self.directory / 'lock'}")
        try:
            yield
        finally:
            self.unlock()

    def close(self) -> None:
        """Close the files. This frees the lock, unless a helper process inherited it."""
        os.close(self._lock_fd)
        if self._epoch_fd >= 0:
            os.close(self._epoch_fd)
        self._let_go()

    # ---- the epoch

    @property
    def epoch(self) -> int:
        """How often somebody undid records that their main may still have believed to be open."""
        try:
            if self._epoch_fd < 0:  # the file is written in place, so it stays the same one
                self._epoch_fd = os.open(self._epoch, os.O_RDONLY | os.O_CLOEXEC)
            text = os.pread(self._epoch_fd, 100, 0)
        except FileNotFoundError:
            return 0
        except OSError as error:
            raise self._unusable("read", error) from error
        if not text.strip(b"\0"):
            return 0  # created, never written: after a power cut, which no main survived
        if len(text) != _EPOCH_DIGITS + 1 or not text[:-1].isdigit():
            raise self._corrupt(self._epoch, "found no number in it")
        return int(text)

    def raise_epoch(self) -> int:
        """Raise it by one (needs the lock). Returns the new one."""
        self._need_lock()
        epoch = self.epoch + 1
        # Written in place within one sector, so that it works on a full disk.
        fd = os.open(self._epoch, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            os.pwrite(fd, b"%0*d\n" % (_EPOCH_DIGITS, epoch), 0)
        finally:
            os.close(fd)
        return epoch

    # ---- records

    def records(self) -> dict[str, UndoRecord]:
        """The newest record of every run, from the file as it is now. Cheap while the file does not change."""
        return self.scan().records

    def open_records(self) -> list[UndoRecord]:
        """What is not reverted yet, oldest first."""
        return list(self.scan().unfinished.values())

    def record_open(self, run: str, kind: str, plan: Iterable[Step], holder: str = "") -> None:
        """Record what will have to be reverted; on disk when this returns (needs the lock). `holder`: see `UndoRecord`;
        such a record is only written, for other processes to read: its faults end with their process and its lease.

        Raises `ValueError` for a run that was opened before: a run is injected once.
        """
        record = UndoRecord(run, self.epoch, kind, tuple(plan), holder=holder)
        if run in self.records():
            raise ValueError(f"the run {run} is in the undo journal already")
        self._append(open_entry(record), sync=not holder)
        if not holder:
            self._notes.keep(record)

    def recover(self, timeout: float) -> None:
        """Record again what was open in an earlier journal here that somebody has deleted, and note from now on what is
        open. Waits as long for the lock, then raises `LockTimeout`."""
        self._notes.begin()
        if not self._notes.left():
            return
        with self.lock(timeout):
            known = self.records()
            for record in self._notes.left():
                if record.run not in known:
                    self.record_open(record.run, record.kind, record.plan, record.holder)
                elif known[record.run].done:
                    self._notes.drop(record.run)

    def mark_done(self, run: str, effects: Effects, by: str) -> bool:
        """Mark a run as done (needs the lock). False if it was marked before, or never opened."""
        return run in self.mark_all_done({run: effects}, by)

    def mark_all_done(self, done: Mapping[str, Effects], by: str) -> Set[str]:
        """Mark runs as done, in one write (needs the lock). Returns those that were open until now.

        Not synced: a power cut that loses the marks also ends the machine's faults, and reverting is idempotent.
        """
        unfinished = self.scan().unfinished
        were_open = {run: effects for run, effects in done.items() if run in unfinished}
        if were_open:
            self._append(b"".join(done_entry(run, effects, by) for run, effects in were_open.items()), sync=False)
            for run in were_open:
                self._notes.drop(run)
                with contextlib.suppress(OSError):
                    self._past(run).unlink()
        return were_open.keys()

    def keep_past(self, run: str, effects: Effects) -> None:
        """Keep what a run that is switched on and off did until it was last off: a process that reverts it without main
        adds that to its effects. Needs no lock, as only main writes it. On a full disk the earlier counts stay."""
        with contextlib.suppress(OSError):
            fd = os.open(self._past(run), os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
            with open(fd, "wb", buffering=0) as file:
                file.write(json.dumps(effects).encode() + b"\n")  # counts only grow, so the old text is not longer

    def past(self, run: str) -> Effects:
        """What `keep_past` kept for a run; nothing for most."""
        with contextlib.suppress(OSError, ValueError):
            return tuple(json.loads(self._past(run).read_bytes()))
        return ()

    def _past(self, run: str) -> Path:
        return self.directory / f"past-{hashlib.sha256(run.encode()).hexdigest()[:24]}"

    def compact(self, forget: Iterable[str] = ()) -> None:
        """Rewrite the file (needs the lock) with the open records, and the newest done ones except those of runs in
        `forget`. Completed records that belong to a process (`holder`) are dropped."""
        self._need_lock()
        gone = set(forget)
        records = self.records()
        done = [run for run, record in records.items() if record.done and run not in gone and not record.holder]
        kept = {run for run, record in records.items() if not record.done} | set(done[-DONE_KEPT:])
        self._replace(MAGIC + b"".join(entries_of(record) for run, record in records.items() if run in kept))
        self._compacted = self.scan().end

    @property
    def oversized(self) -> bool:
        """Whether a compaction is worth it, as of the last look. Records that the last one had to keep do not count."""
        return self._seen.end > max(_COMPACT_BYTES, 2 * self._compacted)

    # ---- files

    def scan(self) -> Scan:
        """The present content. Reads only what was appended since the last look."""
        try:
            found = os.stat(self._path)
            if found.st_ino != self._seen_inode:  # the file was replaced
                self._let_go()
                self._seen_fd = os.open(self._path, os.O_RDONLY | os.O_CLOEXEC)
                found = os.fstat(self._seen_fd)
                self._seen_inode = found.st_ino
            size = found.st_size
            if self._seen.end == 0 or size < self._seen.end:
                self._seen = scan(os.pread(self._seen_fd, size, 0), self._path)
            elif size > self._seen.end:
                self._seen = self._seen.after(os.pread(self._seen_fd, size - self._seen.end, self._seen.end))
        except FileNotFoundError:
            self._let_go()
        except ValueError as error:
            raise self._corrupt(self._journal, str(error)) from None
        except OSError as error:
            raise self._unusable("read", error) from error
        return self._seen

    def _let_go(self) -> None:
        if self._seen_fd >= 0:
            os.close(self._seen_fd)
        self._seen, self._seen_fd, self._seen_inode = Scan({}, 0), -1, 0

    def _append(self, entry: bytes, *, sync: bool) -> None:
        self._need_lock()
        end = self.scan().end
        if end == 0:
            self._replace(MAGIC)
            end = self.scan().end
        try:
            fd = os.open(self._journal, os.O_RDWR | os.O_CLOEXEC)
            try:
                if os.fstat(fd).st_size > end:
                    os.ftruncate(fd, end)  # the torn end of a write that never finished
                if os.pwrite(fd, entry, end) != len(entry):
                    raise OSError("the disk took a part of the record only")
                if sync:
                    os.fdatasync(fd)
            finally:
                os.close(fd)
        except OSError as error:
            raise self._unusable("write", error) from error

    def _replace(self, content: bytes) -> None:
        new = self.directory / "journal.new"
        try:
            write_new(new, content)
            os.replace(new, self._journal)
            sync_folder(self.directory)
        except OSError as error:
            raise self._unusable("write", error) from error

    def _need_lock(self) -> None:
        if not self._held:
            raise RuntimeError("the undo journal is written under its lock only")

    def _unusable(self, what: str, error: OSError) -> MachineUnusable:
        return MachineUnusable(
            f"cannot {what} the undo journal in {self.directory}: {error.strerror or error}",
            hint="make the folder writable for this user and see that its disk is not full",
        )

    def _corrupt(self, path: Path, found: str) -> DataCorrupt:
        return DataCorrupt(
            f"the undo journal {path} is damaged: {found}",
            hint="faults of an earlier start may be active: look at the proxies and the network of this machine, "
            f"revert what you find, then move {path} away and start again",
        )
