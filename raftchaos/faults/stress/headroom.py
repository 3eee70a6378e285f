"""Compute the headroom: the memory, CPU time, processes and open files that a stress fault may safely take.

A stressor runs in one or more worker processes. The peer needs resources too.

The tightest limit applies, whether it comes from the machine, from the stressor's cgroup, or from an ancestor cgroup
such as a systemd slice or a pod. What other processes use in those cgroups counts as unavailable. Inactive page cache
counts as free memory, as it does in Kubernetes, because the kernel reclaims it first. For processes and open files, the
limits of the user and of the kernel are considered as well.

If a fault targets a Kubernetes pod, the pod's cgroups are measured instead of the peer's. In that case,
`cgroups.uses_other_process()` returns True.

The cgroups are needed because, in a container, /proc/meminfo describes the host. cgroup v2 hides the groups outside a
container, while v1 shows them. A stressor's cgroup is below the peer's, so a measurement at admission also holds for
the stressor. A reserve of each resource stays free: a cgroup that exhausts its CPU quota, for example, stops entirely,
including the peer.
"""

import contextlib
import math
import os
import resource
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from raftchaos.common.errors import Refused
from raftchaos.faults.machine import cgroups

MIN_FREE_MEMORY_BYTES: Final = 256 * 1024 * 1024
"""Faults leave this much memory available, or 5% of the total if that is more."""
RESERVED_PROCESSES: Final = 64
"""The number of processes and threads that a stress fault leaves available for the peer and other programs."""
_MEMORY_FLOOR_DIVISOR: Final = 20
"""A stressor leaves at least a twentieth of the memory available."""
_OVERCOMMIT_NEVER: Final = 2
"""The value of vm.overcommit_memory with which allocations beyond the commit limit fail."""
_MEMORY_LIMIT_FILES: Final = (
    ("memory.max", "memory.current"),
    ("memory.high", "memory.current"),  # Above this limit the kernel throttles the cgroup almost to a halt.
    ("memory.limit_in_bytes", "memory.usage_in_bytes"),
    ("memory.memsw.limit_in_bytes", "memory.memsw.usage_in_bytes"),
)
"""The files that hold a limit and the matching usage, for cgroup v2 and v1."""

_CPU_QUOTA_SHARE: Final = 0.8  # The rest of a cgroup's CPU quota is left for the peer.
_WORKER_OWN_FILES: Final = 32
"""The descriptors that a worker needs for itself."""
_KERNEL_BYTES_PER_FILE: Final = 512
"""The kernel memory that one open file takes."""
_OVERHEAD_PROCESSES: Final = 4
"""The processes that a stressor needs in addition to those that generate load."""


def total_memory() -> int:
    """Return the machine's memory in bytes, or the lowest cgroup limit if that is less."""
    return min([_read_meminfo()["MemTotal"], *(limit for limit, _ in _cgroup_memory_limits())])


def available_memory() -> int:
    """Return the bytes that can be allocated before the OOM killer acts.

    If the target is a pod, a reserve for the host is first subtracted from the machine's available memory.
    """
    node_reserve = MIN_FREE_MEMORY_BYTES if cgroups.uses_other_process() else 0
    machine_bytes = _machine_available_memory() - node_reserve
    cgroup_bytes = [limit - used for limit, used in _cgroup_memory_limits()]
    return max(min([machine_bytes, *cgroup_bytes]), 0)


def memory_floor() -> int:
    """Return the bytes that a stressor always leaves available.

    This is a fraction of the total memory, with a fixed minimum that protects the peer. The minimum does not apply if
    the target is a pod, because the peer runs outside that pod.
    """
    return max(0 if cgroups.uses_other_process() else MIN_FREE_MEMORY_BYTES, total_memory() // _MEMORY_FLOOR_DIVISOR)


def memory_headroom() -> int:
    """Return the bytes that a stressor may allocate."""
    return available_memory() - memory_floor()


def _machine_available_memory() -> int:
    meminfo = _read_meminfo()
    forbids_overcommit = cgroups.read_integer(Path("/proc/sys/vm/overcommit_memory")) == _OVERCOMMIT_NEVER
    committable = meminfo["CommitLimit"] - meminfo["Committed_AS"] if forbids_overcommit else meminfo["MemAvailable"]
    return min(meminfo["MemAvailable"], committable)


def _read_meminfo() -> dict[str, int]:
    lines = (line.split() for line in Path("/proc/meminfo").read_text().splitlines())
    return {fields[0].rstrip(":"): int(fields[1]) * 1024 for fields in lines if len(fields) > 1}


def _cgroup_memory_limits() -> Iterator[tuple[int, int]]:
    """Yield the limit and the usage, in bytes, of every cgroup memory limit that applies."""
    used = 0
    for folder in cgroups.cgroup_ancestry("memory"):
        statistics = _read_memory_stat(folder)
        inactive_cache = statistics.get("total_inactive_file", statistics.get("inactive_file", 0))
        for limit_file, usage_file in _MEMORY_LIMIT_FILES:
            limit = cgroups.read_integer(folder / limit_file)
            usage = cgroups.read_integer(folder / usage_file)
            if limit is not None and usage is not None:
                used = max(usage - inactive_cache, 0)
                yield limit, used
        # This cgroup v1 value also reflects the limits of ancestors that are not visible in a container.
        if "hierarchical_memory_limit" in statistics:
            yield statistics["hierarchical_memory_limit"], used


def _read_memory_stat(folder: Path) -> dict[str, int]:
    statistics: dict[str, int] = {}
    with contextlib.suppress(OSError, ValueError):
        for line in (folder / "memory.stat").read_text().splitlines():
            name, value = line.split()
            statistics[name] = int(value)
    return statistics


def process_headroom() -> int:
    """Return how many more processes and threads this user can start."""
    # The fourth field is `RUNNABLE/TOTAL`, where both numbers count the machine's threads.
    thread_count = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[2])
    remaining = [
        (cgroups.read_integer(Path(f"/proc/sys/kernel/{name}")) or thread_count) - thread_count
        for name in ("pid_max", "threads-max")
    ]
    for folder in cgroups.cgroup_ancestry("pids"):
        limit = cgroups.read_integer(folder / "pids.max")
        used = cgroups.read_integer(folder / "pids.current")
        if limit is not None and used is not None:
            remaining.append(limit - used)
    user_limit, _ = resource.getrlimit(resource.RLIMIT_NPROC)
    if user_limit != resource.RLIM_INFINITY and os.geteuid() != 0:  # The limit does not apply to root.
        remaining.append(user_limit - _count_user_threads(os.getuid()))
    return max(min(remaining), 0)


def check_process_headroom(workers: int) -> None:
    """Raise `Refused` if starting `workers` processes would leave too little headroom for the peer and the machine."""
    headroom = process_headroom()
    if workers + _OVERHEAD_PROCESSES + RESERVED_PROCESSES > headroom:
        raise Refused(
            f"{workers} workers are too many: only {headroom} more processes and threads can be started here, "
            f"of which {RESERVED_PROCESSES} are reserved",
            hint="use fewer workers, or raise the limit (pids.max of the control group, TasksMax= of the unit)",
        )


def open_file_headroom() -> int:
    """Return how many more files a stressor may hold open.

    The result is bounded by the per-process limit, by half of what remains of fs.file-max, and by the number of open
    files that fit into half of the available memory. The kernel itself does not enforce fs.file-max for root.
    """
    allocated, _, file_max = (int(word) for word in Path("/proc/sys/fs/file-nr").read_text().split())
    files_fitting_memory = available_memory() // _KERNEL_BYTES_PER_FILE
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    return max(min(hard_limit - _WORKER_OWN_FILES, (file_max - allocated) // 2, files_fitting_memory // 2), 0)


def cpu_headroom() -> tuple[float, bool]:
    """Return how many CPUs a stressor may keep busy, and whether that number is limited by a cgroup quota.

    A fifth of the quota is left for the peer, which would otherwise be throttled along with the stressor. If the target
    is a pod, the stressor may use the pod's whole quota.
    """
    cpu_count = float(len(os.sched_getaffinity(0)))
    usable_quota = _lowest_cpu_quota() * (1 if cgroups.uses_other_process() else _CPU_QUOTA_SHARE)
    return (usable_quota, True) if usable_quota < cpu_count else (cpu_count, False)


def _lowest_cpu_quota() -> float:
    return min(
        (quota for folder in cgroups.cgroup_ancestry("cpu") if (quota := _cpu_quota(folder)) is not None),
        default=math.inf,
    )


def _cpu_quota(folder: Path) -> float | None:
    """Return a cgroup's CPU quota as a number of CPUs, or None if it has none."""
    with contextlib.suppress(OSError, ValueError):
        quota, period = (int(word) for word in (folder / "cpu.max").read_text().split())
        return quota / period
    quota_us, period_us = (cgroups.read_integer(folder / f"cpu.cfs_{name}_us") for name in ("quota", "period"))
    return quota_us / period_us if quota_us and quota_us > 0 and period_us else None


def _count_user_threads(user: int) -> int:
    count = 0
    for entry in Path("/proc").iterdir():
        with contextlib.suppress(OSError):
            if entry.name.isdigit() and entry.stat().st_uid == user:
                count += len(os.listdir(entry / "task"))
    return count
