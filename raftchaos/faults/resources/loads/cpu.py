"""The stressor that keeps CPUs busy for a percentage of the time, with stress-ng if it is installed."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any, Final

from raftchaos.faults.resources import tree
from raftchaos.faults.resources.loads.workers import BusyLoad

_SLICE: Final = 0.05
"""The length of one cycle of spinning and sleeping."""
_ROUNDS: Final = 500


class CpuLoad(BusyLoad):
    """A stressor with `workers` processes that are each busy for `percent` of the time."""

    def __init__(self, parameters: Mapping[str, Any]) -> None:
        self._workers = int(parameters["workers"])
        self._part = float(parameters["percent"]) / 100
        self._began = 0.0
        self._asked = 0

    def start(self) -> None:
        """Start the processes."""
        self._began = time.monotonic()
        percent = max(round(self._part * 100), 1)
        # stress-ng writes nothing here, but refuses to start without a writable temporary directory.
        arguments = ["--temp-path", "/tmp", "--cpu", str(self._workers), "--cpu-load", str(percent)]
        self.begin(arguments, [self._burn] * self._workers)

    def work(self) -> float:
        """Update the CPU time that should have been used by now, and check the processes."""
        self._asked = int((time.monotonic() - self._began) * 1000 * self._workers * self._part)
        return super().work()

    def effect(self) -> dict[str, int]:
        """Return the requested and the consumed CPU time in milliseconds. `touched` is in seconds."""
        consumed_ms = tree.cpu_ms()
        return {"asked": self._asked, "reached": consumed_ms, "touched": (consumed_ms + 999) // 1000}

    def _burn(self) -> None:
        while True:
            cycle_start = time.monotonic()
            cpu_time_at_start = time.process_time()
            while (
                time.process_time() - cpu_time_at_start < self._part * _SLICE
                and time.monotonic() - cycle_start < _SLICE
            ):
                for _ in range(_ROUNDS):
                    pass
            idle_seconds = cycle_start + _SLICE - time.monotonic()
            if idle_seconds > 0 and self._part < 1:
                time.sleep(idle_seconds)
