"""The reaper: watches main and the lease; when main dies or the lease ends, it carries out the undo plans.

    python -m raftchaos.faults.reaper --data-dir D [--main-pid P --main-start T] [--lease-end E]

Only one runs at a time (it holds a lock in the data directory; a second one ends at once with exit code 75). It ends
when main is dead and everything is reverted, or when main is about to end and asks it to. It imports nothing heavy and
does nothing else, so that it works when everything else fails.
"""

from __future__ import annotations

import argparse
import contextlib
import fcntl
import logging
import math
import os
import selectors
import signal
import time
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

from raftchaos import limits, logs
from raftchaos.clock import Backoff
from raftchaos.errors import RaftchaosError
from raftchaos.faults.reaper_journal import LOCK_POLL, PATIENCE, ReaperJournal
from raftchaos.faults.reaper_socket import Answer, ControlSocket
from raftchaos.faults.undo_journal import UndoJournal
from raftchaos.faults.undo_records import UndoRecord
from raftchaos.faults.undoer import Undoer
from raftchaos.faults.watching import Watched, start_of
from raftchaos.files import open_lock

log = logging.getLogger("raftchaos.reaper")

ANOTHER_RUNS: Final = 75
_LOCK_PATIENCE: Final = 1.0  # longer than any check whether a reaper runs
_TICK: Final = 0.2  # timers of select ignore a suspend, the lease does not: so compare it this often
RETRIES: Final = (0.1, 1.0)  # the first and the longest pause before a revert is tried again
_REFUSED: Final = 30.0  # after main's death, how long a disk that refuses marks is tried again
_APART: Final = 32  # how many undo steps that may hang run at once


class Reaper:
    """The reaper of a data directory. `lease_end` is in seconds of CLOCK_BOOTTIME; 0.0 means that there is no lease."""

    def __init__(self, data_dir: Path, main: Watched, lease_end: float) -> None:
        self._data_dir = data_dir
        self._main = main
        self._lease_end = lease_end
        self._journal = UndoJournal(data_dir)
        self._disk = ThreadPoolExecutor(1, "disk")
        self._undoer = Undoer(self._journal, "reaper", ThreadPoolExecutor(_APART, "undo"))
        self._files = ReaperJournal(self._journal, self._undoer, self._disk)
        self._selector = selectors.DefaultSelector()
        self._control: ControlSocket | None = None
        self._settling: Future[ControlSocket] | None = None
        self._deaf = ""
        """Why there is no control socket, as the disk said last."""
        self._lapsed = False
        """The end of the present lease has been acted on."""
        self._overdue: set[str] = set()
        """Runs of leases that have ended which could not be reverted, or not be marked, yet."""
        self._problems: dict[str, str] = {}
        self._retry_at = 0.0
        self._backoff = Backoff(*RETRIES)
        self._killed = False
        self._died_at = math.inf
        self._leaving = False
        self._main_fd = main.fd
        if self._main_fd >= 0:
            self._selector.register(self._main_fd, selectors.EVENT_READ, lambda: None)

    def run(self, introduce: Callable[[], None]) -> None:
        """Watch until there is nothing left to watch. `introduce` writes down this process and main."""
        self._files.open_records()  # first of all: a disk whose writes hang can often still be read
        try:
            while True:
                self._hear(introduce)
                self._look()
                if self._leaving:
                    return
                for key, _ in self._selector.select(self._patience()):
                    key.data()
        finally:
            if self._control is not None:
                self._control.close()
            self._selector.close()
            self._journal.close()

    def _hear(self, introduce: Callable[[], None]) -> None:
        """Listen for messages as soon as the disk allows the socket: this never delays reverting."""
        if self._control is not None:
            return

        def settle() -> ControlSocket:
            introduce()
            return ControlSocket(self._data_dir)

        patience = 0.0 if self._settling is not None else PATIENCE
        if self._settling is None:
            self._settling = self._disk.submit(settle)
        try:
            self._control = self._settling.result(patience)
        except TimeoutError:
            return
        except OSError as error:
            if str(error) != self._deaf:
                log.error("main cannot reach its reaper: %s", error)
            self._settling, self._deaf = None, str(error)
        else:
            self._control.open(self._selector, self._take)

    def _look(self) -> None:
        """Check main, the lease and what is overdue, once."""
        now = boot_clock()
        dead = not self._main.alive()
        if dead and self._main_fd >= 0:
            self._selector.unregister(self._main_fd)  # otherwise it would wake us again and again
            self._main_fd = -1
        left = self._files.open_records()
        if dead or (now > self._lease_end and not self._lapsed):
            if now >= self._retry_at:
                self._reap(everything=True)
                left = self._files.open_records()
        elif self._overdue and now >= self._retry_at:
            self._reap(everything=self._lapsed)
        elif self._lapsed and self._due(left):
            self._reap(everything=True)  # opened by a main that has not noticed the end of its lease
        self._died_at = min(self._died_at, now) if dead else math.inf
        if dead and not left and (not self._overdue or self._gives_up(now)):
            # An unreadable journal may have open records, so stay; with a damaged one only a person can help.
            self._leaving = self._files.damaged or not self._files.problem

    def _gives_up(self, now: float) -> bool:
        """Whether all is off, but the disk has refused the marks for long: the next start then reverts it once more. A
        disk that hangs is waited for."""
        off = self._overdue <= self._undoer.off.keys()
        return off and now > self._died_at + _REFUSED and not self._files.writing

    def _patience(self) -> float:
        now = boot_clock()
        if self._overdue:
            return max(0.0, min(self._retry_at - now, _TICK))
        if self._lapsed or self._lease_end <= now:
            return _TICK
        return min(self._lease_end - now + 0.001, _TICK)

    def _due(self, records: Iterable[UndoRecord]) -> set[str]:
        """The runs to undo once the lease has ended: all, except those that last as long as main, while main lives."""
        holder = f"{self._main.pid} {self._main.start}" if self._main.alive() else None
        return {record.run for record in records if record.holder != holder}

    # ---- reverting

    def _reap(self, *, everything: bool) -> None:
        """Undo everything that is due, or only what is overdue; then mark it in the journal."""
        if not self._take_lock():
            self._later({"": "the undo journal's lock is held"})
            return
        safe = self._journal.held
        records = self._files.open_records()
        due = self._due(records) if everything else self._overdue
        left = self._undoer.undo([record for record in records if record.run in due])
        off = list(self._undoer.off)
        if safe:
            problem = self._files.write_down()
        else:
            problem = "main is killed, and holds the undo journal until its disk answers"
            self._undoer.doubt()
        if problem:
            left |= dict.fromkeys(off, problem)
        if everything:
            self._lapsed = True
        self._later(left)

    def _later(self, left: dict[str, str]) -> None:
        if left != self._problems:
            for run, problem in left.items():
                log.error("not done with %s: %s; trying again", run or "what is open", problem)
            self._problems = dict(left)
        self._overdue = set(left)
        self._retry_at = boot_clock() + self._backoff.next()
        if not left:
            self._backoff.reset()

    def _take_lock(self) -> bool:
        """Take the journal's lock. If main keeps it for longer than the limit, it hangs in an injection, and is killed.

        Returns whether reverting may begin. It may even without the lock, if the killed main still holds it: that waits
        for a disk and does nothing more. All is then reverted once more when the lock is free.
        """
        if self._files.writing or self._journal.try_lock_for(limits.REAPER_LOCK_WAIT):
            return True
        if self._main.alive() and not self._lease_end:
            return False  # main never had a lease, so another process holds the lock
        if not self._killed:
            held = limits.REAPER_LOCK_WAIT
            log.error("the undo journal's lock was held for %s s at the end of the lease: killing main", held)
            self._main.kill()
            self._killed = True
            self._journal.try_lock_for(limits.REAPER_LOCK_WAIT)
        return True

    # ---- messages

    def _take(self, message: dict[str, Any]) -> Answer:
        what = message.get("do")
        if what == "hello":
            return {
                "ok": True,
                "pid": os.getpid(),
                "main_pid": self._main.pid,
                "main_start": self._main.start,
                "lease_end": self._lease_end,
            }
        if what == "lease":
            return self._take_lease(message.get("end"))
        if what == "stop":
            if self._overdue or self._files.open_records():
                return {"ok": False, "error": "something is not reverted yet"}
            self._leaving = True
            return {"ok": True}
        if what == "retire":
            if self._main.alive():
                return {"ok": False, "error": f"its main, process {self._main.pid}, is alive"}
            self._leaving = True
            return {"ok": True}
        return {"ok": False, "error": f"found the request {what!r}, expected hello, lease, stop or retire"}

    def _take_lease(self, end: Any) -> Answer:
        if not isinstance(end, float | int):
            return {"ok": False, "error": f"found the end {end!r}, expected seconds"}
        if boot_clock() > self._lease_end and not self._lapsed:
            self._reap(everything=True)  # end all that was under the old lease before a new one begins
            if not self._lapsed:
                return {"ok": False, "error": "the old lease could not be wound up yet"}
        if end > self._lease_end:
            self._lease_end = float(end)
            self._lapsed = boot_clock() > self._lease_end
        return {"ok": True, "lease_end": self._lease_end}


def boot_clock() -> float:
    """Seconds of CLOCK_BOOTTIME, the clock of leases."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def take_reaper_lock(data_dir: Path) -> int | None:
    """The lock of the running reaper, held as long as this descriptor is open; None if another reaper runs."""
    fd = open_lock(data_dir / "undo" / "reaper.lock")
    deadline = time.monotonic() + _LOCK_PATIENCE
    while True:
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return fd
        except BlockingIOError:
            if time.monotonic() >= deadline:
                os.close(fd)
                return None
            time.sleep(LOCK_POLL)


def read_process(path: Path) -> tuple[int, int]:
    """Number and start time of the process that a file names; (0, 0) if it names none."""
    try:
        pid, start = path.read_text().split()
        return int(pid), int(start)
    except (OSError, ValueError):
        return 0, 0


def _introduce(folder: Path, lock: int, pid: int, start: int) -> None:
    """Write down this process, for main, and main, for a reaper that the proxy process starts. If the disk is full,
    that reaper finds an earlier main, and reverts what is open."""
    with contextlib.suppress(OSError):
        os.ftruncate(lock, 0)
        os.pwrite(lock, b"%d %d\n" % (os.getpid(), start_of(os.getpid())), 0)
        fd = os.open(folder / "main.new", os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
        with open(fd, "w") as file:
            file.write(f"{pid} {start}\n")
        (folder / "main.new").replace(folder / "main")


def main(arguments: list[str] | None = None) -> int:
    """The process. Returns its exit code."""
    parser = argparse.ArgumentParser(prog="raftchaos.faults.reaper", description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--data-dir", type=Path, required=True)
    parser.add_argument("--main-pid", type=int, help="default: the main that the data directory names")
    parser.add_argument("--main-start", type=int, help="start of main in clock ticks; default: as it is now")
    parser.add_argument("--lease-end", type=float, default=0.0, help="seconds of CLOCK_BOOTTIME")
    options = parser.parse_args(arguments)
    for ignored in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(ignored, signal.SIG_IGN)  # it ends with main, not at a service manager's first signals
    logs.set_up_child("reaper")
    lock = take_reaper_lock(options.data_dir)
    if lock is None:
        return ANOTHER_RUNS
    pid, start = read_process(options.data_dir / "undo" / "main")
    if options.main_pid is not None:
        pid = options.main_pid
        start = start_of(pid) if options.main_start is None else options.main_start
    try:
        reaper = Reaper(options.data_dir, Watched(pid, start), options.lease_end)
        reaper.run(lambda: _introduce(options.data_dir / "undo", lock, pid, start))
    except RaftchaosError as error:
        log.error("%s", error)
        return error.spec.exit_code
    finally:
        os.close(lock)
    return 0


if __name__ == "__main__":
    # Not sys.exit: when a peer dies, Python's clean-up would take a processor, for tens of milliseconds, from peers on
    # the same machine that elect a leader.
    code = main()
    logging.shutdown()
    os._exit(code)
