"""Supervises the reaper, the watchdog process that reverts all faults if the main process dies or its lease expires.

The supervisor keeps a reaper running and sends it each renewal of the lease. A renewal counts only after the reaper has
confirmed it.
"""

import asyncio
import contextlib
import logging
import os
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from raftchaos.common.records.wire import FrameDecoder, decode, encode
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system.clock import Backoff, Clock
from raftchaos.common.system.files import is_locked
from raftchaos.common.system.portability import short_socket_path
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.machine.pid_watch import WatchedProcess, process_start_time
from raftchaos.faults.reaper.main import read_pid_file
from raftchaos.faults.reaper.protocol import SOCKET_NAME

log = logging.getLogger(__name__)

_RESPONSE_TIMEOUT_SECONDS: Final = 2.0
_CONNECT_TIMEOUT_SECONDS: Final = 5.0
_RETIRE_TIMEOUT_SECONDS: Final = 5.0
"""How long the reaper of an earlier main process may take to exit on request, before it is killed."""
_POLL_SECONDS: Final = 0.02
_MIN_RESTART_DELAY_SECONDS: Final = 0.05
_MAX_RESTART_DELAY_SECONDS: Final = 1.0


def reaper_command(data_dir: Path) -> list[str]:
    """Return the command that starts a reaper. That reaper reads the main process's PID from the file `undo/main`."""
    return spawn.python_command("-m", "raftchaos.faults.reaper.main", "--data-dir", str(data_dir.absolute()))


def start_reaper(data_dir: Path, lease_end: float = 0.0) -> spawn.Process:
    """Start a reaper that watches the current process. The current process must own the data directory.

    The reaper first reverts the faults that an earlier main process left active. It exits at once if another reaper is
    running.

    Args:
        lease_end: The end of the lease, in seconds of CLOCK_BOOTTIME.
    """
    main_options = ["--main-pid", str(os.getpid()), "--main-start", str(process_start_time(os.getpid()))]
    command = [*reaper_command(data_dir), *main_options, "--lease-end", repr(lease_end)]
    return spawn.start(command, spawn.inherited_environment(), stdout=subprocess.DEVNULL, start_new_session=True)


def restore_journal(data_dir: Path) -> None:
    """Restore the undo journal (the file that records how to revert each fault) after the data directory was emptied.

    The next reaper can then revert the faults that the journal lists. Raises `OSError` or `RaftchaosError` on failure.
    """
    with contextlib.closing(UndoJournal(data_dir)) as journal:
        journal.recover(_CONNECT_TIMEOUT_SECONDS)


def start_reaper_for_dead_main(data_dir: Path) -> None:
    """Start a reaper if the main process was killed but is still blocked on disk I/O.

    Such a process keeps the data directory locked. A new main process therefore cannot start in that directory and
    revert the faults that the killed one left active.
    """
    pid, start = read_pid_file(data_dir / "undo" / "main")
    if pid and not WatchedProcess(pid, start).alive():
        command = reaper_command(data_dir)
        spawn.start(command, spawn.inherited_environment(), stdout=subprocess.DEVNULL, start_new_session=True)


def reaper_lock_path(data_dir: Path) -> Path:
    """Return the path of the file that the running reaper keeps locked."""
    return data_dir / "undo" / "reaper.lock"


def is_reaper_running(data_dir: Path) -> bool:
    """Return whether any process holds the reaper's lock."""
    return is_locked(reaper_lock_path(data_dir))


class _ReaperLostError(Exception):
    """The connection to the reaper has closed, or the reaper does not respond."""


class _ReaperConnection:
    """A connection to the reaper's control socket, with one request in flight at a time."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._responses: asyncio.Queue[dict[str, Any]] = asyncio.Queue(16)
        self._request_lock = asyncio.Lock()
        self._request_id = 0

    async def read_responses(self) -> None:
        """Queue responses until the connection closes, and then raise `_ReaperLostError`."""
        decoder = FrameDecoder()
        while True:
            try:
                while (body := decoder.next_frame()) is not None:
                    await self._responses.put(decode(body))
                data = await self._reader.read(4096)
            except (OSError, ValueError) as error:
                raise _ReaperLostError(str(error)) from error
            if not data:
                raise _ReaperLostError("the watchdog has exited")
            decoder.feed(data)

    async def request(self, operation: str, **fields: Any) -> dict[str, Any]:
        """Send a request and return its response. Raises `_ReaperLostError` if none arrives."""
        async with self._request_lock:
            self._request_id += 1
            try:
                self._writer.write(encode({"id": self._request_id, "do": operation, **fields}))
                async with asyncio.timeout(_RESPONSE_TIMEOUT_SECONDS):
                    await self._writer.drain()
                    while (response := await self._responses.get()).get("id") != self._request_id:
                        continue
            except (OSError, TimeoutError) as error:
                raise _ReaperLostError(
                    f"the watchdog does not respond ({str(error) or type(error).__name__})"
                ) from error
            return response

    def close(self) -> None:
        self._writer.close()


class ReaperSupervisor:
    """Keeps the reaper of a data directory running while `run` is active.

    All methods must be called from the event loop's thread. `on_change` is called when a reaper becomes ready, when it
    is lost, and when it confirms a lease after a period without one.
    """

    def __init__(self, data_dir: Path, clock: Clock, *, on_change: Callable[[], None] = lambda: None) -> None:
        self._data_dir = data_dir
        self._clock = clock
        self._on_change = on_change
        self._main_identity = (os.getpid(), process_start_time(os.getpid()))
        self._child: spawn.Process | None = None
        self._connection: _ReaperConnection | None = None
        self._pid = 0
        self._requested_lease_end = 0.0
        self._confirmed_lease_end = 0.0
        self._lease_changed = asyncio.Event()
        self._stopping = asyncio.Event()
        self._problem = "the watchdog has not started yet"
        self.restarts = 0
        """The number of times that a lost reaper was replaced."""
        self.on_lease_confirmed: Callable[[], None] = lambda: None
        """Called whenever the reaper has confirmed a later `lease_end`."""

    # ---- interface for the main process

    @property
    def running(self) -> bool:
        """Whether a reaper is watching this process and responding."""
        return self._connection is not None

    @property
    def pid(self) -> int:
        """The reaper's PID, or 0 if it is not running."""
        return self._pid if self.running else 0

    @property
    def lease_end(self) -> float:
        """The end of the lease, as confirmed by the reaper. No fault is injected after this time."""
        return self._confirmed_lease_end if self.running else 0.0

    def on_renewed(self, end: float, epoch: int) -> None:
        """Forward a renewal of the lease to the reaper."""
        self.send_lease(end)

    def on_lapsed(self, epoch: int) -> None:
        """Do nothing when the lease expires, because the reaper acts on that by itself."""

    def send_lease(self, end: float) -> None:
        """Queue a new end of the lease for sending to the reaper. `end` is a timestamp from `Clock.boot()`."""
        if end > self._requested_lease_end:
            self._requested_lease_end = end
            self._lease_changed.set()

    async def stop(self) -> bool:
        """Ask the reaper to exit because raftchaos is shutting down, and return whether it agreed.

        The reaper refuses if a fault is still active. It then reverts that fault after the main process has exited.
        """
        self._stopping.set()
        connection = self._connection
        if connection is None:
            return False
        try:
            response = await connection.request("stop")
        except _ReaperLostError:
            return False
        if response.get("ok") and self._child is not None:
            with contextlib.suppress(subprocess.TimeoutExpired):
                await asyncio.to_thread(self._child.wait, _RESPONSE_TIMEOUT_SECONDS)
        return bool(response.get("ok"))

    # ---- supervision

    async def run(self) -> None:
        """Keep a reaper running until `stop` is called. Cancelling this task leaves the reaper running."""
        backoff = Backoff(_MIN_RESTART_DELAY_SECONDS, _MAX_RESTART_DELAY_SECONDS)
        while not self._stopping.is_set():
            started_at = self._clock.boot()
            try:
                await self._supervise_one_reaper()
            except* (_ReaperLostError, OSError) as group:
                self._problem = "; ".join(str(error) for error in group.exceptions)
            if self._stopping.is_set():
                return
            log.warning("the watchdog is gone (%s); starting another", self._problem)
            self.restarts += 1
            if self._clock.boot() - started_at > _MAX_RESTART_DELAY_SECONDS:
                backoff.reset()
            await asyncio.sleep(backoff.next())

    async def _supervise_one_reaper(self) -> None:
        reader, writer = await self._find_or_start()
        connection = _ReaperConnection(reader, writer)
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(connection.read_responses())
                hello = await connection.request("hello")
                if (hello.get("main_pid"), hello.get("main_start")) != self._main_identity:
                    await self._retire_old_reaper(connection, hello)
                self._pid = int(hello["pid"])
                self._confirmed_lease_end = float(hello["lease_end"])
                self._connection = connection
                self._lease_changed.set()
                self._on_change()
                await self._forward_renewals(connection)
        except* _ReaperLostError:
            if self._connection is connection and not self._stopping.is_set():
                # The reaper may be frozen, so kill it before a new one is started.
                await self._kill(self._pid)
            raise
        finally:
            connection.close()
            self._connection = None
            self._confirmed_lease_end = 0.0
            self._on_change()

    async def _forward_renewals(self, connection: _ReaperConnection) -> None:
        while True:
            await self._lease_changed.wait()
            self._lease_changed.clear()
            if self._requested_lease_end <= self._confirmed_lease_end:
                continue
            response = await connection.request("lease", end=self._requested_lease_end)
            if response.get("ok"):
                had_expired = self._confirmed_lease_end <= self._clock.boot()
                self._confirmed_lease_end = float(response["lease_end"])
                self.on_lease_confirmed()
                if had_expired:
                    self._on_change()
            else:
                self._problem = str(response.get("error"))
                await asyncio.sleep(0.1)
                self._lease_changed.set()

    async def _find_or_start(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connect to the running reaper, starting one first if there is none."""
        if not is_reaper_running(self._data_dir):
            await asyncio.to_thread(self._spawn)
        deadline = self._clock.boot() + _CONNECT_TIMEOUT_SECONDS
        while True:
            try:
                return await self._connect()
            except OSError as error:
                if (self._child is None or self._child.poll() is not None) and not is_reaper_running(self._data_dir):
                    raise _ReaperLostError("the watchdog has exited") from error
                if self._clock.boot() > deadline:
                    await self._kill(read_pid_file(reaper_lock_path(self._data_dir))[0])
                    raise _ReaperLostError(f"the watchdog's socket does not respond: {error}") from error
            await asyncio.sleep(_POLL_SECONDS)

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        with short_socket_path(self._data_dir / SOCKET_NAME) as name:
            return await asyncio.open_unix_connection(name)

    async def _retire_old_reaper(self, connection: _ReaperConnection, hello: dict[str, Any]) -> None:
        """Make the reaper of an earlier main process exit.

        This method always raises `_ReaperLostError`, which makes `run` start a new reaper.
        """
        response = await connection.request("retire")
        if not response.get("ok"):
            raise _ReaperLostError(str(response.get("error")))
        deadline = self._clock.boot() + _RETIRE_TIMEOUT_SECONDS
        while is_reaper_running(self._data_dir):
            if self._clock.boot() > deadline:
                await self._kill(int(hello["pid"]))
            await asyncio.sleep(_POLL_SECONDS)
        raise _ReaperLostError("the watchdog of an earlier main process has exited")

    async def _kill(self, pid: int) -> None:
        """Kill an unresponsive reaper. Interrupting a revert is safe, because the next reaper can repeat it."""
        is_reaper_pid = (pid, process_start_time(pid)) == read_pid_file(reaper_lock_path(self._data_dir))
        if is_reaper_pid and is_reaper_running(self._data_dir):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        if self._child is not None and self._child.pid == pid:
            with contextlib.suppress(subprocess.TimeoutExpired):
                await asyncio.to_thread(self._child.wait, _RESPONSE_TIMEOUT_SECONDS)

    def _spawn(self) -> None:
        if self._child is not None and self._child.poll() is None:
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._child.wait(_RESPONSE_TIMEOUT_SECONDS)
        self._child = start_reaper(self._data_dir, self._requested_lease_end)
