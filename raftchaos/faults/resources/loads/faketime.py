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
from raftchaos.faults.resources.loads import LoadFailed, clock_readers
from raftchaos.faults.resources.loads.workers import end_with
from raftchaos.subprocesses import starting

_BEGINS_WITHIN: Final = 0.5
_LOOK: Final = 0.02
_LOOK_AGAIN: Final = 0.5
_STOPS_WITHIN: Final = 0.3


class FaketimeLoad:
    """A stressor that runs `command` with its clock shifted by `offsetSeconds`. `library` is libfaketime's path."""

    def __init__(self, parameters: Mapping[str, Any]) -> None:
        self._command = [str(word) for word in parameters["command"]]
        self._offset = float(parameters["offsetSeconds"])
        self._library = str(parameters["library"])
        self._process: starting.Process | None = None
        self._seen: set[int] = set()

    def start(self) -> None:
        """Start the command, and wait briefly until it has loaded the library or has exited."""
        parent = os.getpid()
        self._process = starting.start(
            self._command,
            starting.small(self._environment()),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            process_group=0,
            preexec_fn=lambda: end_with(parent),
        )
        deadline = time.monotonic() + _BEGINS_WITHIN
        while not self._seen and self._process.poll() is None and time.monotonic() < deadline:
            time.sleep(_LOOK)
            self._look()
        if self._process.poll():
            raise LoadFailed(f"{self._command[0]} ended with exit code {self._process.returncode}")

    def work(self) -> float:
        """Record which of the command's processes see the shifted clock."""
        self._look()
        if self._process is not None:
            self._process.poll()
        return _LOOK_AGAIN

    def stop(self) -> None:
        """Terminate the command. The undo step kills whatever does not exit in time."""
        self._look()
        if self._process is None or self._process.poll() is not None:
            return
        os.killpg(self._process.pid, signal.SIGTERM)
        deadline = time.monotonic() + _STOPS_WITHIN
        while self._process.poll() is None and time.monotonic() < deadline:
            time.sleep(_LOOK)

    def effect(self) -> dict[str, int]:
        """Return how many processes have seen the shifted clock."""
        return {"touched": len(self._seen), "processes": len(self._seen)}

    def _environment(self) -> dict[str, str]:
        """Return the variables of faketime(1). Monotonic clocks are not shifted, or waits might never end."""
        return {
            "LD_PRELOAD": self._library,
            "FAKETIME": f"{self._offset:+f}",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "FAKETIME_NO_CACHE": "1",
        }

    def _look(self) -> None:
        for pid in marks.bearers(os.environ[marks.MARK]):
            if pid not in self._seen and pid != os.getpid():
                try:
                    if clock_readers.asks(pid, self._library):
                        self._seen.add(pid)
                except OSError:
                    continue  # The process has exited.
