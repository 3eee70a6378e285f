"""Peers that run as child processes on this machine, for commands, test runs, the demo and the Python quick start.

A peer's helper processes run in their own sessions, and keep running if the peer is killed. A peer can therefore be
started with a *mark*, a unique value in an environment variable. The helpers inherit the mark, so they can be found and
stopped.
"""

import asyncio
import contextlib
import re
import secrets
import shlex
import signal
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import psutil

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.identity.unix_socket import find_socket, remove_stale_socket, server_socket_path, usage_lock_path
from raftchaos.common.identity.usage_lock import UsageLock
from raftchaos.common.network.blocking_http import HttpEndpoint, fetch
from raftchaos.common.subprocesses import spawn
from raftchaos.common.subprocesses.ports import free_port

MARK_VARIABLE = "RAFTCHAOS_LAUNCHED"
"""The environment variable that holds a process's mark."""

READY_TIMEOUT = 30.0
STOP_TIMEOUT = 10.0
HELPER_GRACE_SECONDS = 10.0  # The time for helpers to exit after their peer, even on a busy machine.
_POLL_INTERVAL_SECONDS = 0.02
_MAX_STARTUP_SECONDS = 5.0  # A process younger than this may still be in execve(2).
_EXECVE_TIMEOUT_SECONDS = 1.0
_KTHREADD_PID = 2  # The parent of all kernel threads, which have no environment.
_LOG_TAIL_LENGTH = 2_000
_MAX_HEALTH_RESPONSE_BYTES = 1024 * 1024


def new_mark(family: str = "") -> str:
    """Return a new mark.

    `family` is an optional prefix that groups marks: `find_marked(family)` finds the processes of the whole group.
    """
    suffix = secrets.token_hex(8)
    return f"{family}.{suffix}" if family else suffix


def find_marked(mark: str) -> list[psutil.Process]:
    """Return the running processes whose mark equals `mark`, or was created by `new_mark(family=mark)`."""
    processes = []
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error, OSError):
            process_mark = _read_environment(process).get(MARK_VARIABLE, "")
            if (
                process_mark == mark or process_mark.startswith(f"{mark}.")
            ) and process.status() != psutil.STATUS_ZOMBIE:
                processes.append(process)
    return processes


def _read_environment(process: psutil.Process) -> dict[str, str]:
    """Return the environment of a process, or raise psutil.Error.

    The environment of a starting process appears empty during execve(2), which can be slow on a busy machine. This
    function therefore retries briefly if the environment of a young process is empty.
    """
    deadline = time.monotonic() + _EXECVE_TIMEOUT_SECONDS
    while not (environment := process.environ()) and time.monotonic() < deadline:
        is_starting = (
            time.time() - process.create_time() < _MAX_STARTUP_SECONDS and process.status() != psutil.STATUS_ZOMBIE
        )
        if not is_starting or process.ppid() == _KTHREADD_PID:
            break
        time.sleep(_POLL_INTERVAL_SECONDS)
    return environment


def kill_marked(mark: str) -> None:
    """Send SIGKILL to every process that carries the mark. This is a last resort for code that cannot await."""
    _send_signal(find_marked(mark), signal.SIGKILL)


async def terminate_marked(mark: str, *, grace: float = HELPER_GRACE_SECONDS) -> list[int]:
    """Stop the marked processes that do not exit within `grace` seconds, and return their pids.

    They get SIGTERM first, and SIGKILL after another `grace` seconds.
    """
    lingering = await _wait_for_exit(await asyncio.to_thread(find_marked, mark), grace)
    for signal_number in (signal.SIGCONT, signal.SIGTERM):
        _send_signal(lingering, signal_number)
    survivors = await _wait_for_exit(lingering, grace)
    _send_signal(survivors, signal.SIGKILL)
    # Killed processes take a moment to disappear. Use a fixed timeout here, because `grace` may be too short.
    await _wait_for_exit(survivors, HELPER_GRACE_SECONDS)
    return [process.pid for process in lingering]


def _send_signal(processes: Sequence[psutil.Process], signal_number: signal.Signals) -> None:
    for process in processes:
        with contextlib.suppress(psutil.Error):
            process.send_signal(signal_number)  # psutil checks that the pid has not been reused.


async def _wait_for_exit(processes: Sequence[psutil.Process], seconds: float) -> list[psutil.Process]:
    """Wait until the processes have exited or the time is up, and return those that are still running."""
    deadline = time.monotonic() + seconds
    while True:
        survivors = [process for process in processes if is_running(process)]
        if not survivors or time.monotonic() > deadline:
            return survivors
        await asyncio.sleep(_POLL_INTERVAL_SECONDS)


def is_running(process: psutil.Process) -> bool:
    """Return whether a process exists and is not a zombie."""
    try:
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    except psutil.Error:
        return False


class LoggedProcess:
    """A Python child process with a log file.

    The child has its own session, so it does not receive the SIGINT that Ctrl-C sends to the parent.
    """

    def __init__(self, name: str, arguments: Sequence[str], log: Path, *, family: str = "") -> None:
        self.name = name
        self.arguments = list(arguments)
        self.log = log
        self.mark = new_mark(family)
        self._process: asyncio.subprocess.Process | None = None

    @property
    def pid(self) -> int:
        """The process id. Raises RuntimeError before `start`."""
        if self._process is None:
            raise RuntimeError("the process was not started")
        return self._process.pid

    @property
    def running(self) -> bool:
        """Whether the process itself is running, regardless of its helpers."""
        return self._process is not None and self._process.returncode is None

    async def start(self, *, stdout: int | None = None) -> asyncio.subprocess.Process:
        """Start the process.

        Its standard error goes to the log. So does its standard output, unless `stdout` is given.

        Raises:
            HostEnvironmentError: The log cannot be written.
        """
        try:
            self.log.parent.mkdir(parents=True, exist_ok=True)
            log_file = self.log.open("ab")
        except OSError as error:
            raise HostEnvironmentError(
                f"cannot write the log {self.log} of {self.name}: {error.strerror}",
                hint="choose a folder that this user may write to",
            ) from error
        with log_file as log:
            self._process = await spawn.start_async(
                spawn.python_command(*self.arguments),
                spawn.inherited_environment({MARK_VARIABLE: self.mark}),
                stdout=log if stdout is None else stdout,
                stderr=log,
                start_new_session=True,
            )
        return self._process

    async def kill(self) -> None:
        """Send SIGKILL to the process, but not to its helpers."""
        if self._process is not None and self._process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                self._process.kill()
            await self._process.wait()

    async def stop(self, *, timeout: float = STOP_TIMEOUT, grace: float = HELPER_GRACE_SECONDS) -> list[int]:
        """Stop the process, and then the helpers that are still running `grace` seconds later.

        Returns the pids of the helpers that had to be stopped.
        """
        if self._process is not None and self._process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                self._process.terminate()
            try:
                await asyncio.wait_for(self._process.wait(), timeout)
            except TimeoutError:
                await self.kill()
        return await terminate_marked(self.mark, grace=grace)

    def log_tail(self) -> str:
        """Return the end of the log."""
        with contextlib.suppress(OSError):
            return self.log.read_text(errors="replace")[-_LOG_TAIL_LENGTH:].strip()
        return ""

    async def wait_until_responding(self, address: str, path: str, *, timeout: float = READY_TIMEOUT) -> None:
        """Wait until a GET request for `path` at `HOST:PORT` returns 200.

        Raises:
            HostEnvironmentError: The process exited, or did not respond within `timeout` seconds.
        """
        deadline = time.monotonic() + timeout
        while not await asyncio.to_thread(responds_ok, address, path):
            if not self.running:
                raise self.startup_error("exited during startup")
            if time.monotonic() > deadline:
                raise self.startup_error(f"was not ready within {timeout:.0f} s")
            await asyncio.sleep(_POLL_INTERVAL_SECONDS)

    def startup_error(self, problem: str) -> HostEnvironmentError:
        """Return an error that describes a problem of the process and quotes the end of its log."""
        tail = self.log_tail()
        log_excerpt = f"; its log ends with:\n{tail}" if tail else "; its log is empty"
        return HostEnvironmentError(f"{self.name} {problem}{log_excerpt}", hint=f"the log is {self.log}")


class PeerProcess(LoggedProcess):
    """A `raftchaos peer` process on free loopback ports, with its data in a directory that the caller owns."""

    def __init__(
        self, name: str, directory: Path, *, join: str | None = None, family: str = "", listen: str = ""
    ) -> None:
        self.listen = listen or f"127.0.0.1:{free_port()}"
        self.data_dir = directory.absolute() / name
        arguments = [
            *("-m", "raftchaos.cli.main", "peer"),
            *("--name", name),
            *("--listen", self.listen),
            *("--raft-listen", f"127.0.0.1:{free_port()}"),
            *("--data-dir", str(self.data_dir)),
        ]
        if join is not None:
            arguments += ["--join", join]
        super().__init__(name, arguments, directory / f"{name}.log", family=family)

    async def wait_ready(self, *, timeout: float = READY_TIMEOUT) -> None:
        """Wait until the peer has joined its cluster, has caught up with the replicated log, and knows the leader.

        Raises:
            HostEnvironmentError: The peer exited, or was not ready within `timeout` seconds.
        """
        await self.wait_until_responding(self.listen, "/readyz", timeout=timeout)

    async def stop(self, *, timeout: float = STOP_TIMEOUT, grace: float = HELPER_GRACE_SECONDS) -> list[int]:
        """Stop the peer and its helpers, and remove the Unix socket that a killed peer leaves behind."""
        stopped_pids = await super().stop(timeout=timeout, grace=grace)
        remove_stale_socket(self.listen)
        return stopped_pids


def responds_ok(address: str, path: str, *, timeout: float = 2.0) -> bool:
    """Return whether a GET request for `path` returns 200. This blocks.

    The request uses the Unix socket of the local peer with this address if there is one, and TCP otherwise.
    """
    endpoint = HttpEndpoint(address, unix_socket=find_socket(address))
    try:
        return fetch(endpoint, "GET", path, timeout=timeout, max_bytes=_MAX_HEALTH_RESPONSE_BYTES).status == 200
    except OSError:
        return False


# ---- Temporary peers; see `raftchaos.common.identity.usage_lock`


def start_temporary_peer(
    command: Sequence[str], listen: str, log_path: Path, *, cwd: Path, mark: str | None = None
) -> tuple[spawn.Process, UsageLock]:
    """Run a `raftchaos peer` command as a temporary peer, and become its first user. Raises OSError."""
    remove_stale_socket(listen)
    usage_lock = UsageLock.create(usage_lock_path(server_socket_path(listen)))
    with log_path.open("wb") as log, usage_lock.path.open("rb") as lock_file:
        process = spawn.start(
            [*command, "--temporary"],
            spawn.inherited_environment(None if mark is None else {MARK_VARIABLE: mark}),
            stdin=lock_file,
            stdout=log,
            stderr=log,
            start_new_session=True,
            cwd=cwd,
        )
    return process, usage_lock


def becomes_ready(listen: str, is_alive: Callable[[], bool]) -> bool:
    """Wait for a starting peer. Return False if it exits, or is not ready within `READY_TIMEOUT`."""
    deadline = time.monotonic() + READY_TIMEOUT
    while not responds_ok(listen, "/readyz"):
        if not is_alive() or time.monotonic() > deadline:
            return False
        time.sleep(_POLL_INTERVAL_SECONDS)
    return True


def peer_startup_error(name: str, log: Path) -> HostEnvironmentError:
    """Return the error for a peer that did not start.

    If the log ends with an error, the message quotes it without its prefix. Otherwise it quotes the end of the log.
    """
    log_tail = log.read_text(errors="replace")[-_LOG_TAIL_LENGTH:].strip()
    # An error may continue with indented lines and a line for its hint.
    if logged_error := re.search(r"^error: (.+(?:\n(?: |hint: ).+)*)\Z", log_tail, re.MULTILINE):
        reason = logged_error[1]
        hint = ""
    else:
        reason = log_tail
        hint = f"to see its log: `cat {shlex.quote(str(log))}`"
    return HostEnvironmentError(f"the peer {name} did not start: {reason}", hint=hint)
