"""Disk I/O is limited through `io.max` and measured through `io.stat` of cgroup v2."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

IO_LIMIT_KEYS: Final = ("rbps", "wbps", "riops", "wiops")
NO_IO_LIMIT: Final = "max"
_STAT_KEY_BY_LIMIT: Final = dict(zip(IO_LIMIT_KEYS, ("rbytes", "wbytes", "rios", "wios"), strict=True))
_THROTTLE_SLICE_SECONDS: Final = 0.02  # It is five times as long for spinning disks.


def disk_device(path: str) -> str:
    """Return `MAJOR:MINOR` of the whole disk that holds a path, since a partition cannot be limited.

    Raises:
        OSError: The path does not exist.
        ValueError: The path is not on a disk.
    """
    number = os.stat(path).st_dev
    major = os.major(number)
    minor = os.minor(number)
    if major == 0:
        major, minor = _backing_device(f"{major}:{minor}")
    block = Path(f"/sys/dev/block/{major}:{minor}")
    if not block.exists():
        raise ValueError("it is not backed by a disk")
    if (block / "partition").exists():
        return (block.resolve().parent / "dev").read_text().strip()
    return f"{major}:{minor}"


def read_io_limits(cgroup: Path, device: str) -> dict[str, str]:
    """Return a cgroup's limits for a disk, with "max" for those that are unset. Raises `OSError`."""
    entry = _read_device_entry(cgroup / "io.max", device)
    return {key: entry.get(key, NO_IO_LIMIT) for key in IO_LIMIT_KEYS}


def write_io_limits(cgroup: Path, device: str, limits: Mapping[str, str | int]) -> None:
    """Set the given limits and leave the others unchanged. Raises `OSError`."""
    with open(cgroup / "io.max", "w") as file:
        file.write(" ".join((device, *(f"{key}={value}" for key, value in limits.items()))))


def read_io_stat(cgroup: Path, device: str) -> dict[str, int]:
    """Return a cgroup's `rbytes`, `wbytes`, `rios` and `wios` counters for a disk. Raises `OSError`."""
    entry = _read_device_entry(cgroup / "io.stat", device)
    return {key: int(entry.get(key, 0)) for key in ("rbytes", "wbytes", "rios", "wios")}


def io_since(cgroup: Path, device: str, before: Mapping[str, int]) -> dict[str, int]:
    """Return the bytes read and written since the counters were at `before`. Raises `OSError`."""
    current = read_io_stat(cgroup, device)
    delta = {key: max(current[key] - int(before.get(key, 0)), 0) for key in ("rbytes", "wbytes")}
    return {"read_bytes": delta["rbytes"], "written_bytes": delta["wbytes"]}


def may_have_throttled(limits: Mapping[str, int], delta: Mapping[str, int]) -> bool:
    """Return whether the limits may have slowed down I/O that was counted over half a second or more.

    The kernel throttles in time slices, and does not delay I/O that fits into a single slice.
    """
    return any(delta[_STAT_KEY_BY_LIMIT[key]] > limit * _THROTTLE_SLICE_SECONDS for key, limit in limits.items())


def _read_device_entry(path: Path, device: str) -> dict[str, str]:
    for line in path.read_text().splitlines():
        name, *pairs = line.split()
        if name == device:
            return dict(pair.split("=", 1) for pair in pairs if "=" in pair)
    return {}


def _backing_device(number: str) -> tuple[int, int]:
    """Return the device behind a file system with an anonymous device number (btrfs). Raises `ValueError`."""
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        fields = line.split(" ")
        source = fields[fields.index("-") + 2]
        if fields[2] == number and source.startswith("/dev/") and os.path.exists(source):
            device_number = os.stat(source).st_rdev
            return os.major(device_number), os.minor(device_number)
    raise ValueError("it is not on a disk (it is an in-memory or network file system)")
