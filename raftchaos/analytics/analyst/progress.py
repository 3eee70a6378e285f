"""Tells a process that is slow, because its host is busy, from one that is stuck.

Elapsed time cannot do that for a process of low priority, but CPU time can. A frozen or blocked process uses none, and
one in an endless loop uses more than its work could need. Killing a process that is only slow would just repeat its
work.
"""

import psutil


class CpuProgress:
    """The CPU time that a process has used since this object was created."""

    def __init__(self, pid: int, max_cpu_seconds: float) -> None:
        """Watch the process `pid`, whose present work should need less than `max_cpu_seconds`."""
        self._pid = pid
        self._cpu_seconds = _cpu_seconds(pid)
        self._cpu_deadline = self._cpu_seconds + max_cpu_seconds

    def has_advanced(self) -> bool:
        """Return whether the process has run since the previous call, and is still within its CPU time."""
        previous = self._cpu_seconds
        self._cpu_seconds = _cpu_seconds(self._pid)
        return previous < self._cpu_seconds <= self._cpu_deadline


def _cpu_seconds(pid: int) -> float:
    try:
        times = psutil.Process(pid).cpu_times()
    except psutil.Error, OSError:
        return 0.0  # A process that cannot be inspected, or has exited, shows no progress.
    return times.user + times.system
