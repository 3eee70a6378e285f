"""The subprocesses that do a stressor's work: either stress-ng or forks of the worker process.

The kernel kills the subprocesses when the worker exits, for whatever reason.
"""

import contextlib
import ctypes
import os
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from typing import Final

from raftchaos.common.subprocesses import spawn
from raftchaos.faults.stress.stressors import StressorError

_PR_SET_PDEATHSIG: Final = 1
_LIBC: Final = ctypes.CDLL(None, use_errno=True)
_STOP_TIMEOUT_SECONDS: Final = 0.3
_POLL_INTERVAL_SECONDS: Final = 0.01
_CHECK_INTERVAL_SECONDS: Final = 0.2


def die_with_parent(parent: int) -> None:
    """Have the kernel kill this process when its parent exits. Exit at once if the parent is already gone."""
    _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != parent:
        os._exit(1)


class ForkedProcesses:
    """A group of forks of the current process, which must be single-threaded."""

    def __init__(self) -> None:
        self._pids: list[int] = []

    def add(self, work: Callable[[], None]) -> None:
        """Fork a process that calls `work`. That function should run forever, so returning counts as a failure."""
        parent = os.getpid()
        pid = os.fork()
        if pid:
            self._pids.append(pid)
            return
        try:
            die_with_parent(parent)
            work()
        finally:
            os._exit(1)

    def check(self) -> None:
        """Raise `StressorError` if a process has exited."""
        for pid in list(self._pids):
            with contextlib.suppress(ChildProcessError):
                exited_pid, _ = os.waitpid(pid, os.WNOHANG)
                if exited_pid:
                    self._pids.remove(pid)
                    raise StressorError(f"the stressor's process {pid} has exited")

    def stop(self) -> None:
        """Kill all processes and reap them, so that their resource usage is counted."""
        for pid in self._pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        for pid in self._pids:
            with contextlib.suppress(ChildProcessError):
                os.waitpid(pid, 0)
        self._pids.clear()


class StressNg:
    """A running stress-ng process, which manages its own children."""

    def __init__(self, arguments: Sequence[str]) -> None:
        """Start stress-ng so that it dies with this process. Raises `OSError`."""
        parent = os.getpid()
        self._process = spawn.start(
            ["stress-ng", "--quiet", *arguments],
            spawn.minimal_environment(),
            stdout=subprocess.DEVNULL,
            preexec_fn=lambda: die_with_parent(parent),
        )

    def check(self) -> None:
        """Raise `StressorError` if stress-ng has exited."""
        if self._process.poll() is not None:
            raise StressorError(f"stress-ng has ended with exit code {self._process.returncode}")

    def stop(self) -> None:
        """Ask stress-ng to stop. If it does not exit in time, it is killed when this process exits."""
        self._process.terminate()
        deadline = time.monotonic() + _STOP_TIMEOUT_SECONDS
        while self._process.poll() is None and time.monotonic() < deadline:
            time.sleep(_POLL_INTERVAL_SECONDS)


class SubprocessStressor:
    """The base class of the stressors whose work is done by subprocesses."""

    _subprocesses: ForkedProcesses | StressNg | None = None

    def start_subprocesses(self, arguments: Sequence[str], tasks: Sequence[Callable[[], None]]) -> None:
        """Start stress-ng with `arguments` if it is installed, or else fork one process per task."""
        if spawn.find_program("stress-ng") is not None:
            self._subprocesses = StressNg(arguments)
            return
        self._subprocesses = forked_processes = ForkedProcesses()
        for task in tasks:
            forked_processes.add(task)

    def work(self) -> float:
        """Check the subprocesses, and return the seconds until the worker should call this method again.

        Raises `StressorError` if a subprocess has exited.
        """
        if self._subprocesses is not None:
            self._subprocesses.check()
        return _CHECK_INTERVAL_SECONDS

    def stop(self) -> None:
        """Stop the subprocesses."""
        if self._subprocesses is not None:
            self._subprocesses.stop()
