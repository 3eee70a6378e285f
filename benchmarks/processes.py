"""The CPU time, the memory and the priority of the processes that a benchmark measures."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from pathlib import Path

import psutil


def cpu(processes: Sequence[psutil.Process]) -> float:
    """Return the CPU seconds that these processes and their descendants have used, including exited descendants.

    Linux adds the time of an exited process to its parent's, unless the parent ignores SIGCHLD.
    """
    seconds = 0.0
    for process in _with_descendants(processes):
        with contextlib.suppress(psutil.NoSuchProcess):
            times = process.cpu_times()
            seconds += times.user + times.system + times.children_user + times.children_system
    return seconds


def pss_mib(processes: Sequence[psutil.Process]) -> float:
    """Return the proportional set size of these processes and their descendants, in MiB."""
    size = 0
    for process in _with_descendants(processes):
        with contextlib.suppress(psutil.NoSuchProcess):
            size += process.memory_full_info().pss
    return size / 2**20


def _with_descendants(processes: Sequence[psutil.Process]) -> set[psutil.Process]:
    return {member for process in processes for member in (process, *process.children(recursive=True))}


def set_niceness(pid: int, niceness: int) -> None:
    """Set a process's priority, if permitted. Raising it needs privileges.

    Some Linux kernels schedule by session (autogroup), and each peer is a session, so that is set too.
    """
    with contextlib.suppress(OSError, psutil.AccessDenied):
        psutil.Process(pid).nice(niceness)
        Path(f"/proc/{pid}/autogroup").write_text(str(niceness))
