"""The `disk_io_load` fault, which keeps a disk busy.

Its parameters are defined in `raftchaos.model.faults.disk_io_load`.
"""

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
    """A fault that generates disk I/O. Its targets are `path:<directory>`."""

    def resolve(self, parameters: DiskIoLoadParameters, node: NodeContext) -> tuple[str, ...]:
        """Return the directory as the target. It must be on a disk that has space for the stressor's files."""
        return self.targets(node, lambda pod: self._look(parameters, folders.meant(parameters.path, pod)))

    def _look(self, parameters: DiskIoLoadParameters, path: str) -> str:
        if disks.below(path).in_memory:
            raise Refused(f"{path} is in memory, not on a disk", hint="name a folder on the disk that is to be loaded")
        needed = parameters.workers * limits.FAULT_IO_FILE + 2 * limits.DISK_FREE
        if disks.free(path) < needed:
            raise Refused(
                f"{words(disks.free(path))} are free on {disks.below(path)}, expected {words(needed)} for the files of "
                f"{parameters.workers} workers and the reserve",
                hint="free some space, or use fewer workers",
            )
        host_room.check_processes(parameters.workers)
        return folders.target(path)

    def foretell(self, parameters: DiskIoLoadParameters, target: str) -> str:
        """Describe which disk would be kept busy and how much space the files would take."""
        path = folders.path_of(target)
        size = parameters.workers * limits.FAULT_IO_FILE
        return f"keeps {disks.below(path)} busy, with files of {words(size)}, where {words(disks.free(path))} are free"

    def files_of(self, target: str, token: str) -> list[str]:
        """Return the directory that holds the stressor's files."""
        return [f"{folders.path_of(target)}/.raftchaos-io-{token}"]

    def order(self, parameters: DiskIoLoadParameters, target: str, files: list[str]) -> dict[str, Any]:
        """Return the stressor's directory and its number of processes."""
        return {"folder": files[0], "workers": parameters.workers}


def make(host: Host) -> DiskIoLoad:
    """Create the fault."""
    return DiskIoLoad(FAULT, DiskIoLoadParameters, host)
