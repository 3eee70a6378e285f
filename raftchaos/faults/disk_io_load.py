"""The fault disk_io_load: keeps a disk busy. Its parameters are in `model.faults.disk_io_load`."""

from __future__ import annotations

from typing import Any

from raftchaos import limits
from raftchaos.errors import Refused
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.resources import disks, folders, host_room
from raftchaos.faults.resources.helper_fault import HelperFault
from raftchaos.faults.resources.sizes import words
from raftchaos.model.faults.disk_io_load import FAULT, DiskIoLoadParameters


class DiskIoLoad(HelperFault[DiskIoLoadParameters]):
    """Targets are `path:<folder>`."""

    def resolve(self, parameters: DiskIoLoadParameters, node: NodeContext) -> tuple[str, ...]:
        """The folder, without symbolic links. Refused where it is on no disk, or there is no room for the files."""
        return self.targets(node, lambda pod: self._look(parameters, folders.meant(parameters.path, pod)))

    def _look(self, wanted: DiskIoLoadParameters, path: str) -> str:
        if disks.below(path).in_memory:
            raise Refused(f"{path} is in memory, on no disk", hint="name a folder on the disk that is to be loaded")
        needed = wanted.workers * limits.FAULT_IO_FILE + 2 * limits.DISK_FREE
        if disks.free(path) < needed:
            raise Refused(
                f"{words(disks.free(path))} are free on {disks.below(path)}, expected {words(needed)} for the files of "
                f"{wanted.workers} workers and what stays free",
                hint="make room, or ask for fewer workers",
            )
        host_room.check_processes(wanted.workers)
        return folders.target(path)

    def foretell(self, parameters: DiskIoLoadParameters, target: str) -> str:
        """Which disk, and the room that the files take."""
        path, size = folders.path_of(target), parameters.workers * limits.FAULT_IO_FILE
        return f"keeps {disks.below(path)} busy, with files of {words(size)}, where {words(disks.free(path))} are free"

    def files_of(self, target: str, token: str) -> list[str]:
        """The folder that the files stand in."""
        return [f"{folders.path_of(target)}/.raftchaos-io-{token}"]

    def order(self, wanted: DiskIoLoadParameters, target: str, files: list[str]) -> dict[str, Any]:
        """Where, and by how many."""
        return {"folder": files[0], "workers": wanted.workers}


def make(host: Host) -> DiskIoLoad:
    """The fault."""
    return DiskIoLoad(FAULT, DiskIoLoadParameters, host)
