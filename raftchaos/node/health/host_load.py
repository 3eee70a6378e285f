"""Measures how overloaded this peer's machine is, so that the leader does not blame a fault for the resulting delays.

The *slowdown* is the factor by which a program takes longer than on an idle machine. It is estimated from two sources.
Linux's pressure stall information (PSI) gives the share of the time in which programs had to wait, and the length of
the run queue says for how long. A kernel without PSI has only the run queue. If neither can be read, the slowdown is 1,
and the lag of this process's event loop is the only sign of an overload.
"""

import asyncio
import logging
import os
import re
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Final

from raftchaos.common.system.clock import Clock
from raftchaos.verdicts.evaluation.samples import HostLoad

log = logging.getLogger(__name__)

_INTERVAL_SECONDS: Final = 1.0
_RECENT_READINGS: Final = 10
_MICROSECONDS_PER_SECOND: Final = 1_000_000
_MAX_MEMORY_STALL_SHARE: Final = 0.9
"""The limit on the share of the time that counts as lost to swapping. It keeps the slowdown finite."""

# The formats are described in proc_loadavg(5) and in the kernel's Documentation/accounting/psi.rst.
_RUNNABLE_THREADS: Final = re.compile(r" (\d+)/\d+ ")
_SOME_THREADS_STALLED: Final = re.compile(r"^some .* total=(\d+)", re.MULTILINE)
_ALL_THREADS_STALLED: Final = re.compile(r"^full .* total=(\d+)", re.MULTILINE)


class _ProcNumber:
    """A number in a file below /proc, which some kernels and sandboxes do not provide."""

    def __init__(self, path: Path, pattern: re.Pattern[str]) -> None:
        self._path = path
        self._pattern = pattern
        self._has_logged_error = False

    def read(self) -> int | None:
        """Return the number, or None if it is not available."""
        try:
            match = self._pattern.search(self._path.read_text())
        except OSError as error:
            if not self._has_logged_error:
                log.debug("the load of this machine is measured without %s: %s", self._path, error.strerror)
            self._has_logged_error = True
            return None
        return int(match[1]) if match else None


class _StallTime:
    """A PSI counter of the microseconds for which threads were stalled."""

    def __init__(self, path: Path, pattern: re.Pattern[str]) -> None:
        self._counter = _ProcNumber(path, pattern)
        self._total = self._counter.read()

    def share_of(self, elapsed_seconds: float) -> float | None:
        """Return the stalled share of the time since the previous call, or None if the counter is not available."""
        previous_total = self._total
        self._total = self._counter.read()
        if self._total is None or previous_total is None:
            return None
        stalled_seconds = max(0, self._total - previous_total) / _MICROSECONDS_PER_SECOND
        return min(1.0, stalled_seconds / elapsed_seconds)


class SlowdownMeter:
    """Estimates the slowdown of the machine between consecutive calls of `read`."""

    def __init__(self, cpu_count: int, proc: Path = Path("/proc")) -> None:
        self._cpu_count = cpu_count
        self._runnable_threads = _ProcNumber(proc / "loadavg", _RUNNABLE_THREADS)
        self._cpu_stalls = _StallTime(proc / "pressure/cpu", _SOME_THREADS_STALLED)
        self._memory_stalls = _StallTime(proc / "pressure/memory", _ALL_THREADS_STALLED)

    def read(self, elapsed_seconds: float) -> float:
        """Return the slowdown, at least 1, in the `elapsed_seconds` since the previous call."""
        waiting_threads_per_cpu = max(0.0, (self._runnable_threads.read() or 0) / self._cpu_count - 1)
        cpu_stall_share = self._cpu_stalls.share_of(elapsed_seconds)
        if cpu_stall_share is not None:
            # The run queue is a snapshot, and may have been this long for only a moment.
            waiting_threads_per_cpu *= cpu_stall_share
        memory_stall_share = min(self._memory_stalls.share_of(elapsed_seconds) or 0.0, _MAX_MEMORY_STALL_SHARE)
        return (1 + waiting_threads_per_cpu) / (1 - memory_stall_share)


class HostLoadMonitor:
    """Reports the load of the machine once a second."""

    def __init__(self, clock: Clock, on_reading: Callable[[HostLoad], None]) -> None:
        self._clock = clock
        self._on_reading = on_reading
        self._slowdowns = deque([1.0], maxlen=_RECENT_READINGS)
        self._tick_listeners: list[Callable[[], None]] = []

    def on_tick(self, listener: Callable[[], None]) -> None:
        """Call `listener` after each reading, so that it needs no timer that would wake an idle peer more often."""
        self._tick_listeners.append(listener)

    @property
    def recent_slowdown(self) -> float:
        """The greatest slowdown of the latest readings. A single one may have fallen into a gap of the load."""
        return max(self._slowdowns)

    async def run(self) -> None:
        """Take readings until cancelled."""
        # The run queue covers the whole machine, so it is compared with all CPUs, even in a container.
        meter = SlowdownMeter(os.cpu_count() or 1)
        while True:
            started_at = self._clock.boot()
            await asyncio.sleep(_INTERVAL_SECONDS)
            elapsed_seconds = max(_INTERVAL_SECONDS, self._clock.boot() - started_at)
            loop_lag_ms = round(1000 * (elapsed_seconds - _INTERVAL_SECONDS))
            slowdown = meter.read(elapsed_seconds)
            self._slowdowns.append(slowdown)
            self._on_reading(HostLoad(slowdown, loop_lag_ms))
            for listener in self._tick_listeners:
                listener()
