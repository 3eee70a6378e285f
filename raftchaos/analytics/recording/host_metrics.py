"""Samples the host's use of CPU, memory, disk and file descriptors."""

from pathlib import Path
from typing import Final, NamedTuple

import psutil

_FILE_NR_PATH: Final = Path("/proc/sys/fs/file-nr")
_ZFS_CACHE_PATH: Final = Path("/proc/spl/kstat/zfs/arcstats")


class _CpuSeconds(NamedTuple):
    busy: float
    idle: float


def _cpu_seconds() -> _CpuSeconds:
    """Return the time that all processors have spent since the host booted; see proc_stat(5)."""
    seconds = psutil.cpu_times()._asdict()
    idle = seconds["idle"] + seconds.get("iowait", 0.0)
    counted_twice = seconds.get("guest", 0.0) + seconds.get("guest_nice", 0.0)
    return _CpuSeconds(busy=sum(seconds.values()) - counted_twice - idle, idle=idle)


def memory_percent(zfs_cache_path: Path = _ZFS_CACHE_PATH) -> float:
    """Return the share of the memory that is neither free nor a cache that the kernel gives back."""
    memory = psutil.virtual_memory()
    used = memory.total - memory.available - _reclaimable_zfs_bytes(zfs_cache_path)
    return round(100 * max(0, used) / memory.total, 1)


def _reclaimable_zfs_bytes(path: Path) -> int:
    """Return the part of ZFS's cache above its minimum, which the kernel does not count as available."""
    try:
        rows = [line.split() for line in path.read_text().splitlines()]
    except OSError:  # The host has no ZFS.
        return 0
    values = {row[0]: row[-1] for row in rows if row}
    return max(0, int(values["size"]) - int(values["c_min"]))


class HostSampler:
    """Samples the resource usage of the host on which this process runs.

    `disk_percent` refers to the file system that holds `folder`. `open_files` covers the whole host, or only this
    process if /proc/sys/fs/file-nr cannot be read.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._process = psutil.Process()
        # `psutil.cpu_percent` would share its previous measurement with the other samplers of a thread.
        self._cpu_seconds = _cpu_seconds()

    def read(self) -> dict[str, float]:
        """Return the current measurements by name, as `ChaosAnalytics.record_reading` expects them.

        CPU usage is averaged over the time since the previous call.
        """
        return {
            "cpu_percent": self._cpu_percent(),
            "memory_percent": memory_percent(),
            "disk_percent": psutil.disk_usage(str(self._folder)).percent,
            "open_files": float(self._open_files()),
        }

    def _cpu_percent(self) -> float:
        previous = self._cpu_seconds
        self._cpu_seconds = _cpu_seconds()
        # The kernel's counters can go backward.
        busy = max(0.0, self._cpu_seconds.busy - previous.busy)
        idle = max(0.0, self._cpu_seconds.idle - previous.idle)
        return round(100 * busy / (busy + idle), 1) if busy else 0.0

    def _open_files(self) -> int:
        try:
            return int(_FILE_NR_PATH.read_text().split()[0])
        except OSError:
            return self._process.num_fds()
