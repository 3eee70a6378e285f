"""The control groups that this process is in, as it sees them: its own, and those above it, whose limits apply too. Or
those of a pod that a load is to run in (`beside`).

/proc/self/cgroup names a path, but not where to find it. A container may have its own group mounted as the root, while
the path is that of the machine outside; a process in a cgroup namespace may see the machine's mount. So every mount is
tried, and a folder counts only if the kernel says that the process is in it.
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
"""The name by which cgroup v2 itself is asked for."""
_BESIDE: Final[ContextVar[int]] = ContextVar("beside", default=0)
_FIRST: Final = "/proc/1"


@contextlib.contextmanager
def beside(pid: int) -> Iterator[None]:
    """Within this, the groups of another process are meant by everything that asks for ours; 0: ours."""
    before = _BESIDE.set(pid)
    try:
        yield
    finally:
        _BESIDE.reset(before)


def foreign() -> bool:
    """Whether the groups of another process are meant."""
    return _BESIDE.get() != 0


def joined() -> list[str]:
    """The folder of the group in each hierarchy: a process that joins all of them is within all limits."""
    names = Path(f"/proc/{_BESIDE.get() or 'self'}/cgroup").read_text()
    chains = [above(line.split(":", 2)[1].partition(",")[0]) for line in names.splitlines()]
    return [str(chain[0]) for chain in chains if chain]


def above(controller: str) -> tuple[Path, ...]:
    """The folder of our group for a controller of v1 or v2 (`UNIFIED`: of v2 in any case), then the groups above it, as
    far as they are visible; none if no mount shows our own."""
    other = _BESIDE.get()
    try:
        names, mounts = Path(f"/proc/{other or 'self'}/cgroup").read_text(), Path("/proc/self/mountinfo").read_text()
        found = _found(controller, names, mounts, other or os.getpid())
        if other and not found:  # in a container, v1 shows only the container's own
            mounts = Path(f"{_FIRST}/mountinfo").read_text()
            found = _found(controller, names, mounts, other, f"{_FIRST}/root")
    except OSError:
        return ()
    return found


def number(path: Path) -> int | None:
    """The number in a file of a group; None if there is no such file, or no number in it (`max`)."""
    try:
        return int(path.read_text())
    except (OSError, ValueError):
        return None


@functools.lru_cache(64)
def _found(controller: str, names: str, mounts: str, pid: int, seen_at: str = "") -> tuple[Path, ...]:
    """`mounts` are those of a process whose root is `seen_at` from here."""
    known: dict[str, str] = {}
    for line in names.splitlines():
        _, controllers, path = line.split(":", 2)
        known |= dict.fromkeys(controllers.split(","), path)
    first = controller in known and controller != UNIFIED
    path = known.get(controller if first else UNIFIED, "")
    chains = []
    for line in mounts.splitlines():
        mount, _, system = line.partition(" - ")
        kind, _, options = system.split(" ")[:3]
        if path and kind == ("cgroup" if first else "cgroup2") and (not first or controller in options.split(",")):
            root, place = (word.replace("\\040", " ") for word in mount.split(" ")[3:5])
            chains.append(_chain(Path(seen_at + place), root, path, pid))
    return max(chains, key=len, default=())  # the mount that shows the most groups above ours


def _chain(place: Path, root: str, path: str, pid: int) -> tuple[Path, ...]:
    for folder in _candidates(place, root, path):
        try:
            inside = str(pid) in (folder / "cgroup.procs").read_text().split()
        except OSError:
            continue
        if inside:
            return (folder, *(each for each in folder.parents if each.is_relative_to(place)))
    return ()


def _candidates(place: Path, root: str, path: str) -> Iterator[Path]:
    """Where our group may be below a mount that shows the hierarchy from `root` on."""
    if os.path.commonpath((root, path)) == root:
        yield place / os.path.relpath(path, root)
    if root.startswith("/.."):  # the mount begins above our namespace, whose own name is unknown
        yield from place.glob("/".join("*" for _ in root.strip("/").split("/")) + path.rstrip("/"))
    yield place
