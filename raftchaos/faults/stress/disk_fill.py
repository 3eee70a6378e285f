"""The `disk_fill` fault, which fills a file system.

The stressor takes up the space by growing a file. The *floor* is the space that must stay free. The fault's parameters
are defined in `raftchaos.faults.catalog.disk_fill`.

Filling the file system that holds `/`, `/run`, the logs or the peer's data is refused as self-harm. If that is allowed,
the floor is higher, and is restored when others write. On other file systems it is not restored, so that a writer runs
into a full disk.

Taking the last block can stop a database, so only `full` does it, and never to the file systems above. An experiment
that asks for a full disk, with `full` or with 100%, cannot pass if there was room for more than a tenth of the time.
"""

from collections.abc import Iterator
from typing import Any, Final

from raftchaos.common import limits
from raftchaos.common.errors import Refused
from raftchaos.common.text import join_names
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.catalog.disk_fill import FAULT, DiskFillParameters
from raftchaos.faults.spec.safeguards import DISABLE_SAFEGUARD_HINT, SELF_HARM
from raftchaos.faults.stress import filesystems
from raftchaos.faults.stress.base import StressorFault
from raftchaos.faults.stress.disk_writers import DiskWriterFinder, DiskWriters
from raftchaos.faults.stress.sizes import format_bytes
from raftchaos.faults.stress.stressors import Stressor
from raftchaos.faults.stress.stressors.disk_space import DiskSpaceStressor
from raftchaos.faults.stress.stressors.full_disk import FullDiskStressor

_DEFAULT_FILL_BYTES: Final = 1024 * 1024 * 1024

_MIN_FILL_BYTES: Final = 1024 * 1024
"""Filling less than this would have no noticeable effect."""
_CRITICAL_PATHS: Final = {"/": "/", "/run": "/run", "/var/log": "/var/log", "/proc/self/fd/2": "this peer's log"}
"""The paths at which a full disk breaks logins, services or logging, each mapped to its description in messages."""


class DiskFill(StressorFault[DiskFillParameters]):
    """A fault that takes up disk space. Its targets are `path:<directory>`."""

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, DiskFillParameters, host)
        self._writer_finder = DiskWriterFinder()

    def resolve(self, parameters: DiskFillParameters, node: NodeContext) -> tuple[str, ...]:
        """Return the directory as the target, with symbolic links resolved.

        The fault is refused if there is no space to fill. It is also refused if the machine or this peer depends on the
        file system, unless the experiment turns off the `selfHarm` safety check.
        """
        return self.resolve_targets(
            node, lambda pod: self._check_target(parameters, filesystems.resolve_directory(parameters.path, pod), node)
        )

    def _check_target(self, parameters: DiskFillParameters, path: str, node: NodeContext) -> str:
        """Return the target name of a directory, or raise `Refused` if its file system cannot or must not be filled.

        `node.disabled_safeguards` holds the safety checks that the experiment has turned off.
        """
        critical_contents = list(self._critical_contents(path))
        if critical_contents and SELF_HARM not in node.disabled_safeguards:
            raise Refused(
                f"the fault would take {format_bytes(max(self._fillable_bytes(parameters, path), 0))} of "
                f"{filesystems.filesystem_of(path)}, "
                f"which holds {', '.join(critical_contents)}",
                hint=f"choose another file system, or {DISABLE_SAFEGUARD_HINT}",
            )
        free = filesystems.free_bytes(path)
        floor = self._floor_bytes(parameters, path)
        if free - floor < _MIN_FILL_BYTES:
            raise Refused(
                f"{format_bytes(free)} are free on {filesystems.filesystem_of(path)}, "
                f"of which {format_bytes(floor)} must stay free: nothing can be filled",
                hint="free some space, or choose a file system with more free space",
            )
        if self._fillable_bytes(parameters, path) < _MIN_FILL_BYTES:
            raise Refused(f"{path} is already at least {parameters.percent:g} % full", hint="use a higher percentage")
        return filesystems.directory_target(path)

    def dry_run(self, parameters: DiskFillParameters, target: str) -> str:
        """Describe how much of which file system the fault would fill, and whom a full disk would hit."""
        path = filesystems.directory_of_target(target)
        with self.limits_of(target):
            fill_size = format_bytes(self._fillable_bytes(parameters, path))
            free = format_bytes(filesystems.free_bytes(path))
            obstacle = self._obstacle_to_full_disk(parameters, path) if parameters.asks_for_full_disk else None
        description = f"takes {fill_size} of {filesystems.filesystem_of(path)}, where {free} are free"
        if obstacle:
            description += f"; the experiment cannot pass, because the disk will not be full: {obstacle}"
        elif parameters.full:
            description += ", so that all writes there fail"
        if self._takes_last_block(parameters, path):
            description += f"; {_describe_writers(self._writer_finder.find(path))}"
        return description

    def _obstacle_to_full_disk(self, parameters: DiskFillParameters, path: str) -> str | None:
        """Describe what would leave space for writes, or return None if nothing is known to."""
        floor = format_bytes(self._floor_bytes(parameters, path))
        if critical_contents := list(self._critical_contents(path)):
            return f"{floor} always stay free for {', '.join(critical_contents)} (give the service a volume of its own)"
        if not parameters.full:
            return f"{floor} stay free (set `full: true` in place of percent)"
        if reserve_bytes := filesystems.inaccessible_reserve_bytes(path):
            return f"{format_bytes(reserve_bytes)} are reserved for root (start the peer as root)"
        backing_bytes = filesystems.backing_headroom(path)
        if backing_bytes is not None and backing_bytes <= filesystems.free_bytes(path):
            return "the memory or disk that stores it would run out first (use a smaller file system)"
        return None

    def _takes_last_block(self, parameters: DiskFillParameters, path: str) -> bool:
        """Return whether the fault leaves nothing free. It never does that to the machine's or the peer's own disk."""
        return parameters.full and not any(self._critical_contents(path))

    def stressor_class(self, parameters: DiskFillParameters, target: str) -> type[Stressor]:
        """Return the stressor that leaves nothing free if that is wanted and safe, and otherwise the usual one."""
        takes_last_block = self._takes_last_block(parameters, filesystems.directory_of_target(target))
        return FullDiskStressor if takes_last_block else DiskSpaceStressor

    def created_paths(self, target: str, token: str) -> list[str]:
        """Return the path of the file that takes up the space. `token` is the stressor's unique ID."""
        return [f"{filesystems.directory_of_target(target)}/.raftchaos-fill-{token}"]

    def stressor_parameters(self, parameters: DiskFillParameters, target: str, files: list[str]) -> dict[str, Any]:
        """Return the stressor's file, the bytes to fill, and the floor.

        `maintains_floor` makes the stressor shrink its file when writes by other processes reduce the free space below
        the floor.
        """
        path = filesystems.directory_of_target(target)
        maintains_floor = filesystems.filesystem_of(path).in_memory or any(self._critical_contents(path))
        return {
            "file": files[0],
            "bytes": self._requested_bytes(parameters, path),
            "floor": self._floor_bytes(parameters, path),
            "maintains_floor": maintains_floor,
            "is_upper_limit": parameters.percent is None,
            "asks_for_full_disk": parameters.asks_for_full_disk,
        }

    def _critical_contents(self, path: str) -> Iterator[str]:
        """Yield descriptions of the critical paths that share a file system with `path`."""
        for critical_path, description in {**_CRITICAL_PATHS, str(self._host.data_dir): "this peer's data"}.items():
            try:
                is_shared = filesystems.shares_free_space(path, critical_path)
            except FileNotFoundError:
                is_shared = False
            except OSError:  # The safeguard holds unless the file systems are known to differ.
                is_shared = True
            if is_shared:
                yield description

    def _floor_bytes(self, parameters: DiskFillParameters, path: str) -> int:
        """Return the bytes to leave free. A minimum applies if the file system holds a critical path."""
        if any(self._critical_contents(path)):
            return max(parameters.leave_free_bytes, 2 * limits.MIN_FREE_DISK_BYTES)
        return 0 if parameters.full else parameters.leave_free_bytes

    def _fillable_bytes(self, parameters: DiskFillParameters, path: str) -> int:
        """Return the bytes that the fault would fill now."""
        return min(
            self._requested_bytes(parameters, path), filesystems.free_bytes(path) - self._floor_bytes(parameters, path)
        )

    def _requested_bytes(self, parameters: DiskFillParameters, path: str) -> int:
        """Return the bytes that the parameters ask to fill. A percentage is the total disk usage to reach."""
        if parameters.full:
            return filesystems.usable_bytes(path)
        if parameters.percent is not None:
            capacity = filesystems.usable_bytes(path)
            return int(capacity * parameters.percent / 100) - (capacity - filesystems.free_bytes(path))
        return parameters.bytes or _DEFAULT_FILL_BYTES


def _describe_writers(writers: DiskWriters) -> str:
    """Name each program once, with its PID or the number of its processes."""
    pids_by_name: dict[str, list[int]] = {}
    for process in writers.processes:
        pids_by_name.setdefault(process.name, []).append(process.pid)
    programs = []
    for name, pids in pids_by_name.items():
        programs.append(f"{name} (PID {pids[0]})" if len(pids) == 1 else f"{name} ({len(pids)} processes)")
    if programs:
        description = f"programs that write there now: {join_names(programs)}"
    else:
        description = "no program was seen writing there just now"
    return description if writers.has_checked_all else f"{description} (not all processes could be checked)"


def make(host: Host) -> DiskFill:
    """Create the fault."""
    return DiskFill(host)
