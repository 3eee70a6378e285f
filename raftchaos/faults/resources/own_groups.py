"""The *current* cgroups are those of this process or, within `use_cgroups_of`, those of a container. /proc/PID/cgroup
gives their paths but not where these are mounted: a container may have its own cgroup mounted as the root, and a
process in a cgroup namespace may see the host's mount. Every mount is therefore tried, and a directory counts only if
it lists the process as a member.
"""

from __future__ import annotations

import contextlib
import functools
import os
from collections.abc import Iterator
from contextvars import ContextVar
from pathlib import Path
from typing import Final

UNIFIED: Final = ""
"""The controller name that selects the cgroup v2 hierarchy itself."""
_CGROUP_OWNER_PID: Final[ContextVar[int]] = ContextVar("beside", default=0)
_INIT_PROC_DIR: Final = "/proc/1"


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
    """Return the current cgroup's directory in each hierarchy. Joining all of them applies all limits."""
    cgroup_text = Path(f"/proc/{_CGROUP_OWNER_PID.get() or 'self'}/cgroup").read_text()
    ancestries = [cgroup_ancestry(line.split(":", 2)[1].partition(",")[0]) for line in cgroup_text.splitlines()]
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
        if other_pid and not ancestry:  # Inside a container, v1 shows only that container's cgroups.
            mounts = Path(f"{_INIT_PROC_DIR}/mountinfo").read_text()
            ancestry = _find_ancestry(controller, cgroup_text, mounts, other_pid, f"{_INIT_PROC_DIR}/root")
    except OSError:
        return ()
    return ancestry


def read_integer(path: Path) -> int | None:
    """Return the integer in a file, or None if the file is missing or holds something else, such as "max"."""
    try:
        return int(path.read_text())
    except (OSError, ValueError):
        return None


@functools.lru_cache(64)
def _find_ancestry(controller: str, cgroup_text: str, mounts: str, pid: int, root_prefix: str = "") -> tuple[Path, ...]:
    """Find a cgroup's ancestry in the mountinfo of a process whose root is visible at `root_prefix`."""
    path_by_controller: dict[str, str] = {}
    for line in cgroup_text.splitlines():
        _, controllers, path = line.split(":", 2)
        path_by_controller |= dict.fromkeys(controllers.split(","), path)
    is_v1 = controller in path_by_controller and controller != UNIFIED
    path = path_by_controller.get(controller if is_v1 else UNIFIED, "")
    ancestries = []
    for line in mounts.splitlines():
        mount_fields, _, filesystem_fields = line.partition(" - ")
        kind, _, options = filesystem_fields.split(" ")[:3]
        if path and kind == ("cgroup" if is_v1 else "cgroup2") and (not is_v1 or controller in options.split(",")):
            root, mount_point = (field.replace("\\040", " ") for field in mount_fields.split(" ")[3:5])
            ancestries.append(_ancestry_in_mount(Path(root_prefix + mount_point), root, path, pid))
    return max(ancestries, key=len, default=())  # Prefer the mount that shows the most ancestors.


def _ancestry_in_mount(mount_point: Path, root: str, path: str, pid: int) -> tuple[Path, ...]:
    for folder in _candidate_dirs(mount_point, root, path):
        try:
            is_member = str(pid) in (folder / "cgroup.procs").read_text().split()
        except OSError:
            continue
        if is_member:
            return (folder, *(parent for parent in folder.parents if parent.is_relative_to(mount_point)))
    return ()


def _candidate_dirs(mount_point: Path, root: str, path: str) -> Iterator[Path]:
    """Yield the possible directories of a cgroup below a mount that shows the hierarchy from `root` down."""
    if os.path.commonpath((root, path)) == root:
        yield mount_point / os.path.relpath(path, root)
    if root.startswith("/.."):  # The mount starts above this cgroup namespace, whose name is unknown.
        yield from mount_point.glob("/".join("*" for _ in root.strip("/").split("/")) + path.rstrip("/"))
    yield mount_point
