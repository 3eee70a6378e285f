"""For processes and open files, the limits of the user and of the kernel are considered as well."""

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

_CPU_QUOTA_SHARE: Final = 0.8  # The rest of a cgroup's CPU quota is left for the peer.

_WORKER_OWN_FILES: Final = 32
"""The descriptors that a worker needs for itself."""
_KERNEL_BYTES_PER_FILE: Final = 512
"""The kernel memory that one open file takes."""
_OVERHEAD_PROCESSES: Final = 4
"""The processes that a stressor needs in addition to those that generate load."""


def process_headroom() -> int:
    """Return how many more processes and threads this user can start."""
    running = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[2])
    remaining = [
        (own_groups.read_integer(Path(f"/proc/sys/kernel/{name}")) or running) - running
        for name in ("pid_max", "threads-max")
    ]
    for folder in own_groups.cgroup_ancestry("pids"):
        limit = own_groups.read_integer(folder / "pids.max")
        used = own_groups.read_integer(folder / "pids.current")
        if limit is not None and used is not None:
            remaining.append(limit - used)
    user_limit = resource.getrlimit(resource.RLIMIT_NPROC)[0]
    if user_limit != resource.RLIM_INFINITY and os.geteuid():  # The limit does not apply to root.
        remaining.append(user_limit - _count_user_threads(os.getuid()))
    return max(min(remaining), 0)


def check_process_headroom(workers: int) -> None:
    """Raise `Refused` if this many workers would leave too few processes for the peer and the machine."""
    headroom = process_headroom()
    if workers + _OVERHEAD_PROCESSES + limits.RESERVED_PROCESSES > headroom:
        raise Refused(
            f"{headroom} more processes and threads can be started here, of which {limits.RESERVED_PROCESSES} are to "
            f"stay free: {workers} workers are too many",
            hint="use fewer workers, or raise the limit (pids.max of the control group, TasksMax= of the unit)",
        )


def open_file_headroom() -> int:
    """Return how many more files a stressor may hold open.

    The result is bounded by the per-process limit, by half of what remains of fs.file-max (which the kernel does not
    enforce for root), and by half of the available memory.
    """
    allocated, _, file_max = (int(word) for word in Path("/proc/sys/fs/file-nr").read_text().split())
    files_fitting_memory = host_memory.available_memory() // _KERNEL_BYTES_PER_FILE
    return max(
        min(
            resource.getrlimit(resource.RLIMIT_NOFILE)[1] - _WORKER_OWN_FILES,
            (file_max - allocated) // 2,
            files_fitting_memory // 2,
        ),
        0,
    )


def cpu_headroom() -> tuple[float, bool]:
    """Return how many CPUs a stressor may keep busy, and whether a cgroup quota is the limit.

    A fifth of a quota is left for the peer, which would otherwise be throttled along with the stressor. A pod's quota
    can be used in full.
    """
    count = float(len(os.sched_getaffinity(0)))
    usable_quota = _lowest_cpu_quota() * (1 if own_groups.uses_other_process() else _CPU_QUOTA_SHARE)
    return (usable_quota, True) if usable_quota < count else (count, False)


def _lowest_cpu_quota() -> float:
    return min(
        (quota for folder in own_groups.cgroup_ancestry("cpu") if (quota := _cpu_quota(folder)) is not None),
        default=math.inf,
    )


def _cpu_quota(folder: Path) -> float | None:
    """Return a cgroup's CPU quota as a number of CPUs, or None if it has none."""
    with contextlib.suppress(OSError, ValueError):
        quota, period = (int(word) for word in (folder / "cpu.max").read_text().split())
        return quota / period
    quota_us, period_us = (own_groups.read_integer(folder / f"cpu.cfs_{name}_us") for name in ("quota", "period"))
    return quota_us / period_us if quota_us and quota_us > 0 and period_us else None


def _count_user_threads(user: int) -> int:
    count = 0
    for entry in Path("/proc").iterdir():
        with contextlib.suppress(OSError):
            if entry.name.isdigit() and entry.stat().st_uid == user:
                count += len(os.listdir(entry / "task"))
    return count
