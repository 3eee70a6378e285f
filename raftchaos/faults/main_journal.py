"""The main process's asynchronous access to the undo journal.

A single thread performs all file I/O, and may hang for as long as the disk does. The event loop never blocks on it, and
reverted runs are marked done once the disk responds.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

from raftchaos import limits
from raftchaos.clock import Clock
from raftchaos.errors import DataCorrupt, MachineUnusable, RaftchaosError, Refused
from raftchaos.faults.undo_journal import UndoJournal
from raftchaos.faults.undo_records import Effects, Scan, Step
from raftchaos.subprocesses.shielded import shielded

_UNDO_LOCK_WAIT: Final = 5.0
"""How long the main process waits for the lock, which the reaper holds while it reverts."""
_UNDO_LOOK: Final = 0.1
"""The shortest interval between two reads of the changes made by other processes."""

_LOCK_POLL: Final = 0.01


class MainJournal:
    """An asyncio wrapper of `UndoJournal` with a cached snapshot. Raises `DataCorrupt` if the file is damaged."""

    def __init__(self, data_dir: Path, clock: Clock) -> None:
        self._file = UndoJournal(data_dir)
        self._clock = clock
        self._thread = ThreadPoolExecutor(1, "undo-journal")
        self._gate = asyncio.Lock()
        self._work: asyncio.Future[Any] | None = None
        """The write that the holder of `_writer_lock` has submitted to the thread."""
        self._seen = self._file.scan()
        self._epoch = self._file.epoch
        self.left_behind = frozenset(self._seen.unfinished)
        """The runs of earlier incarnations that were still open when this process started."""
        self._stuck: asyncio.Future[Any] | None = None
        """The write that was in progress when `mark_done` timed out."""
        self._looking: asyncio.Future[bool] | None = None
        self._look_at = 0.0
        self._damage: DataCorrupt | None = None
        self._marks: dict[str, Effects] = {}
        """The effects of the runs that are reverted but not yet marked done."""
        self.on_change: Callable[[], None] = lambda: None
        """Called when another process has written to the journal."""

    @property
    def lock_fd(self) -> int:
        """See `UndoJournal.lock_fd`."""
        return self._file.lock_fd

    # ---- reading

    @property
    def seen(self) -> Scan:
        """The cached contents, including this process's writes. Reading a stale cache starts a background refresh."""
        if self._damage is not None:
            raise self._damage
        loop = asyncio.get_running_loop()
        if self._looking is None and loop.time() >= self._look_at:
            self._looking = loop.run_in_executor(self._thread, self._look)
            self._looking.add_done_callback(self._has_looked)
        return self._seen

    @property
    def epoch(self) -> int:
        """The cached `UndoJournal.epoch`. It is guaranteed to be current only while the lock is held."""
        return self._epoch

    def _look(self) -> bool:
        """Read the journal and its epoch, and return whether either has changed."""
        old_contents = self._seen
        old_epoch = self._epoch
        self._seen, self._epoch = self._file.scan(), self._file.epoch
        return self._seen is not old_contents or self._epoch != old_epoch

    def _has_looked(self, refresh: asyncio.Future[bool]) -> None:
        self._looking = None
        self._look_at = refresh.get_loop().time() + _UNDO_LOOK
        if refresh.cancelled():
            return
        error = refresh.exception()
        if isinstance(error, DataCorrupt):
            self._damage = error
        if error is not None or refresh.result():  # After a read error, the cached contents remain.
            self.on_change()

    # ---- writing

    @contextlib.asynccontextmanager
    async def locked(self) -> AsyncIterator[None]:
        """Hold the journal's lock exclusively for the current task, with the cache up to date."""
        async with self.turn():
            await self._under_lock(lambda: None)
            yield

    @contextlib.asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        """Make the current task this process's only writer. Its first write takes the journal's lock.

        If the task is canceled during a write, both locks are held until that write finishes, because concurrent writes
        would corrupt the file.
        """
        await self._gate.acquire()
        try:
            yield
        finally:
            if self._work is None or self._work.done():
                self._give_back()
            else:
                self._work.add_done_callback(lambda _: self._give_back())

    async def record_open(self, run: str, kind: str, plan: Iterable[Step], holder: str = "") -> None:
        """Write the pending done marks, and then a new record. Call this within `locked` or `exclusive_writer`."""
        marks = dict(self._marks)

        def write() -> None:
            self._file.mark_all_done(marks, "main")
            self._file.record_open(run, kind, plan, holder)

        await self._under_lock(write)
        self._have_marked(marks)

    async def mark_done(self, run: str, effects: Effects) -> Effects:
        """Mark a run as done, together with all pending marks.

        Returns the effects as the journal has them, since another process may have marked the run first.

        Raises:
            RaftchaosError: If the write takes longer than `limits.UNDO_WRITE`. The mark is then written later, at the
                latest before the next run is opened.
        """
        self._marks[run] = effects
        if self._stuck is not None and not self._stuck.done():
            raise self._no_answer()
        try:
            async with asyncio.timeout(limits.UNDO_WRITE), self.turn():
                if run in self._marks:
                    marks = dict(self._marks)
                    await self._under_lock(lambda: self._file.mark_all_done(marks, "main"))
                    self._have_marked(marks)
        except TimeoutError:
            self._stuck = self._work
            raise self._no_answer() from None
        return self._seen.reverted.get(run, effects)

    async def keep_past(self, run: str, effects: Effects) -> None:
        """Call `UndoJournal.save_past_effects`, unless the run is already marked done."""

        def save() -> None:
            with contextlib.suppress(RaftchaosError):
                if run in self._file.scan().unfinished:
                    self._file.keep_past(run, effects)

        await asyncio.get_running_loop().run_in_executor(self._thread, save)

    async def compact(self, forget: Iterable[str]) -> bool:
        """Compact the file if it is large enough, dropping the done records of `forget`. Returns whether it was."""
        if not self._file.oversized:
            return False
        forgotten = tuple(forget)
        async with self.turn():
            await self._under_lock(lambda: self._file.compact(forgotten))
        return True

    def close(self) -> None:
        """Close the files."""
        self._thread.shutdown(wait=False, cancel_futures=True)
        self._file.close()

    # ---- helpers

    def _no_answer(self) -> MachineUnusable:
        return MachineUnusable(f"the disk of the undo journal has not responded for {limits.UNDO_WRITE:g} s")

    def _give_back(self) -> None:
        if self._file.held:
            self._file.unlock()
        self._gate.release()

    async def _under_lock(self, write: Callable[[], object]) -> None:
        """Take the lock if necessary and call `write`, in a single job because thread switches are slow."""
        deadline = self._clock.boot() + _UNDO_LOCK_WAIT
        while True:
            self._work = asyncio.get_running_loop().run_in_executor(self._thread, self._try, write)
            if await shielded(self._work):
                return
            if self._clock.boot() > deadline:
                raise Refused(f"another process holds the undo journal for {_UNDO_LOCK_WAIT:g} s")
            await asyncio.sleep(_LOCK_POLL)

    def _try(self, write: Callable[[], object]) -> bool:
        if not self._file.held and not self._file.try_lock():
            return False
        try:
            write()
        finally:
            with contextlib.suppress(RaftchaosError):  # The next write reports the error.
                self._look()
        return True

    def _have_marked(self, marks: dict[str, Effects]) -> None:
        for run in marks:
            self._marks.pop(run, None)
