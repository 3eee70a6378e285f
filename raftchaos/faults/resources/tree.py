"""CPU time and disk I/O are summed over a worker's descendants, including those that have exited."""

from __future__ import annotations

import contextlib
import os
import resource
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from raftchaos.faults.watching import read_stat

_TICKS_PER_SECOND: Final = os.sysconf("SC_CLK_TCK")


def descendants(pid: int) -> Iterator[int]:
    """Yield the PIDs of all descendants of a process."""
    with contextlib.suppress(OSError):
        for task in os.listdir(f"/proc/{pid}/task"):
            with contextlib.suppress(OSError):
                for child in Path(f"/proc/{pid}/task/{task}/children").read_text().split():
                    yield int(child)
                    yield from descendants(int(child))


def descendants_cpu_ms() -> int:
    """Return the CPU time of all descendants of this process, in milliseconds."""
    exited_usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    ticks = sum(_cpu_ticks(pid) for pid in descendants(os.getpid()))
    return int((exited_usage.ru_utime + exited_usage.ru_stime) * 1000) + ticks * 1000 // _TICKS_PER_SECOND


def total_disk_bytes() -> tuple[int, int]:
    """Return the bytes that this process and its descendants have read from and written to disks."""
    per_process = [_read_disk_bytes(pid) for pid in ("self", *map(str, descendants(os.getpid())))]
    return sum(read for read, _ in per_process), sum(written for _, written in per_process)


def _cpu_ticks(pid: int) -> int:
    stat = read_stat(pid)
    return 0 if stat is None else stat.ticks


def _read_disk_bytes(pid: str) -> tuple[int, int]:
    with contextlib.suppress(OSError):
        lines = (line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
        counters = {fields[0]: int(fields[1]) for fields in lines}
        return counters.get("read_bytes", 0), counters.get("write_bytes", 0)
    return 0, 0
