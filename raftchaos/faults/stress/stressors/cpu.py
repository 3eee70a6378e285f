"""The stressor that keeps CPUs busy for a percentage of the time.

It runs stress-ng if it is installed, and otherwise forks processes that run a busy loop.
"""

import time
from collections.abc import Mapping
from typing import Any, Final

from raftchaos.faults.machine import process_tree
from raftchaos.faults.stress.stressors.workers import SubprocessStressor

_DUTY_CYCLE_SECONDS: Final = 0.05
"""The length of one cycle of spinning and sleeping."""
_SPINS_PER_CLOCK_CHECK: Final = 500


class CpuStressor(SubprocessStressor):
    """A stressor with `workers` processes that are each busy for `percent` of the time."""

    def __init__(self, parameters: Mapping[str, Any]) -> None:
        self._workers = int(parameters["workers"])
        self._busy_fraction = float(parameters["percent"]) / 100
        self._started_at = 0.0
        self._requested_cpu_ms = 0

    def start(self) -> None:
        """Start the processes."""
        self._started_at = time.monotonic()
        percent = max(round(self._busy_fraction * 100), 1)
        # The CPU test of stress-ng writes no files, but it refuses to start without a writable temporary directory.
        arguments = ["--temp-path", "/tmp", "--cpu", str(self._workers), "--cpu-load", str(percent)]
        self.start_subprocesses(arguments, [self._burn] * self._workers)

    def work(self) -> float:
        """Update the requested CPU time for the time elapsed so far, and return the seconds until the next call.

        Raises `StressorError` if one of the processes has exited.
        """
        self._requested_cpu_ms = int((time.monotonic() - self._started_at) * 1000 * self._workers * self._busy_fraction)
        return super().work()

    def effect(self) -> dict[str, int]:
        """Return the counters of CPU time.

        `requested` is the requested time and `reached` is the consumed time, both in milliseconds. `affected` is the
        consumed time in seconds, rounded up.
        """
        consumed_ms = process_tree.descendants_cpu_ms()
        return {"requested": self._requested_cpu_ms, "reached": consumed_ms, "affected": (consumed_ms + 999) // 1000}

    def _burn(self) -> None:
        """Alternate forever between spinning and sleeping, to use the requested fraction of one CPU."""
        while True:
            cycle_start = time.monotonic()
            cpu_time_at_start = time.process_time()
            while (
                time.process_time() - cpu_time_at_start < self._busy_fraction * _DUTY_CYCLE_SECONDS
                and time.monotonic() - cycle_start < _DUTY_CYCLE_SECONDS
            ):
                for _ in range(_SPINS_PER_CLOCK_CHECK):
                    pass
            idle_seconds = cycle_start + _DUTY_CYCLE_SECONDS - time.monotonic()
            if idle_seconds > 0 and self._busy_fraction < 1:
                time.sleep(idle_seconds)
