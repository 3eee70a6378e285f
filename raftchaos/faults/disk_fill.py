"""The fault disk_fill: takes the room of a file system. Its parameters are in `model.faults.disk_fill`."""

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

_FAULT_DISK_SIZE: Final = 1024 * 1024 * 1024  # what is taken of a disk unless a size is said

_LEAST: Final = 1024 * 1024
"""Less than this is no fault."""
_MACHINE: Final = {"/": "/", "/run": "/run", "/var/log": "/var/log", "/proc/self/fd/2": "this peer's log"}
"""Without room there logins, services and logs fail."""


class DiskFill(HelperFault[DiskFillParameters]):
    """Targets are `path:<folder>`."""

    def resolve(self, parameters: DiskFillParameters, node: NodeContext) -> tuple[str, ...]:
        """The folder, without symbolic links. Refused if there is no room to take, or if the machine or this peer needs
        it, unless the experiment disarms that check."""
        return self.targets(node, lambda pod: self._look(parameters, folders.meant(parameters.path, pod), node))

    def _look(self, wanted: DiskFillParameters, path: str, node: NodeContext) -> str:
        holds = list(self._holds(path))
        if holds and SELF_HARM not in node.disarmed:
            raise Refused(
                f"the fault would take {words(max(self._room(wanted, path), 0))} of {disks.below(path)}, which holds "
                f"{', '.join(holds)}",
                hint=f"name another file system, or {DISARM}",
            )
        free, floor = disks.free(path), self._floor(wanted, path)
        if free - floor < _LEAST:
            raise Refused(
                f"{words(free)} are free on {disks.below(path)}, of which {words(floor)} are to stay free: nothing can "
                "be filled",
                hint="make room, or name a file system with more",
            )
        if self._room(wanted, path) < _LEAST:
            raise Refused(f"{path} is filled to {wanted.percent:g} % already", hint="say a larger percent")
        return folders.target(path)

    def foretell(self, parameters: DiskFillParameters, target: str) -> str:
        """How much of which file system."""
        path = folders.path_of(target)
        with self.room_of(target):
            taken, free = words(self._room(parameters, path)), words(disks.free(path))
        return f"takes {taken} of {disks.below(path)}, where {free} are free"

    def files_of(self, target: str, token: str) -> list[str]:
        """The one file that takes the room."""
        return [f"{folders.path_of(target)}/.raftchaos-fill-{token}"]

    def order(self, wanted: DiskFillParameters, target: str, files: list[str]) -> dict[str, Any]:
        """How much, what stays free, and whether it stays so when others write."""
        path = folders.path_of(target)
        kept = disks.below(path).in_memory or any(self._holds(path))
        return {
            "file": files[0],
            "bytes": self._wanted(wanted, path),
            "floor": self._floor(wanted, path),
            "kept": kept,
        }

    def _holds(self, path: str) -> Iterator[str]:
        """What the machine and this peer keep on the file system of a path."""
        for place, name in {**_MACHINE, str(self._host.data_dir): "this peer's data"}.items():
            with contextlib.suppress(OSError):
                if disks.same_room(path, place):
                    yield name

    def _floor(self, wanted: DiskFillParameters, path: str) -> int:
        """The bytes that stay free: more where the machine or this peer writes, so that both keep working."""
        return max(wanted.leave_free_bytes, 2 * limits.DISK_FREE if any(self._holds(path)) else 0)

    def _room(self, wanted: DiskFillParameters, path: str) -> int:
        """Bytes that would be taken now."""
        return min(self._wanted(wanted, path), disks.free(path) - self._floor(wanted, path))

    def _wanted(self, wanted: DiskFillParameters, path: str) -> int:
        if wanted.percent is not None:
            size = disks.size(path)
            return int(size * wanted.percent / 100) - (size - disks.free(path))
        return wanted.bytes or _FAULT_DISK_SIZE


def make(host: Host) -> DiskFill:
    """The fault."""
    return DiskFill(FAULT, DiskFillParameters, host)
