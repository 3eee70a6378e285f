"""The stressor of `clock_offset`, which runs a command under libfaketime.

Its `touched` counter is the number of processes that see the shifted clock.
"""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Mapping
from typing import Any, Final

from raftchaos.faults.resources import marks
from raftchaos.faults.resources.loads import StressorError, clock_readers
from raftchaos.faults.resources.loads.workers import die_with_parent
from raftchaos.subprocesses import starting

_START_TIMEOUT_SECONDS: Final = 0.5
_POLL_INTERVAL_SECONDS: Final = 0.02
_SCAN_INTERVAL_SECONDS: Final = 0.5
_STOP_TIMEOUT_SECONDS: Final = 0.3


class FaketimeStressor:
    """A stressor that runs `command` with its clock shifted by `offsetSeconds`. `library` is libfaketime's path."""

    def __init__(self, parameters: Mapping[str, Any]) -> None:
        self._command = [str(word) for word in parameters["command"]]
        self._offset_seconds = float(parameters["offsetSeconds"])
        self._library = str(parameters["library"])
        self._process: starting.Process | None = None
        self._affected_pids: set[int] = set()

    def start(self) -> None:
        """Start the command, and wait briefly until it has loaded the library or has exited."""
        parent = os.getpid()
        self._process = starting.start(
            self._command,
            starting.minimal_environment(self._environment()),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            process_group=0,
            preexec_fn=lambda: die_with_parent(parent),
        )
        deadline = time.monotonic() + _START_TIMEOUT_SECONDS
        while not self._affected_pids and self._process.poll() is None and time.monotonic() < deadline:
            time.sleep(_POLL_INTERVAL_SECONDS)
            self._scan_processes()
        if self._process.poll():
            raise StressorError(f"{self._command[0]} ended with exit code {self._process.returncode}")

    def work(self) -> float:
        """Record which of the command's processes see the shifted clock."""
        self._scan_processes()
        if self._process is not None:
            self._process.poll()
        return _SCAN_INTERVAL_SECONDS

    def stop(self) -> None:
        """Terminate the command. The undo step kills whatever does not exit in time."""
        self._scan_processes()
        if self._process is None or self._process.poll() is not None:
            return
        os.killpg(self._process.pid, signal.SIGTERM)
        deadline = time.monotonic() + _STOP_TIMEOUT_SECONDS
        while self._process.poll() is None and time.monotonic() < deadline:
            time.sleep(_POLL_INTERVAL_SECONDS)

    def effect(self) -> dict[str, int]:
        """Return how many processes have seen the shifted clock."""
        return {"touched": len(self._affected_pids), "processes": len(self._affected_pids)}

    def _environment(self) -> dict[str, str]:
        """Return the variables of faketime(1). Monotonic clocks are not shifted, or waits might never end."""
        return {
            "LD_PRELOAD": self._library,
            "FAKETIME": f"{self._offset_seconds:+f}",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "FAKETIME_NO_CACHE": "1",
        }

    def _scan_processes(self) -> None:
        for pid in marks.stressor_pids(os.environ[marks.TOKEN_VARIABLE]):
            if pid not in self._affected_pids and pid != os.getpid():
                try:
                    if clock_readers.sees_fake_time(pid, self._library):
                        self._affected_pids.add(pid)
                except OSError:
                    continue  # The process has exited.
