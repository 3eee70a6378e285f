"""The CPU time, the memory and the priority of the processes that a benchmark measures."""

import contextlib
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

import psutil


def cpu(processes: Sequence[psutil.Process]) -> float:
    """Return the CPU seconds that these processes and their descendants have used, including exited descendants.

    Linux adds the time of an exited process to its parent's, unless the parent ignores SIGCHLD.
    """
    seconds = 0.0
    for process in with_descendants(processes):
        with contextlib.suppress(psutil.NoSuchProcess, OSError):
            times = process.cpu_times()
            seconds += time.clock_gettime(_cpu_clock(process.pid)) + times.children_user + times.children_system
    return seconds


def _cpu_clock(pid: int) -> int:
    """Return the result of clock_getcpuclockid(3). That clock counts nanoseconds, and /proc only ticks of 10 ms."""
    return (~pid << 3) | 2


def anonymous_mib(processes: Iterable[psutil.Process]) -> float:
    """Return the resident memory of these processes that no file backs, in MiB. It is cheap to read."""
    size = 0
    for process in processes:
        with contextlib.suppress(psutil.NoSuchProcess):
            memory = process.memory_info()
            size += memory.rss - memory.shared
    return size / 2**20


def pss_mib(processes: Sequence[psutil.Process]) -> float:
    """Return the proportional set size of these processes and their descendants, in MiB."""
    size = 0
    for process in with_descendants(processes):
        with contextlib.suppress(psutil.NoSuchProcess):
            size += process.memory_full_info().pss
    return size / 2**20


def with_descendants(processes: Sequence[psutil.Process]) -> set[psutil.Process]:
    """Return those of the processes that still exist, and their descendants."""
    members: set[psutil.Process] = set()
    for process in processes:
        with contextlib.suppress(psutil.NoSuchProcess):
            members.update(process.children(recursive=True), [process])
    return members


def set_niceness(pid: int, niceness: int) -> None:
    """Set a process's priority, if permitted. Raising it needs privileges.

    Some Linux kernels schedule by session (autogroup), and each peer is a session, so that is set too.
    """
    with contextlib.suppress(OSError, psutil.AccessDenied):
        psutil.Process(pid).nice(niceness)
        Path(f"/proc/{pid}/autogroup").write_text(str(niceness))
