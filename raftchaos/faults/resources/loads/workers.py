"""The subprocesses that generate load for a stressor: either stress-ng or forks of the worker process.

The kernel kills them when the worker exits, for whatever reason.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from typing import Final

from raftchaos.faults.resources.loads import LoadFailed
from raftchaos.subprocesses import starting

_PR_SET_PDEATHSIG: Final = 1
_LIBC: Final = ctypes.CDLL(None, use_errno=True)
_STOPS_WITHIN: Final = 0.3
_LOOK: Final = 0.01
_CHECK: Final = 0.2


def end_with(parent: int) -> None:
    """Have the kernel kill this process when its parent exits. Exit at once if the parent is already gone."""
    _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != parent:
        os._exit(1)


class Workers:
    """A group of forks of the current process, which must be single-threaded."""

    def __init__(self) -> None:
        self._pids: list[int] = []

    def add(self, work: Callable[[], None]) -> None:
        """Fork a process that runs `work`, a function that returns only if it fails."""
        parent = os.getpid()
        pid = os.fork()
        if pid:
            self._pids.append(pid)
            return
        try:
            end_with(parent)
            work()
        finally:
            os._exit(1)

    def check(self) -> None:
        """Raise `StressorError` if a process has exited."""
        for pid in list(self._pids):
            with contextlib.suppress(ChildProcessError):
                if os.waitpid(pid, os.WNOHANG)[0]:
                    self._pids.remove(pid)
                    raise LoadFailed(f"process {pid} of the load has ended")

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
        self._process = starting.start(
            ["stress-ng", "--quiet", *arguments],
            starting.small(),
            stdout=subprocess.DEVNULL,
            preexec_fn=lambda: end_with(parent),
        )

    def check(self) -> None:
        """Raise `StressorError` if stress-ng has exited."""
        if self._process.poll() is not None:
            raise LoadFailed(f"stress-ng has ended with exit code {self._process.returncode}")

    def stop(self) -> None:
        """Ask stress-ng to stop. If it does not exit in time, it is killed when this process exits."""
        self._process.terminate()
        deadline = time.monotonic() + _STOPS_WITHIN
        while self._process.poll() is None and time.monotonic() < deadline:
            time.sleep(_LOOK)


class BusyLoad:
    """The base class of the stressors whose work is done by subprocesses."""

    _below: Workers | StressNg | None = None

    def begin(self, arguments: Sequence[str], tasks: Sequence[Callable[[], None]]) -> None:
        """Start stress-ng with `arguments` if it is installed, or else fork one process per task."""
        if starting.find("stress-ng") is not None:
            self._below = StressNg(arguments)
            return
        self._below = workers = Workers()
        for task in tasks:
            workers.add(task)

    def work(self) -> float:
        """Check the subprocesses. Raises `StressorError` if one has exited."""
        if self._below is not None:
            self._below.check()
        return _CHECK

    def stop(self) -> None:
        """Stop the subprocesses."""
        if self._below is not None:
            self._below.stop()
