"""The main process's asynchronous access to the undo journal, the file that records how to revert each fault.

The journal has a record for each run. A *done mark* is the journal entry that closes a record. It stores the run's
effects. Other processes can also revert runs, in particular the reaper. The journal's epoch counts how often they have
done so.

A single thread performs all file I/O, and may hang for as long as the disk does. The event loop never blocks on that
thread, and done marks are written once the disk responds.

A write needs two locks, in this order: `_writer_lock` excludes the other asyncio tasks of this process, and the
journal's lock, a file lock, excludes other processes. `_release` gives up both. Only `_refresh` changes the cached
contents and epoch. It runs on the I/O thread, and the event loop only reads them.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

from raftchaos.common.errors import DataCorrupt, HostEnvironmentError, RaftchaosError, Refused
from raftchaos.common.system.clock import Clock
from raftchaos.common.system.threads import shielded
from raftchaos.faults.journal.records import Effects, JournalContents, UndoStep
from raftchaos.faults.journal.store import UndoJournal

UNDO_WRITE_TIMEOUT: Final = 1.0
"""The disk counts as hung if one write to the undo journal takes longer. A revert then counts as not done."""
_LOCK_TIMEOUT_SECONDS: Final = 5.0
"""How long the main process waits for the journal's lock, which the reaper holds while it reverts."""
_REFRESH_INTERVAL_SECONDS: Final = 0.1
"""The shortest interval between two reads of the changes made by other processes."""

_LOCK_POLL_SECONDS: Final = 0.01


class AsyncUndoJournal:
    """An asyncio wrapper of `UndoJournal` with a cached snapshot. Raises `DataCorrupt` if the file is damaged."""

    def __init__(self, data_dir: Path, clock: Clock) -> None:
        self._file = UndoJournal(data_dir)
        self._clock = clock
        self._thread = ThreadPoolExecutor(1, "undo-journal")
        self._writer_lock = asyncio.Lock()
        self._current_write: asyncio.Future[Any] | None = None
        """The write that the holder of `_writer_lock` has submitted to the thread."""
        self._write_submitted_at: float | None = None
        """The loop's time at that submission. The thread resets it to None, since a busy loop hears of the end late."""
        self._contents = self._file.scan()
        self._epoch = self._file.epoch
        self.leftover_runs = frozenset(self._contents.unfinished)
        """The runs whose records were still open when this process started."""
        self._stalled_write: asyncio.Future[Any] | None = None
        """The write that was in progress when `mark_done` timed out."""
        self._current_refresh: asyncio.Future[bool] | None = None
        self._next_refresh_at = 0.0
        self._corruption: DataCorrupt | None = None
        self._pending_marks: dict[str, Effects] = {}
        """The effects of the runs that are reverted but not yet marked done."""
        self.on_change: Callable[[], None] = lambda: None
        """Called when another process has written to the journal."""

    @property
    def lock_fd(self) -> int:
        """The file descriptor of the journal's lock. See `UndoJournal.lock_fd`."""
        return self._file.lock_fd

    # ---- reading

    @property
    def contents(self) -> JournalContents:
        """The cached contents, including this process's writes. Reading a stale cache starts a background refresh."""
        if self._corruption is not None:
            raise self._corruption
        loop = asyncio.get_running_loop()
        if self._current_refresh is None and loop.time() >= self._next_refresh_at:
            self._current_refresh = loop.run_in_executor(self._thread, self._refresh)
            self._current_refresh.add_done_callback(self._on_refreshed)
        return self._contents

    @property
    def epoch(self) -> int:
        """The cached `UndoJournal.epoch`. It is guaranteed to be current only while the journal's lock is held."""
        return self._epoch

    def _refresh(self) -> bool:
        """Read the journal and its epoch, and return whether either has changed."""
        # Either read can fail, and then neither cached value may change.
        contents = self._file.scan()
        epoch = self._file.epoch
        has_changed = contents is not self._contents or epoch != self._epoch
        self._contents = contents
        self._epoch = epoch
        return has_changed

    def _on_refreshed(self, refresh: asyncio.Future[bool]) -> None:
        self._current_refresh = None
        self._next_refresh_at = refresh.get_loop().time() + _REFRESH_INTERVAL_SECONDS
        if refresh.cancelled():
            return
        error = refresh.exception()
        if isinstance(error, DataCorrupt):
            self._corruption = error
        if error is not None or refresh.result():  # After a read error, the cached contents remain.
            self.on_change()

    # ---- writing

    @contextlib.asynccontextmanager
    async def locked(self) -> AsyncIterator[None]:
        """Hold the journal's lock for the current asyncio task, and bring the cache up to date."""
        async with self.exclusive_writer():
            # An empty write takes the lock and refreshes the cache.
            await self._write_under_lock(lambda: None)
            yield

    @contextlib.asynccontextmanager
    async def exclusive_writer(self) -> AsyncIterator[None]:
        """Make the current asyncio task this process's only writer. Its first write takes the journal's lock.

        If the task is cancelled during a write, `_writer_lock` and the journal's lock are held until that write
        finishes, because concurrent writes would corrupt the file.
        """
        await self._writer_lock.acquire()
        try:
            yield
        finally:
            if self._current_write is None or self._current_write.done():
                self._release()
            else:
                self._current_write.add_done_callback(lambda _: self._release())

    async def record_open(self, run: str, kind: str, plan: Iterable[UndoStep], holder: str = "") -> None:
        """Write the pending done marks, and then a new record. Call this within `locked` or `exclusive_writer`."""
        marks = dict(self._pending_marks)

        def write() -> None:
            self._file.mark_all_done(marks, "main")
            self._file.record_open(run, kind, plan, holder)

        await self._write_under_lock(write)
        self._clear_pending_marks(marks)

    async def mark_done(self, run: str, effects: Effects) -> Effects:
        """Mark a run as done, and write all other pending done marks too.

        Returns the effects that the journal stores for the run. They can differ from `effects` if another process
        marked the run first.

        Raises:
            RaftchaosError: If the disk hangs, or other writers keep the journal for too long. The mark is then written
                later, at the latest before the next record is opened.
        """
        self._pending_marks[run] = effects
        if self._stalled_write is not None and not self._stalled_write.done():
            raise self._disk_timeout_error()
        async with self._bounded_wait(), self.exclusive_writer():
            if run in self._pending_marks:
                marks = dict(self._pending_marks)
                await self._write_under_lock(lambda: self._file.mark_all_done(marks, "main"))
                self._clear_pending_marks(marks)
        return self._contents.reverted.get(run, effects)

    async def save_past_effects(self, run: str, effects: Effects) -> None:
        """Save the effects that an active run has had so far. Does nothing if the run is already marked done.

        See `UndoJournal.save_past_effects`.
        """

        def save() -> None:
            with contextlib.suppress(RaftchaosError):  # The next write reports that the journal is unreadable.
                if run in self._file.scan().unfinished:
                    self._file.save_past_effects(run, effects)

        await asyncio.get_running_loop().run_in_executor(self._thread, save)

    async def compact(self, forget: Iterable[str]) -> bool:
        """Compact the file if it is large enough, and return whether it was compacted.

        The records of the runs in `forget` are dropped if they are marked done.
        """
        if not self._file.needs_compaction:
            return False
        forgotten = tuple(forget)
        async with self.exclusive_writer():
            await self._write_under_lock(lambda: self._file.compact(forgotten))
        return True

    def close(self) -> None:
        """Close the files."""
        self._thread.shutdown(wait=False, cancel_futures=True)
        self._file.close()

    # ---- helpers

    @contextlib.asynccontextmanager
    async def _bounded_wait(self) -> AsyncIterator[None]:
        """End the block with a `RaftchaosError` if any task's write hangs, or if the block waits too long for its turn.

        An injection holds both locks, so a long wait for them says nothing about the disk.
        """
        loop = asyncio.get_running_loop()
        timeout = asyncio.timeout(_LOCK_TIMEOUT_SECONDS)
        has_disk_hung = False
        timer: asyncio.TimerHandle

        def check_disk() -> None:
            nonlocal timer, has_disk_hung
            submitted_at = self._write_submitted_at
            write_seconds = 0.0 if submitted_at is None else loop.time() - submitted_at
            if write_seconds < UNDO_WRITE_TIMEOUT:
                timer = loop.call_later(UNDO_WRITE_TIMEOUT - write_seconds, check_disk)
            elif not timeout.expired():
                has_disk_hung = True
                self._stalled_write = self._current_write
                timeout.reschedule(loop.time())

        timer = loop.call_later(UNDO_WRITE_TIMEOUT, check_disk)
        try:
            async with timeout:
                yield
        except TimeoutError:
            if has_disk_hung:
                raise self._disk_timeout_error() from None
            raise Refused(f"other writers have kept the undo journal busy for {_LOCK_TIMEOUT_SECONDS:g} s") from None
        finally:
            timer.cancel()

    def _disk_timeout_error(self) -> HostEnvironmentError:
        return HostEnvironmentError(f"the disk of the undo journal has not responded for {UNDO_WRITE_TIMEOUT:g} s")

    def _release(self) -> None:
        if self._file.is_locked:
            self._file.unlock()
        self._writer_lock.release()

    async def _write_under_lock(self, write: Callable[[], object]) -> None:
        """Take the journal's lock if necessary, and call `write`.

        Both happen in a single call to the I/O thread, because switching threads is slow.
        """
        deadline = self._clock.boot() + _LOCK_TIMEOUT_SECONDS
        loop = asyncio.get_running_loop()

        def attempt() -> bool:
            try:
                return self._try_write(write)
            finally:
                self._write_submitted_at = None

        while True:
            self._write_submitted_at = loop.time()
            self._current_write = loop.run_in_executor(self._thread, attempt)
            if await shielded(self._current_write):
                return
            if self._clock.boot() > deadline:
                raise Refused(f"another process has kept the undo journal locked for {_LOCK_TIMEOUT_SECONDS:g} s")
            await asyncio.sleep(_LOCK_POLL_SECONDS)

    def _try_write(self, write: Callable[[], object]) -> bool:
        """Call `write` on the I/O thread, or return False if another process has the journal's lock."""
        if not self._file.is_locked and not self._file.try_lock():
            return False
        try:
            write()
        finally:
            with contextlib.suppress(RaftchaosError):  # The next write reports the error.
                self._refresh()
        return True

    def _clear_pending_marks(self, marks: dict[str, Effects]) -> None:
        for run in marks:
            self._pending_marks.pop(run, None)
