"""The `disk_fill` fault, which fills a file system.

The *stressor* is the code that takes up the space, by growing a file from a worker process. The *floor* is the space
that must stay free. The fault's parameters are defined in `raftchaos.faults.catalog.disk_fill`.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any, Final

from raftchaos.common import limits
from raftchaos.common.errors import Refused
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.catalog.disk_fill import FAULT, DiskFillParameters
from raftchaos.faults.spec.safeguards import DISABLE_SAFEGUARD_HINT, SELF_HARM
from raftchaos.faults.stress import filesystems
from raftchaos.faults.stress.base import StressorFault
from raftchaos.faults.stress.sizes import format_bytes

_DEFAULT_FILL_BYTES: Final = 1024 * 1024 * 1024

_MIN_FILL_BYTES: Final = 1024 * 1024
"""Filling less than this would have no noticeable effect."""
_CRITICAL_PATHS: Final = {"/": "/", "/run": "/run", "/var/log": "/var/log", "/proc/self/fd/2": "this peer's log"}
"""The paths at which a full disk breaks logins, services or logging, each mapped to its description in messages."""


class DiskFill(StressorFault[DiskFillParameters]):
    """A fault that takes up disk space. Its targets are `path:<directory>`."""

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
        """Describe how much of which file system the fault would fill."""
        path = filesystems.directory_of_target(target)
        with self.limits_of(target):
            fill_size = format_bytes(self._fillable_bytes(parameters, path))
            free = format_bytes(filesystems.free_bytes(path))
        return f"takes {fill_size} of {filesystems.filesystem_of(path)}, where {free} are free"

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
        }

    def _critical_contents(self, path: str) -> Iterator[str]:
        """Yield descriptions of the critical paths that share a file system with `path`."""
        for critical_path, description in {**_CRITICAL_PATHS, str(self._host.data_dir): "this peer's data"}.items():
            with contextlib.suppress(OSError):
                if filesystems.shares_free_space(path, critical_path):
                    yield description

    def _floor_bytes(self, parameters: DiskFillParameters, path: str) -> int:
        """Return the bytes to leave free. A minimum applies if the file system holds a critical path."""
        return max(
            parameters.leave_free_bytes, 2 * limits.MIN_FREE_DISK_BYTES if any(self._critical_contents(path)) else 0
        )

    def _fillable_bytes(self, parameters: DiskFillParameters, path: str) -> int:
        """Return the bytes that the fault would fill now."""
        return min(
            self._requested_bytes(parameters, path), filesystems.free_bytes(path) - self._floor_bytes(parameters, path)
        )

    def _requested_bytes(self, parameters: DiskFillParameters, path: str) -> int:
        """Return the bytes that the parameters ask to fill. A percentage is the total disk usage to reach."""
        if parameters.percent is not None:
            capacity = filesystems.usable_bytes(path)
            return int(capacity * parameters.percent / 100) - (capacity - filesystems.free_bytes(path))
        return parameters.bytes or _DEFAULT_FILL_BYTES


def make(host: Host) -> DiskFill:
    """Create the fault."""
    return DiskFill(FAULT, DiskFillParameters, host)
