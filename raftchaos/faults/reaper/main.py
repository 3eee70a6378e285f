"""The reaper: a watchdog that reverts all faults when the main process dies or the lease expires.

    python -m raftchaos.faults.reaper.main --data-dir D [--main-pid P --main-start T] [--lease-end E]

A lock in the data directory allows only one reaper at a time, and a second reaper exits at once with code 75. The
reaper exits when the main process is dead and everything is reverted, or when the main process asks it to during
shutdown. It has few dependencies and no other duties, so that it keeps working when everything else fails.

The undo journal has an open record for each run that may still be active, and a done mark for each run that was
reverted. `ReaperJournal` does all file I/O in one thread and caches the open records, so a hung disk blocks no revert.
"""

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
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

from raftchaos.common.errors import DataCorrupt, HostEnvironmentError, RaftchaosError, UnsupportedFormat
from raftchaos.common.system import logs, portability
from raftchaos.common.system.clock import Backoff
from raftchaos.common.system.files import open_lock
from raftchaos.faults.journal.records import UndoRecord
from raftchaos.faults.journal.reverter import Reverter
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.machine.pid_watch import WatchedProcess, process_start_time
from raftchaos.faults.reaper.protocol import ControlSocket, ReaperMessage

log = logging.getLogger("raftchaos.reaper")

REAPER_LOCK_TIMEOUT: Final = 0.3
"""The reaper kills the main process if it cannot lock the undo journal within this time."""
LOCK_POLL_SECONDS: Final = 0.01
DISK_TIMEOUT_SECONDS: Final = 0.25
"""After this time the disk counts as hung, and the reaper carries on without waiting for the disk."""

EXIT_ALREADY_RUNNING: Final = 75
_REAPER_LOCK_TIMEOUT_SECONDS: Final = 1.0
"""How long a new reaper waits for its lock, which other processes hold briefly to test whether a reaper runs."""
_TICK_SECONDS: Final = 0.2
"""How often the lease is checked. The timeout of `select` stops during a system suspend, but the lease does not."""
_RESTING_TICK_SECONDS: Final = 10.0
"""The tick once the lease has been expired for this long. Only a renewal, which wakes the reaper, permits a fault."""
RETRY_BACKOFF_SECONDS: Final = (0.1, 1.0)
"""The first and the longest delay before a failed revert is retried."""
_MARK_RETRY_SECONDS: Final = 30.0
"""How long the reaper keeps trying to write done marks after the main process has died."""
_ALL_RUNS: Final = ""
"""A placeholder for the run ID, used as the key of a problem that concerns all runs."""
_MAX_SLOW_REVERTS: Final = 32
"""The number of threads for reverts that may hang."""


class ReaperJournal:
    """The reaper's access to the undo journal, with timeouts.

    `thread` is the executor for all file I/O, and must have a single worker. `reverter.unmarked` holds the runs that
    are reverted but have no done mark yet.
    """

    def __init__(self, journal: UndoJournal, reverter: Reverter, thread: Executor) -> None:
        self._journal = journal
        self._reverter = reverter
        self._thread = thread
        self._cached_records: list[UndoRecord] = []
        self._reading: Future[list[UndoRecord]] | None = None
        self._writing: Future[None] | None = None
        self.read_problem: str | None = None
        """The reason why the last read failed, in which case the cached records are stale or missing."""
        self.is_damaged = False
        """Whether the journal is corrupt or has an unsupported format, which needs manual repair."""

    def open_records(self) -> list[UndoRecord]:
        """Return the records that are not yet reverted, oldest first.

        If the journal cannot be read, the records from the last successful read are used.
        """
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
            if was_pending:  # This read was started by an earlier call and may be stale, so read again.
                return self.open_records()
        if problem and problem != self.read_problem:
            log.error("%s; %d open records are known", problem, len(self._cached_records))
        self.read_problem = problem
        return [record for record in self._cached_records if record.run not in self._reverter.unmarked]

    @property
    def is_writing(self) -> bool:
        """Whether the I/O thread is still writing done marks. The journal stays locked until the write has finished."""
        return self._writing is not None and not self._writing.done()

    def mark_done(self) -> str | None:
        """Write done marks for the reverted runs and release the journal's lock. Return an error message, or None."""
        timeout = 0.0 if self.is_writing else DISK_TIMEOUT_SECONDS
        if self._writing is None or self._writing.done():
            self._writing = self._thread.submit(self._write)
        try:
            self._writing.result(timeout)
        except TimeoutError:
            return "the run was reverted, but this could not be recorded: the disk is not responding"
        except RaftchaosError as error:
            return f"the run was reverted, but this could not be recorded: {error}"
        return None

    def _write(self) -> None:
        if not (self._journal.is_locked or self._journal.try_lock()):
            raise HostEnvironmentError("another process holds the undo journal")
        try:
            self._reverter.mark_done()
        finally:
            self._journal.unlock()


class Reaper:
    """The reaper's event loop. `lease_end` is a CLOCK_BOOTTIME timestamp in seconds, or 0.0 if there is no lease."""

    def __init__(self, data_dir: Path, main: WatchedProcess, lease_end: float) -> None:
        self._data_dir = data_dir
        self._main = main
        self._lease_end = lease_end
        self._journal = UndoJournal(data_dir)
        self._disk_thread = ThreadPoolExecutor(1, "disk")
        self._reverter = Reverter(self._journal, "reaper", ThreadPoolExecutor(_MAX_SLOW_REVERTS, "undo"))
        self._journal_io = ReaperJournal(self._journal, self._reverter, self._disk_thread)
        self._selector = selectors.DefaultSelector()
        self._control: ControlSocket | None = None
        self._socket_setup: Future[ControlSocket] | None = None
        self._socket_error: str | None = None
        """The last error from creating the control socket. It is kept so that the same error is logged only once."""
        self._expiry_handled = False
        """Whether the reaper has acted on the expiry of the current lease."""
        self._overdue: set[str] = set()
        """The runs that should have ended, but are not yet reverted or not yet marked done."""
        self._abandoned_runs: set[str] = set()
        """The runs that were still open when the main process shut down."""
        self._problems: dict[str, str] = {}
        self._retry_at = 0.0
        self._backoff = Backoff(*RETRY_BACKOFF_SECONDS)
        self._killed_main = False
        self._main_died_at = math.inf
        self._should_exit = False
        self._main_fd = main.fd
        if self._main_fd >= 0:
            self._selector.register(self._main_fd, selectors.EVENT_READ, lambda: None)

    def run(self, write_pid_files: Callable[[], None]) -> None:
        """Watch the main process and the lease until the reaper may exit.

        Args:
            write_pid_files: Records the identities of the reaper and the main process on disk.
        """
        self._journal_io.open_records()  # Read first, because a disk whose writes hang can often still be read.
        try:
            while True:
                self._ensure_control_socket(write_pid_files)
                self._check_once()
                if self._should_exit:
                    return
                for key, _ in self._selector.select(self._select_timeout()):
                    key.data()
        finally:
            if self._control is not None:
                self._control.close()
            self._selector.close()
            self._journal.close()

    def _ensure_control_socket(self, write_pid_files: Callable[[], None]) -> None:
        """Open the control socket if it is not open yet.

        The socket file is created in the I/O thread, so that a hung disk does not block reverts.
        """
        if self._control is not None:
            return

        def create_socket() -> ControlSocket:
            write_pid_files()
            return ControlSocket(self._data_dir)

        timeout = 0.0 if self._socket_setup is not None else DISK_TIMEOUT_SECONDS
        if self._socket_setup is None:
            self._socket_setup = self._disk_thread.submit(create_socket)
        try:
            self._control = self._socket_setup.result(timeout)
        except TimeoutError:
            return
        except OSError as error:
            if str(error) != self._socket_error:
                log.error("the main process cannot reach its watchdog: %s", error)
            self._socket_setup = None
            self._socket_error = str(error)
        else:
            self._control.open(self._selector, self._handle_request)

    def _check_once(self) -> None:
        """Check the main process, the lease and the overdue runs, and revert whatever is due."""
        now = boot_clock()
        main_is_dead = not self._main.alive()
        if main_is_dead and self._main_fd >= 0:
            # The pidfd stays readable, and would wake the loop forever.
            self._selector.unregister(self._main_fd)
            self._main_fd = -1
        open_records = self._journal_io.open_records()
        if main_is_dead or (now > self._lease_end and not self._expiry_handled):
            if now >= self._retry_at:
                self._reap(everything=True)
                open_records = self._journal_io.open_records()
        elif self._overdue and now >= self._retry_at:
            self._reap(everything=self._expiry_handled)
        elif self._expiry_handled and self._runs_to_revert(open_records):
            self._reap(everything=True)  # The main process opened a record before it noticed the expiry.
        self._main_died_at = min(self._main_died_at, now) if main_is_dead else math.inf
        if main_is_dead and not open_records and (not self._overdue or self._should_abandon_marks(now)):
            # If the journal is only temporarily unreadable, it may contain open records, so the reaper keeps running.
            # If it is damaged, only manual repair can help, so the reaper exits.
            self._should_exit = self._journal_io.is_damaged or not self._journal_io.read_problem

    def _should_abandon_marks(self, now: float) -> bool:
        """Return whether to give up on the done marks: all runs are reverted, but writes have failed for too long.

        Without the marks, the runs are reverted again when raftchaos next starts. If a write hangs instead of failing,
        the reaper keeps waiting for it.
        """
        all_reverted = self._overdue <= self._reverter.unmarked.keys()
        return all_reverted and now > self._main_died_at + _MARK_RETRY_SECONDS and not self._journal_io.is_writing

    def _select_timeout(self) -> float:
        now = boot_clock()
        if self._overdue:
            return max(0.0, min(self._retry_at - now, _TICK_SECONDS))
        is_woken_by_events = self._main_fd >= 0 and self._control is not None
        if is_woken_by_events and self._expiry_handled and now > self._lease_end + _RESTING_TICK_SECONDS:
            return _RESTING_TICK_SECONDS
        if self._expiry_handled or self._lease_end <= now:
            return _TICK_SECONDS
        return min(self._lease_end - now + 0.001, _TICK_SECONDS)

    def _runs_to_revert(self, records: Iterable[UndoRecord]) -> set[str]:
        """Return the runs to revert when the lease expires.

        A record whose `holder` is the main process is exempt from the lease until that process dies or shuts down.
        Its death alone would not do, because a reload keeps the PID and the start time.
        """
        holder = f"{self._main.pid} {self._main.start}" if self._main.alive() else None
        return {record.run for record in records if record.holder != holder or record.run in self._abandoned_runs}

    # ---- reverting

    def _reap(self, *, everything: bool) -> None:
        """Revert runs and mark them done.

        If `everything` is true, this covers all runs that `_runs_to_revert` returns. Otherwise it only retries the runs
        in `_overdue`.
        """
        if not self._take_lock():
            self._schedule_retry({_ALL_RUNS: "the undo journal's lock is held"})
            return
        has_lock = self._journal.is_locked
        records = self._journal_io.open_records()
        due_runs = self._runs_to_revert(records) if everything else self._overdue
        problems = self._reverter.undo([record for record in records if record.run in due_runs])
        reverted = list(self._reverter.unmarked)
        if has_lock:
            problem = self._journal_io.mark_done()
        else:
            problem = "the killed main process still locks the undo journal, since it waits for the disk or for a CPU"
            self._reverter.require_second_pass()
        if problem:
            problems |= dict.fromkeys(reverted, problem)
        if everything:
            self._expiry_handled = True
        self._schedule_retry(problems)

    def _schedule_retry(self, problems: dict[str, str]) -> None:
        """Log the problems if they have changed, and schedule another attempt for their runs."""
        if problems != self._problems:
            for run, problem in problems.items():
                log.error("could not finish reverting %s: %s; retrying", run or "the open runs", problem)
            self._problems = dict(problems)
        self._overdue = set(problems)
        self._retry_at = boot_clock() + self._backoff.next()
        if not problems:
            self._backoff.reset()

    def _take_lock(self) -> bool:
        """Try to take the journal's lock, and return whether reverting may begin.

        If the main process holds the lock for too long, it is assumed to be stuck while injecting a fault, and is
        killed. A killed process that is blocked on disk I/O keeps the lock, but runs no more code. In that case,
        reverting begins without the lock and is repeated once the lock is free.
        """
        if self._journal_io.is_writing or self._journal.try_lock_for(REAPER_LOCK_TIMEOUT):
            return True
        if self._main.alive() and not self._lease_end:
            # Without a lease, the main process cannot be injecting, so another process has the lock.
            return False
        if not self._killed_main:
            waited_seconds = REAPER_LOCK_TIMEOUT
            log.error(
                "the undo journal's lock was held for %s s at the end of the lease: killing the main process",
                waited_seconds,
            )
            self._main.kill()
            self._killed_main = True
            self._journal.try_lock_for(REAPER_LOCK_TIMEOUT)
        return True

    # ---- messages

    def _handle_request(self, message: dict[str, Any]) -> ReaperMessage:
        operation = message.get("do")
        if operation == "hello":
            return {
                "ok": True,
                "pid": os.getpid(),
                "main_pid": self._main.pid,
                "main_start": self._main.start,
                "lease_end": self._lease_end,
            }
        if operation == "lease":
            return self._handle_lease(message.get("end"))
        if operation == "stop":
            self._abandoned_runs = {record.run for record in self._journal_io.open_records()}
            if self._overdue or self._abandoned_runs:
                return {"ok": False, "error": "some faults are not reverted yet"}
            self._should_exit = True
            return {"ok": True}
        if operation == "retire":
            if self._main.alive():
                return {"ok": False, "error": f"the watchdog's main process ({self._main.pid}) is still running"}
            self._should_exit = True
            return {"ok": True}
        return {"ok": False, "error": f"unknown request {operation!r}, expected hello, lease, stop or retire"}

    def _handle_lease(self, end: Any) -> ReaperMessage:
        if not isinstance(end, float | int):
            return {"ok": False, "error": f"the end of the lease must be a number of seconds, not {end!r}"}
        if boot_clock() > self._lease_end and not self._expiry_handled:
            self._reap(everything=True)  # Revert the faults of the expired lease before a new one begins.
            if not self._expiry_handled:
                return {"ok": False, "error": "the faults of the expired lease are not reverted yet"}
        if end > self._lease_end:
            self._lease_end = float(end)
            self._expiry_handled = boot_clock() > self._lease_end
        return {"ok": True, "lease_end": self._lease_end}


def boot_clock() -> float:
    """Return the seconds of CLOCK_BOOTTIME, the clock in which leases are measured."""
    return time.clock_gettime(portability.BOOT_CLOCK)


def take_reaper_lock(data_dir: Path) -> int | None:
    """Take the lock that allows only one reaper per data directory.

    Returns:
        The file descriptor that holds the lock, or None if another process holds it.
    """
    fd = open_lock(data_dir / "undo" / "reaper.lock")
    deadline = time.monotonic() + _REAPER_LOCK_TIMEOUT_SECONDS
    while True:
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return fd
        except BlockingIOError:
            if time.monotonic() >= deadline:
                os.close(fd)
                return None
            time.sleep(LOCK_POLL_SECONDS)


def read_pid_file(path: Path) -> tuple[int, int]:
    """Return the PID and start time in a file, or (0, 0) if the file is missing or invalid."""
    try:
        pid, start = path.read_text().split()
        return int(pid), int(start)
    except OSError, ValueError:
        return 0, 0


def _write_pid_files(directory: Path, lock_fd: int, pid: int, start: int) -> None:
    """Record the PID and start time of both the reaper and the main process.

    The reaper's values go into its lock file, where the main process reads them. The main process's values, `pid` and
    `start`, go into the file `main`. A replacement reaper reads that file if it is started without `--main-pid`, for
    example by the process that runs the proxies.

    Write errors are ignored. If the disk is full, `main` still names an earlier main process, which is dead. A
    replacement reaper then errs on the safe side and reverts all open records.
    """
    with contextlib.suppress(OSError):
        os.ftruncate(lock_fd, 0)
        os.pwrite(lock_fd, b"%d %d\n" % (os.getpid(), process_start_time(os.getpid())), 0)
        fd = os.open(directory / "main.new", os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
        with open(fd, "w") as file:
            file.write(f"{pid} {start}\n")
        (directory / "main.new").replace(directory / "main")


def main(arguments: list[str] | None = None) -> int:
    """Run the reaper, and return its exit code."""
    parser = argparse.ArgumentParser(
        prog="raftchaos.faults.reaper.main", description=(__doc__ or "").partition("\n")[0]
    )
    parser.add_argument("--data-dir", type=Path, required=True)
    parser.add_argument("--main-pid", type=int, help="default: the main process recorded in the data directory")
    parser.add_argument(
        "--main-start", type=int, help="start time of the main process in clock ticks; default: read from /proc"
    )
    parser.add_argument("--lease-end", type=float, default=0.0, help="seconds of CLOCK_BOOTTIME")
    options = parser.parse_args(arguments)
    for signal_number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(signal_number, signal.SIG_IGN)  # The reaper must outlive the main process at shutdown.
    logs.set_up_child("reaper")
    lock_fd = take_reaper_lock(options.data_dir)
    if lock_fd is None:
        return EXIT_ALREADY_RUNNING
    pid, start = read_pid_file(options.data_dir / "undo" / "main")
    if options.main_pid is not None:
        pid = options.main_pid
        start = process_start_time(pid) if options.main_start is None else options.main_start
    try:
        reaper = Reaper(options.data_dir, WatchedProcess(pid, start), options.lease_end)
        reaper.run(lambda: _write_pid_files(options.data_dir / "undo", lock_fd, pid, start))
    except RaftchaosError as error:
        log.error("%s", error)
        return error.spec.exit_code
    finally:
        os.close(lock_fd)
    return 0


if __name__ == "__main__":
    # `sys.exit` would spend tens of milliseconds of CPU time on interpreter cleanup, just when other peers on the same
    # machine may be electing a leader.
    code = main()
    logging.shutdown()
    os._exit(code)
