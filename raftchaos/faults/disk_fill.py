"""The `disk_fill` fault, which fills a file system.

Its parameters are defined in `raftchaos.model.faults.disk_fill`.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any, Final

from raftchaos import limits
from raftchaos.errors import Refused
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.resources import disks, folders
from raftchaos.faults.resources.helper_fault import HelperFault
from raftchaos.faults.resources.sizes import words
from raftchaos.model.faults.disk_fill import FAULT, DiskFillParameters
from raftchaos.model.safety import DISARM, SELF_HARM

_FAULT_DISK_SIZE: Final = 1024 * 1024 * 1024

_LEAST: Final = 1024 * 1024
"""Filling less than this would have no noticeable effect."""
_MACHINE: Final = {"/": "/", "/run": "/run", "/var/log": "/var/log", "/proc/self/fd/2": "this peer's log"}
"""The paths, with their descriptions, where a full disk breaks logins, services or logging."""


class DiskFill(HelperFault[DiskFillParameters]):
    """A fault that takes up disk space. Its targets are `path:<directory>`."""

    def resolve(self, parameters: DiskFillParameters, node: NodeContext) -> tuple[str, ...]:
        """Return the directory as the target, with symbolic links resolved.

        The fault is refused if there is no space to fill. It is also refused if the machine or this peer depends on the
        file system, unless the experiment disarms the `selfHarm` check.
        """
        return self.targets(node, lambda pod: self._look(parameters, folders.meant(parameters.path, pod), node))

    def _look(self, parameters: DiskFillParameters, path: str, node: NodeContext) -> str:
        critical_contents = list(self._holds(path))
        if critical_contents and SELF_HARM not in node.disarmed:
            raise Refused(
                f"the fault would take {words(max(self._room(parameters, path), 0))} of {disks.below(path)}, "
                f"which holds {', '.join(critical_contents)}",
                hint=f"name another file system, or {DISARM}",
            )
        free = disks.free(path)
        floor = self._floor(parameters, path)
        if free - floor < _LEAST:
            raise Refused(
                f"{words(free)} are free on {disks.below(path)}, of which {words(floor)} must stay free: nothing can "
                "be filled",
                hint="free some space, or name a file system with more free space",
            )
        if self._room(parameters, path) < _LEAST:
            raise Refused(f"{path} is filled to {parameters.percent:g} % already", hint="use a higher percentage")
        return folders.target(path)

    def foretell(self, parameters: DiskFillParameters, target: str) -> str:
        """Describe how much of which file system the fault would fill."""
        path = folders.path_of(target)
        with self.room_of(target):
            fill_size = words(self._room(parameters, path))
            free = words(disks.free(path))
        return f"takes {fill_size} of {disks.below(path)}, where {free} are free"

    def files_of(self, target: str, token: str) -> list[str]:
        """Return the path of the file that takes up the space."""
        return [f"{folders.path_of(target)}/.raftchaos-fill-{token}"]

    def order(self, parameters: DiskFillParameters, target: str, files: list[str]) -> dict[str, Any]:
        """Return how much to fill, how much to leave free, and whether to keep it free when others write."""
        path = folders.path_of(target)
        maintains_floor = disks.below(path).in_memory or any(self._holds(path))
        return {
            "file": files[0],
            "bytes": self._wanted(parameters, path),
            "floor": self._floor(parameters, path),
            "kept": maintains_floor,
        }

    def _holds(self, path: str) -> Iterator[str]:
        """Yield descriptions of the critical paths that share a file system with `path`."""
        for critical_path, description in {**_MACHINE, str(self._host.data_dir): "this peer's data"}.items():
            with contextlib.suppress(OSError):
                if disks.same_room(path, critical_path):
                    yield description

    def _floor(self, parameters: DiskFillParameters, path: str) -> int:
        """Return the bytes to leave free. The floor is higher where the machine or this peer needs to write."""
        return max(parameters.leave_free_bytes, 2 * limits.DISK_FREE if any(self._holds(path)) else 0)

    def _room(self, parameters: DiskFillParameters, path: str) -> int:
        """Return the bytes that the fault would fill now."""
        return min(self._wanted(parameters, path), disks.free(path) - self._floor(parameters, path))

    def _wanted(self, parameters: DiskFillParameters, path: str) -> int:
        if parameters.percent is not None:
            size = disks.size(path)
            return int(size * parameters.percent / 100) - (size - disks.free(path))
        return parameters.bytes or _FAULT_DISK_SIZE


def make(host: Host) -> DiskFill:
    """Create the fault."""
    return DiskFill(FAULT, DiskFillParameters, host)
