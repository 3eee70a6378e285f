"""The simulated reaper, which runs the product's logic, and the main process's link to it."""

import asyncio
import math
from collections.abc import Callable
from concurrent.futures import Executor, Future
from typing import Any

from raftchaos.common.errors import RaftchaosError
from raftchaos.common.system.clock import Backoff
from raftchaos.faults.journal.reverter import Reverter
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.reaper.main import REAPER_LOCK_TIMEOUT, RETRY_BACKOFF_SECONDS, Reaper, ReaperJournal
from tests.simulation.process_loop import poll_until
from tests.simulation.seams import use_clock
lazy from tests.simulation.machine import Machine
lazy from tests.simulation.peer import PeerProcess

LOCK_POLL = 0.01
UNDO_POLL = 0.02


class WatchedMain:
    """The subset of `faults.machine.pid_watch.WatchedProcess` with which the reaper watches the main process."""

    pid = 0
    start = 0
    fd = -1

    def __init__(self, machine: Machine, main: PeerProcess | None) -> None:
        self.process = main
        self._machine = machine

    def alive(self) -> bool:
        return self.process is not None and not self.process.dead

    def kill(self) -> None:
        if self.process is not None and not self.process.dead:
            self._machine.world.note(self._machine.name, "the reaper kills main, which holds the undo journal")
            self._machine.kill_main(self.process)


class InlineExecutor(Executor):
    """An executor that runs its work synchronously."""

    def submit[T](self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        future: Future[T] = Future()
        try:
            future.set_result(fn(*args, **kwargs))
        except RaftchaosError as error:
            future.set_exception(error)
        return future


class ReaperProcess(Reaper):
    """The product's reaper, changed to poll a held lock, because the simulation's thread must not block."""

    def __init__(self, machine: Machine, main: PeerProcess | None, lease_end: float) -> None:
        self.machine = machine
        self.frozen = False
        self.dead = False
        self._main = WatchedMain(machine, main)  # type: ignore[assignment]
        self._lease_end = lease_end
        self._journal = UndoJournal(machine.folder)
        self._reverter = Reverter(self._journal, "reaper")
        self._journal_io = ReaperJournal(self._journal, self._reverter, InlineExecutor())
        self._expiry_handled = False
        self._overdue: set[str] = set()
        self._problems: dict[str, str] = {}
        self._retry_at = 0.0
        self._backoff = Backoff(*RETRY_BACKOFF_SECONDS)
        self._killed_main = False
        self._main_died_at = math.inf
        self._should_exit = False
        self._main_fd = -1
        self._blocked_since: float | None = None
        self._reap_at: float | None = None
        machine.world.at(machine.rng.uniform(0.01, 0.05), self._tick)

    @property
    def runs(self) -> bool:
        """Whether the reaper is alive and not frozen."""
        return not self.dead and not self.frozen and not self.machine.off

    @property
    def watched(self) -> PeerProcess | None:
        """The main process that this reaper watches."""
        return self._main.process  # type: ignore[attr-defined,no-any-return]

    @property
    def lease_end(self) -> float:
        """The end of the lease, as far as the reaper knows."""
        return self._lease_end

    def _tick(self) -> None:
        if self.dead:
            return
        pause = 0.05
        if self.runs:
            use_clock(self.machine.boot)
            self._check_once()
            if self._should_exit:
                self.end()
                return
            pause = max(self._select_timeout(), 0.002)
            if self._blocked_since is not None:
                pause = LOCK_POLL
            elif self._reap_at is not None:
                pause = UNDO_POLL
        self.machine.world.at(pause * self.machine.rng.uniform(1.0, 1.2), self._tick)

    def _reap(self, *, everything: bool) -> None:
        """Simulate the duration of the undo as a delay before its first step."""
        now = self.machine.boot()
        if self._reap_at is None:
            busy = self._journal_io.open_records()
            self._reap_at = now + (self.machine.rng.uniform(0.0, self.machine.slowest_undo) if busy else 0.0)
        if now < self._reap_at:
            self._retry_at = now
            return
        self._reap_at = None
        super()._reap(everything=everything)

    def _take_lock(self) -> bool:
        if self._journal.try_lock():
            self._blocked_since = None
            return True
        now = self.machine.boot()
        if self._blocked_since is None:
            self._blocked_since = now
        if now - self._blocked_since >= REAPER_LOCK_TIMEOUT:
            self._main.kill()
            if self._journal.try_lock():
                self._blocked_since = None
                return True
        return False

    def _schedule_retry(self, remaining: dict[str, str]) -> None:
        super()._schedule_retry(remaining)
        if self._blocked_since is not None:  # The product blocks on the lock, whereas this class polls it.
            self._retry_at = self.machine.boot()
            self._backoff.reset()

    def extend_lease(self, end: float) -> bool:
        """Receive a later end of the lease, and return whether it was accepted."""
        use_clock(self.machine.boot)
        return bool(self._handle_lease(end).get("ok"))

    def retire(self) -> bool:
        """Ask the reaper of a previous main process to exit, and return whether it will."""
        if not self._main.alive():
            self._should_exit = True
        return self._should_exit

    def end(self) -> None:
        """End the process and release its locks."""
        if not self.dead:
            self.dead = True
            self._journal.close()
            self.machine.reaper_gone(self)


class ReaperLink:
    """The `faults.runtime.executor.ReaperState` of one main process, which keeps a reaper running."""

    def __init__(self, machine: Machine, main: PeerProcess) -> None:
        self._machine = machine
        self._main = main
        self._reaper: ReaperProcess | None = None
        self._wanted_end = 0.0
        self._known_end = 0.0
        self._renewed = asyncio.Event()
        self.on_lease_confirmed: Callable[[], None] = lambda: None

    @property
    def running(self) -> bool:
        """Whether a reaper watches this main process."""
        return self._reaper is not None and not self._reaper.dead

    @property
    def lease_end(self) -> float:
        """The end of the lease that the reaper has confirmed."""
        return self._known_end if self.running else 0.0

    def on_renewed(self, end: float, epoch: int) -> None:
        """Queue the renewed lease for the reaper."""
        self._wanted_end = max(self._wanted_end, end)
        self._renewed.set()

    def on_lapsed(self, epoch: int) -> None:
        """Do nothing, since the reaper detects the expiry itself."""

    async def run(self, on_change: Callable[[], None]) -> None:
        """Keep a reaper running and send it each renewal of the lease."""
        while True:
            if not self.running:
                self._known_end = 0.0
                on_change()
                await self._find_or_start()
                on_change()
            elif self._wanted_end > self._known_end:
                await self._send_lease(on_change)
            else:
                self._renewed.clear()
                await poll_until(lambda: not self.running, 0.05, self._renewed)

    async def _find_or_start(self) -> None:
        await self._machine.wait(0.02, 0.15)
        reaper = self._machine.reaper
        if reaper is None:
            reaper = self._machine.start_reaper(self._wanted_end)
        if reaper.watched is self._main:
            self._reaper = reaper
            self._known_end = reaper.lease_end
        elif reaper.runs and reaper.retire():
            await self._machine.wait(0.02, 0.1)
            reaper.end()
        elif not reaper.runs:
            reaper.end()  # The main process kills an unresponsive reaper.

    async def _send_lease(self, on_change: Callable[[], None]) -> None:
        reaper = self._reaper
        end = self._wanted_end
        assert reaper is not None
        await self._machine.wait(0.0002, 0.005)
        if not reaper.runs:
            await asyncio.sleep(2.0)  # An unresponsive reaper is killed and replaced after this timeout.
            if not reaper.runs:
                reaper.end()
            return
        if reaper.extend_lease(end):
            renewed = self._known_end <= self._machine.boot()
            self._known_end = reaper.lease_end
            self.on_lease_confirmed()
            if renewed:
                on_change()
        else:
            await asyncio.sleep(0.1)
