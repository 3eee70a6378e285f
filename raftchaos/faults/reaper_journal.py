"""The reaper's access to the undo journal: one thread touches the files, and may hang as long as the disk does.

The open records are read several times a second, so that they are known when the disk stops answering.
"""

from __future__ import annotations

import logging
from concurrent.futures import Executor, Future
from typing import Final

from raftchaos.errors import DataCorrupt, MachineUnusable, RaftchaosError, UnsupportedFormat
from raftchaos.faults.undo_journal import UndoJournal
from raftchaos.faults.undo_records import UndoRecord
from raftchaos.faults.undoer import Undoer

log = logging.getLogger("raftchaos.reaper")

LOCK_POLL: Final = 0.01
PATIENCE: Final = 0.25
"""Seconds that the disk has to answer. After that it hangs: nobody waits for it any more until it has answered."""


class ReaperJournal:
    """Reads open records, and marks them. `thread` runs one call at a time."""

    def __init__(self, journal: UndoJournal, undoer: Undoer, thread: Executor) -> None:
        self._journal = journal
        self._undoer = undoer
        self._thread = thread
        self._known: list[UndoRecord] = []
        self._reading: Future[list[UndoRecord]] | None = None
        self._writing: Future[None] | None = None
        self.problem: str | None = None
        """Why what is open is known only as it was last read, or not at all."""
        self.damaged = False
        """The journal cannot be read: a person must look."""

    def open_records(self) -> list[UndoRecord]:
        """What is to be reverted, oldest first: from the file as it is now, or as it was last read."""
        problem = None
        late = self._reading is not None
        if self._reading is None:
            self._reading = self._thread.submit(self._journal.open_records)
        try:
            self._known = self._reading.result(0.0 if late else PATIENCE)
        except TimeoutError:
            problem = "the disk of the undo journal does not answer"
        except RaftchaosError as error:
            problem, self._reading = str(error), None
            self.damaged = isinstance(error, DataCorrupt | UnsupportedFormat)
        else:
            self._reading, self.damaged = None, False
            if late:  # that answer is as old as the question
                return self.open_records()
        if problem and problem != self.problem:
            log.error("%s; known are %d open records", problem, len(self._known))
        self.problem = problem
        return [record for record in self._known if record.run not in self._undoer.off]

    @property
    def writing(self) -> bool:
        """The thread still writes, and holds the journal's lock until it has finished."""
        return self._writing is not None and not self._writing.done()

    def write_down(self) -> str | None:
        """Have the thread raise the epoch, mark what is off, and release the lock. Returns why not yet, or None."""
        patience = 0.0 if self.writing else PATIENCE
        if self._writing is None or self._writing.done():
            self._writing = self._thread.submit(self._write)
        try:
            self._writing.result(patience)
        except TimeoutError:
            return "it is reverted, and that is not recorded: the disk does not answer"
        except RaftchaosError as error:
            return f"it is reverted, and that is not recorded: {error}"
        return None

    def _write(self) -> None:
        if not (self._journal.held or self._journal.try_lock()):
            raise MachineUnusable("another process holds the undo journal")
        try:
            self._undoer.mark()
        finally:
            self._journal.unlock()
