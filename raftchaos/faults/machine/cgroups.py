"""Find control groups (cgroups), create them for stressors, and limit their disk I/O.

The *current* cgroups are those of this process or, within `use_cgroups_of`, those of a container. /proc/PID/cgroup
gives the path of each cgroup, but not where to find it in the file system. A container may have its own cgroup mounted
as the root, and a process in a cgroup namespace may see the host's mount. This module therefore searches every cgroup
mount, and accepts a directory only if its `cgroup.procs` file lists the process.

Where the machine allows it, each stressor gets its own cgroup, so that all of its processes can be killed at once. That
cgroup is a child of the cgroup of the peer.

Disk I/O is limited through `io.max` and measured through `io.stat` of cgroup v2.
"""

import contextlib
import functools
import os
import time
from collections.abc import Iterator, Mapping
from contextvars import ContextVar
from pathlib import Path
from typing import Final

UNIFIED: Final = ""
"""The controller name that selects the cgroup v2 hierarchy itself."""
_CGROUP_OWNER_PID: Final[ContextVar[int]] = ContextVar("cgroup_owner_pid", default=0)
"""The PID of the process whose cgroups are the current ones, or 0 for this process."""
_INIT_PROC_DIR: Final = "/proc/1"

_CGROUP_PREFIX: Final = "raftchaos-"
_REMOVE_TIMEOUT_SECONDS: Final = 0.3
_POLL_INTERVAL_SECONDS: Final = 0.01
IO_LIMIT_KEYS: Final = ("rbps", "wbps", "riops", "wiops")
NO_IO_LIMIT: Final = "max"
_STAT_KEY_BY_LIMIT: Final = dict(zip(IO_LIMIT_KEYS, ("rbytes", "wbytes", "rios", "wios"), strict=True))
_THROTTLE_SLICE_SECONDS: Final = 0.02
"""The time slice in which the kernel throttles I/O. On spinning disks it is five times as long."""


@contextlib.contextmanager
def use_cgroups_of(pid: int) -> Iterator[None]:
    """Make the cgroups of another process the current ones within this context. 0 means this process."""
    reset_token = _CGROUP_OWNER_PID.set(pid)
    try:
        yield
    finally:
        _CGROUP_OWNER_PID.reset(reset_token)


def uses_other_process() -> bool:
    """Return whether the current cgroups are those of another process."""
    return _CGROUP_OWNER_PID.get() != 0


def current_cgroup_dirs() -> list[str]:
    """Return the directory of the current cgroup in each hierarchy.

    A process that joins all of these cgroups is subject to all of their limits.
    """
    cgroup_text = Path(f"/proc/{_CGROUP_OWNER_PID.get() or 'self'}/cgroup").read_text()
    # Each line is `ID:CONTROLLERS:PATH`. The first controller is enough to identify the hierarchy.
    controller_lists = (line.split(":", 2)[1] for line in cgroup_text.splitlines())
    ancestries = [cgroup_ancestry(controllers.partition(",")[0]) for controllers in controller_lists]
    return [str(ancestry[0]) for ancestry in ancestries if ancestry]


def cgroup_ancestry(controller: str) -> tuple[Path, ...]:
    """Return the directories of the current cgroup and its visible ancestors, innermost first.

    `controller` is looked up in cgroup v1 first and then in v2. `UNIFIED` always selects v2. The result is empty if no
    mount shows the cgroup.
    """
    other_pid = _CGROUP_OWNER_PID.get()
    try:
        cgroup_text = Path(f"/proc/{other_pid or 'self'}/cgroup").read_text()
        mounts = Path("/proc/self/mountinfo").read_text()
        ancestry = _find_ancestry(controller, cgroup_text, mounts, other_pid or os.getpid())
        # In a container, the v1 mounts show only that container's cgroups, so try the mounts of init instead.
        if other_pid and not ancestry:
            mounts = Path(f"{_INIT_PROC_DIR}/mountinfo").read_text()
            ancestry = _find_ancestry(controller, cgroup_text, mounts, other_pid, f"{_INIT_PROC_DIR}/root")
    except OSError:
        return ()
    return ancestry


def read_integer(path: Path) -> int | None:
    """Return the integer in a file, or None if the file is missing or holds something else, such as "max"."""
    try:
        return int(path.read_text())
    except OSError, ValueError:
        return None


@functools.lru_cache(64)
def _find_ancestry(controller: str, cgroup_text: str, mounts: str, pid: int, root_prefix: str = "") -> tuple[Path, ...]:
    """Return the directories of a process's cgroup and its visible ancestors, innermost first.

    `cgroup_text` is the content of /proc/PID/cgroup, and `mounts` is the content of a mountinfo file. `root_prefix` is
    prepended to each mount point.
    """
    path_by_controller: dict[str, str] = {}
    for line in cgroup_text.splitlines():
        _, controllers, path = line.split(":", 2)
        path_by_controller |= dict.fromkeys(controllers.split(","), path)
    is_v1 = controller in path_by_controller and controller != UNIFIED
    path = path_by_controller.get(controller if is_v1 else UNIFIED, "")
    ancestries = []
    for line in mounts.splitlines():
        mount_fields, _, filesystem_fields = line.partition(" - ")
        filesystem_type, _, options = filesystem_fields.split(" ")[:3]
        is_right_hierarchy = (
            (filesystem_type == "cgroup" and controller in options.split(","))
            if is_v1
            else filesystem_type == "cgroup2"
        )
        if path and is_right_hierarchy:
            root, mount_point = (field.replace("\\040", " ") for field in mount_fields.split(" ")[3:5])
            ancestries.append(_ancestry_in_mount(Path(root_prefix + mount_point), root, path, pid))
    return max(ancestries, key=len, default=())  # Prefer the mount that shows the most ancestors.


def _ancestry_in_mount(mount_point: Path, root: str, path: str, pid: int) -> tuple[Path, ...]:
    """Return the directories of the cgroup at `path` and its ancestors in one mount, or () if it is not there."""
    for folder in _candidate_dirs(mount_point, root, path):
        try:
            is_member = str(pid) in (folder / "cgroup.procs").read_text().split()
        except OSError:
            continue
        if is_member:
            return (folder, *(parent for parent in folder.parents if parent.is_relative_to(mount_point)))
    return ()


def _candidate_dirs(mount_point: Path, root: str, path: str) -> Iterator[Path]:
    """Yield the directories in a mount that could belong to the cgroup at `path`.

    `root` is the path of the cgroup that appears at `mount_point`.
    """
    if os.path.commonpath((root, path)) == root:
        yield mount_point / os.path.relpath(path, root)
    # The mount starts above the cgroup namespace. The directories in between are unknown, so match any name.
    if root.startswith("/.."):
        yield from mount_point.glob("/".join("*" for _ in root.strip("/").split("/")) + path.rstrip("/"))
    yield mount_point


def unified_mount_point() -> Path | None:
    """Return the mount point of cgroup v2, even if v1 is mounted too, or None if there is none."""
    try:
        return _find_unified_mount_point(Path("/proc/self/mounts").read_text())
    except OSError:
        return None


def _find_unified_mount_point(mounts: str) -> Path | None:
    """Return the first mount point of cgroup v2 that can be reached, given the content of /proc/self/mounts.

    That file also lists mounts that a later one hides, as in a container that has mounted its own /sys.
    """
    for line in mounts.splitlines():
        fields = line.split(" ")
        if len(fields) > 2 and fields[2] == "cgroup2":
            mount_point = Path(fields[1].replace("\\040", " "))
            if os.path.exists(mount_point / "cgroup.controllers"):
                return mount_point
    return None


def stressor_cgroup_path(token: str) -> str | None:
    """Return the path for a stressor's cgroup, or None if the peer lacks the permission to create one.

    `token` is the stressor's unique ID. The cgroup is a child of the peer's cgroup, so the peer's limits apply to it
    too.
    """
    ancestry = cgroup_ancestry(UNIFIED)
    return str(ancestry[0] / f"{_CGROUP_PREFIX}{token}") if ancestry and os.access(ancestry[0], os.W_OK) else None


def create_cgroup(path: str) -> None:
    """Create a cgroup if possible. Without one, the stressor runs in the peer's cgroup."""
    if path:
        with contextlib.suppress(OSError):
            os.mkdir(path)


def join_cgroup(path: str) -> None:
    """Move this process into a cgroup. Raises `OSError`."""
    with open(f"{path}/cgroup.procs", "w") as file:
        file.write("0")


def kill_cgroup(path: str) -> None:
    """Kill all processes in a cgroup. Older kernels lack `cgroup.kill`, in which case this does nothing."""
    if path:
        with contextlib.suppress(OSError), open(f"{path}/cgroup.kill", "w") as file:
            file.write("1")


def remove_cgroup(path: str) -> None:
    """Remove a cgroup once its killed processes have left it. Raises `OSError` if it does not become empty."""
    deadline = time.monotonic() + _REMOVE_TIMEOUT_SECONDS
    while path:
        try:
            os.rmdir(path)
        except FileNotFoundError:
            return
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(_POLL_INTERVAL_SECONDS)
        else:
            return


def disk_device(path: str) -> str:
    """Return `MAJOR:MINOR` of the whole disk that holds a path, because `io.max` does not accept partitions.

    Raises:
        OSError: The path does not exist.
        ValueError: The path is not on a disk.
    """
    device_number = os.stat(path).st_dev
    major = os.major(device_number)
    minor = os.minor(device_number)
    if major == 0:
        major, minor = _backing_device(f"{major}:{minor}")
    sysfs_dir = Path(f"/sys/dev/block/{major}:{minor}")
    if not sysfs_dir.exists():
        raise ValueError("it is not backed by a disk")
    if (sysfs_dir / "partition").exists():
        return (sysfs_dir.resolve().parent / "dev").read_text().strip()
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
    """Return the bytes read and written since `before`, an earlier result of `read_io_stat`. Raises `OSError`."""
    current = read_io_stat(cgroup, device)
    delta = {key: max(current[key] - int(before.get(key, 0)), 0) for key in ("rbytes", "wbytes")}
    return {"read_bytes": delta["rbytes"], "written_bytes": delta["wbytes"]}


def may_have_throttled(limits: Mapping[str, int], delta: Mapping[str, int]) -> bool:
    """Return whether I/O limits may have slowed down a cgroup during a polling interval.

    `delta` is the increase of the `read_io_stat` counters during the interval, which lasts at least half a second. The
    kernel enforces the per-second `limits` in time slices, so it does not delay I/O that stays within the allowance of
    a single slice.
    """
    return any(delta[_STAT_KEY_BY_LIMIT[key]] > limit * _THROTTLE_SLICE_SECONDS for key, limit in limits.items())


def _read_device_entry(path: Path, device: str) -> dict[str, str]:
    for line in path.read_text().splitlines():
        name, *pairs = line.split()
        if name == device:
            return dict(pair.split("=", 1) for pair in pairs if "=" in pair)
    return {}


def _backing_device(number: str) -> tuple[int, int]:
    """Return the major and minor number of the real device behind the anonymous device `number` (`MAJOR:MINOR`).

    File systems such as btrfs report anonymous device numbers. Raises `ValueError` if there is no real device.
    """
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        _, _, mount_device, *fields = line.split(" ")
        source = fields[fields.index("-") + 2]  # The separator is followed by the type and the source.
        if mount_device == number and source.startswith("/dev/") and os.path.exists(source):
            device_number = os.stat(source).st_rdev
            return os.major(device_number), os.minor(device_number)
    raise ValueError("it is not on a disk (it is an in-memory or network file system)")
