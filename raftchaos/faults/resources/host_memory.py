"""Compute how much memory, CPU time, and how many processes and open files a stressor may take.

The tightest limit applies, whether it comes from the machine or from a cgroup. That includes ancestor cgroups, such as
a slice or a pod, and whatever other processes use in them is not available. Inactive page cache counts as free memory,
as it does in Kubernetes, because the kernel reclaims it first.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from raftchaos import limits
from raftchaos.faults.resources import own_groups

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


def total_memory() -> int:
    """Return the machine's memory in bytes, or the lowest cgroup limit if that is less."""
    return min([_read_meminfo()["MemTotal"], *(limit for limit, _ in _cgroup_memory_limits())])


def available_memory() -> int:
    """Return the bytes that can be allocated before the OOM killer acts or, for a pod, its node runs low."""
    node_reserve = limits.MIN_FREE_MEMORY_BYTES if own_groups.uses_other_process() else 0
    return max(
        min([_machine_available_memory() - node_reserve, *(limit - used for limit, used in _cgroup_memory_limits())]), 0
    )


def memory_floor() -> int:
    """Return the bytes that a stressor always leaves available. It is lower in a pod, where no peer runs."""
    return max(
        0 if own_groups.uses_other_process() else limits.MIN_FREE_MEMORY_BYTES, total_memory() // _MEMORY_FLOOR_DIVISOR
    )


def memory_headroom() -> int:
    """Return the bytes that a stressor may allocate."""
    return available_memory() - memory_floor()


def _machine_available_memory() -> int:
    meminfo = _read_meminfo()
    forbids_overcommit = own_groups.read_integer(Path("/proc/sys/vm/overcommit_memory")) == _OVERCOMMIT_NEVER
    committable = meminfo["CommitLimit"] - meminfo["Committed_AS"] if forbids_overcommit else meminfo["MemAvailable"]
    return min(meminfo["MemAvailable"], committable)


def _read_meminfo() -> dict[str, int]:
    lines = (line.split() for line in Path("/proc/meminfo").read_text().splitlines())
    return {fields[0].rstrip(":"): int(fields[1]) * 1024 for fields in lines if len(fields) > 1}


def _cgroup_memory_limits() -> Iterator[tuple[int, int]]:
    """Yield the limit and the usage, in bytes, of every cgroup memory limit that applies."""
    used = 0
    for folder in own_groups.cgroup_ancestry("memory"):
        statistics = _read_memory_stat(folder)
        inactive_cache = statistics.get("total_inactive_file", statistics.get("inactive_file", 0))
        for limit_file, usage_file in _MEMORY_LIMIT_FILES:
            limit = own_groups.read_integer(folder / limit_file)
            usage = own_groups.read_integer(folder / usage_file)
            if limit is not None and usage is not None:
                used = max(usage - inactive_cache, 0)
                yield limit, used
        if "hierarchical_memory_limit" in statistics:  # This includes cgroups that a container cannot see.
            yield statistics["hierarchical_memory_limit"], used


def _read_memory_stat(folder: Path) -> dict[str, int]:
    statistics: dict[str, int] = {}
    with contextlib.suppress(OSError, ValueError):
        for line in (folder / "memory.stat").read_text().splitlines():
            name, value = line.split()
            statistics[name] = int(value)
    return statistics
