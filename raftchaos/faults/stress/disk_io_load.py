"""The `disk_io_load` fault, which keeps a disk busy.

The fault's parameters are defined in `raftchaos.faults.catalog.disk_io_load`.
"""

from typing import Any

from raftchaos.common import limits
from raftchaos.common.errors import Refused
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.catalog.disk_io_load import FAULT, DiskIoLoadParameters
from raftchaos.faults.stress import filesystems, headroom
from raftchaos.faults.stress.base import StressorFault
from raftchaos.faults.stress.sizes import format_bytes
from raftchaos.faults.stress.stressors.disk_io import DiskIoStressor


class DiskIoLoad(StressorFault[DiskIoLoadParameters]):
    """A fault that generates disk I/O. Its targets are `path:<directory>`."""

    def resolve(self, parameters: DiskIoLoadParameters, node: NodeContext) -> tuple[str, ...]:
        """Return the directory as the target. It must be on a disk that has space for the stressor's files."""
        return self.resolve_targets(
            node, lambda pod: self._check_target(parameters, filesystems.resolve_directory(parameters.path, pod))
        )

    def _check_target(self, parameters: DiskIoLoadParameters, path: str) -> str:
        """Return the target name of a directory, or raise `Refused` if the stressor cannot run there."""
        if filesystems.filesystem_of(path).in_memory:
            raise Refused(
                f"{path} is in memory, not on a disk", hint="choose a folder on the disk that you want to stress"
            )
        needed_bytes = parameters.workers * limits.IO_STRESS_FILE_BYTES + 2 * limits.MIN_FREE_DISK_BYTES
        if filesystems.free_bytes(path) < needed_bytes:
            raise Refused(
                f"{format_bytes(filesystems.free_bytes(path))} are free on {filesystems.filesystem_of(path)}, "
                f"but {format_bytes(needed_bytes)} are needed for the files of "
                f"{parameters.workers} workers and the reserve",
                hint="free some space, or use fewer workers",
            )
        headroom.check_process_headroom(parameters.workers)
        return filesystems.directory_target(path)

    def dry_run(self, parameters: DiskIoLoadParameters, target: str) -> str:
        """Describe which disk would be kept busy and how much space the files would take."""
        path = filesystems.directory_of_target(target)
        size = parameters.workers * limits.IO_STRESS_FILE_BYTES
        return (
            f"keeps {filesystems.filesystem_of(path)} busy, with files of {format_bytes(size)}, "
            f"where {format_bytes(filesystems.free_bytes(path))} are free"
        )

    def created_paths(self, target: str, token: str) -> list[str]:
        """Return the directory that holds the stressor's files. `token` is the stressor's unique ID."""
        return [f"{filesystems.directory_of_target(target)}/.raftchaos-io-{token}"]

    def stressor_class(self, parameters: DiskIoLoadParameters, target: str) -> type[DiskIoStressor]:
        return DiskIoStressor

    def stressor_parameters(self, parameters: DiskIoLoadParameters, target: str, files: list[str]) -> dict[str, Any]:
        """Return the stressor's directory and its number of processes."""
        return {"folder": files[0], "workers": parameters.workers}


def make(host: Host) -> DiskIoLoad:
    """Create the fault."""
    return DiskIoLoad(FAULT, DiskIoLoadParameters, host)
