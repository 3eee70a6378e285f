"""`ReaperJournal` does all file I/O in one thread and caches the open records, so a hung disk blocks no revert."""

from __future__ import annotations

import logging
from concurrent.futures import Executor, Future
from typing import Final

from raftchaos.errors import DataCorrupt, HostEnvironmentError, RaftchaosError, UnsupportedFormat
from raftchaos.faults.undo_journal import UndoJournal
from raftchaos.faults.undo_records import UndoRecord
from raftchaos.faults.undoer import Reverter

log = logging.getLogger("raftchaos.reaper")

LOCK_POLL_SECONDS: Final = 0.01
DISK_TIMEOUT_SECONDS: Final = 0.25
"""After this time the disk counts as hung, and the reaper stops waiting for it until it has responded."""


class ReaperJournal:
    """The reaper's access to the undo journal, with timeouts. `thread` must run one call at a time."""

    def __init__(self, journal: UndoJournal, undoer: Reverter, thread: Executor) -> None:
        self._journal = journal
        self._reverter = undoer
        self._thread = thread
        self._cached_records: list[UndoRecord] = []
        self._reading: Future[list[UndoRecord]] | None = None
        self._writing: Future[None] | None = None
        self.read_problem: str | None = None
        """The reason why the last read failed, in which case the cached records are stale or missing."""
        self.is_damaged = False
        """Whether the journal is corrupt or has an unsupported format, which needs manual repair."""

    def open_records(self) -> list[UndoRecord]:
        """Return the records that are not yet reverted, oldest first. Falls back to the last successful read."""
        problem = None
        was_pending = self._reading is not None
        if self._reading is None:
            self._reading = self._thread.submit(self._journal.open_records)
        try:
            self._cached_records = self._reading.result(0.0 if was_pending else DISK_TIMEOUT_SECONDS)
        except TimeoutError:
            problem = "the disk of the undo journal is not responding"
        except RaftchaosError as error:
            problem = str(error)
            self._reading = None
            self.is_damaged = isinstance(error, DataCorrupt | UnsupportedFormat)
        else:
            self._reading = None
            self.is_damaged = False
            if was_pending:  # The result of an earlier request may be stale.
                return self.open_records()
        if problem and problem != self.read_problem:
            log.error("%s; %d open records are known", problem, len(self._cached_records))
        self.read_problem = problem
        return [record for record in self._cached_records if record.run not in self._reverter.unmarked]

    @property
    def is_writing(self) -> bool:
        """Whether the thread is still writing. It holds the journal's lock until it has finished."""
        return self._writing is not None and not self._writing.done()

    def mark_done(self) -> str | None:
        """Increment the epoch, mark the reverted runs done and release the lock. Returns the problem, or None."""
        timeout = 0.0 if self.is_writing else DISK_TIMEOUT_SECONDS
        if self._writing is None or self._writing.done():
            self._writing = self._thread.submit(self._write)
        try:
            self._writing.result(timeout)
        except TimeoutError:
            return "it is reverted, but this could not be recorded: the disk is not responding"
        except RaftchaosError as error:
            return f"it is reverted, but this could not be recorded: {error}"
        return None

    def _write(self) -> None:
        if not (self._journal.is_locked or self._journal.try_lock()):
            raise HostEnvironmentError("another process holds the undo journal")
        try:
            self._reverter.mark_done()
        finally:
            self._journal.unlock()
