"""How much else a load can take from the machine: processes, open files, CPU time. The tightest limit counts: of the
control groups that we are in, of the user, or of the kernel.
"""

from __future__ import annotations

import contextlib
import math
import os
import resource
from pathlib import Path
from typing import Final

from raftchaos import limits
from raftchaos.errors import Refused
from raftchaos.faults.resources import host_memory, own_groups

_FAULT_CPU_QUOTA: Final = 0.8  # of the CPU time that a control group may use: the peer lives on the rest

_OWN: Final = 32
"""Files that a load opens for itself."""
_FILE: Final = 512
"""Bytes of the kernel's memory for one open file."""
_BESIDE: Final = 4
"""Processes of a load besides its workers."""


def processes() -> int:
    """How many more processes and threads can be started here, by this user."""
    running = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[2])
    left = [
        (own_groups.number(Path(f"/proc/sys/kernel/{name}")) or running) - running
        for name in ("pid_max", "threads-max")
    ]
    for folder in own_groups.above("pids"):
        limit, used = own_groups.number(folder / "pids.max"), own_groups.number(folder / "pids.current")
        if limit is not None and used is not None:
            left.append(limit - used)
    most = resource.getrlimit(resource.RLIMIT_NPROC)[0]
    if most != resource.RLIM_INFINITY and os.geteuid():  # it does not apply to root
        left.append(most - _threads_of(os.getuid()))
    return max(min(left), 0)


def check_processes(workers: int) -> None:
    """Raises `Refused` if a load with this many workers would leave too few processes for the peer and the machine."""
    left = processes()
    if workers + _BESIDE + limits.FAULT_PROCESSES_LEFT > left:
        raise Refused(
            f"{left} more processes and threads can be started here, of which {limits.FAULT_PROCESSES_LEFT} are to "
            f"stay free: {workers} workers are too many",
            hint="ask for fewer workers, or raise the limit (pids.max of the control group, TasksMax= of the unit)",
        )


def files() -> int:
    """How many more files a load can hold open: within the limit of a process, half of what the machine has left
    (fs.file-max, which does not apply to root), and half of the available memory."""
    allocated, _, most = (int(word) for word in Path("/proc/sys/fs/file-nr").read_text().split())
    memory = host_memory.available() // _FILE
    return max(min(resource.getrlimit(resource.RLIMIT_NOFILE)[1] - _OWN, (most - allocated) // 2, memory // 2), 0)


def cpus() -> tuple[float, bool]:
    """How many CPUs a load may keep busy, and whether a control group limits their time. If so, a fifth of it is left
    for this peer, which shares that time and would hang with the load; a pod's time is no peer's."""
    count = float(len(os.sched_getaffinity(0)))
    least = _least_quota() * (1 if own_groups.foreign() else _FAULT_CPU_QUOTA)
    return (least, True) if least < count else (count, False)


def _least_quota() -> float:
    return min((quota for folder in own_groups.above("cpu") if (quota := _quota(folder)) is not None), default=math.inf)


def _quota(folder: Path) -> float | None:
    """CPUs' worth of time that a group may use; None without a limit."""
    with contextlib.suppress(OSError, ValueError):
        quota, period = (int(word) for word in (folder / "cpu.max").read_text().split())
        return quota / period
    quota_us, period_us = (own_groups.number(folder / f"cpu.cfs_{name}_us") for name in ("quota", "period"))
    return quota_us / period_us if quota_us and quota_us > 0 and period_us else None


def _threads_of(user: int) -> int:
    found = 0
    for each in Path("/proc").iterdir():
        with contextlib.suppress(OSError):
            if each.name.isdigit() and each.stat().st_uid == user:
                found += len(os.listdir(each / "task"))
    return found
