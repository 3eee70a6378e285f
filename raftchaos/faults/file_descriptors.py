"""The fault file_descriptors: processes can open no more files, or the host's are held. Its parameters are in
`model.faults.file_descriptors`.
"""

from __future__ import annotations

import contextlib
import os
import resource
from dataclasses import dataclass
from typing import Any, Final

from raftchaos.errors import InjectionFailed, Refused
from raftchaos.faults.base import Host, Lost, NodeContext
from raftchaos.faults.processes import selecting
from raftchaos.faults.processes.proc import Handle, Process, process
from raftchaos.faults.resources import host_room, marks, undo
from raftchaos.faults.resources.helper_fault import HelperFault
from raftchaos.faults.threads import blocking
from raftchaos.faults.undo_records import Step
from raftchaos.model.faults.file_descriptors import FAULT, FileDescriptorsParameters

_HOST: Final = "descriptors"


@dataclass(slots=True)
class _Limit:
    """One use on one process."""

    step: Step
    lowered: int | None = None
    """The soft limit that it has got."""
    touched: int = 0
    """1 once no file could be opened any more."""

    def look(self) -> None:
        """See whether a descriptor is still free below the limit."""
        if self.lowered is not None and not self.touched:
            with contextlib.suppress(OSError):  # it is gone
                self.touched = int(undo.is_full(self.step["pid"], self.lowered))

    def restore(self) -> None:
        """Restore the limit. Raises `RevertFailed`."""
        self.look()
        undo.restore_files(self.step)


class FileDescriptors(HelperFault[FileDescriptorsParameters]):
    """Targets are `process:<pid>`, whose soft limit is lowered, and `descriptors`, which a helper holds."""

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, FileDescriptorsParameters, host)
        self._limited: dict[tuple[str, str], _Limit] = {}

    def resolve(self, parameters: FileDescriptorsParameters, node: NodeContext) -> tuple[str, ...]:
        """The processes, or the host. Refused where this peer may not change a limit, or cannot hold as many."""
        if parameters.count is not None:
            most = host_room.files()
            if parameters.count > most:
                raise Refused(
                    f"{parameters.count} descriptors are wanted, a process of this peer can hold {most} without taking "
                    "the last ones of the machine, or their memory",
                    hint="raise LimitNOFILE= of the peer's systemd unit, or fs.file-max",
                )
            return (_HOST,)
        found = selecting.select(parameters, self._host.own_pids(), node.pods)
        for each in found:
            _limits_of(each)
        return tuple(sorted(f"process:{each.pid}" for each in found))

    def foretell(self, parameters: FileDescriptorsParameters, target: str) -> str | None:
        """Which process: a pattern may match more than was meant."""
        return None if target == _HOST else f"limits {selecting.named(target)}"

    def order(self, wanted: FileDescriptorsParameters, target: str, files: list[str]) -> dict[str, Any]:
        """How many the helper holds."""
        return {"count": wanted.count}

    def undo_steps(self, key: str, target: str) -> list[Step]:
        """End the helper; or restore the soft limit that a process has now. A file notes the lowered one."""
        if target == _HOST:
            return super().undo_steps(key, target)
        pid = int(target.partition(":")[2])
        found = process(pid)
        lowered = str(self._root / f"{marks.token_of(self._host.owner, key, target)}-limits")
        step: Step = {"do": "resources.restore_files", "pid": pid, "lowered": lowered}
        if found is None:
            step |= {"start": 0, "session": 0, "soft": 0}
        else:
            step |= {"start": found.start, "session": found.session, "soft": _limits_of(found)[0]}
        self._limited[key, target] = _Limit(step)
        return [step]

    async def inject(
        self, key: str, target: str, parameters: FileDescriptorsParameters, seed: int, lease_end: float
    ) -> None:
        """Hold the files, or lower the limit to what is open now plus what is to stay free. A process that is gone is
        not touched, and not counted."""
        limit = self._limited.get((key, target))
        if limit is None:
            await super().inject(key, target, parameters, seed, lease_end)
            return
        pid = limit.step["pid"]
        limit.lowered, limit.touched = None, 0
        with Handle(pid, limit.step["start"]) as handle:
            if handle.look() is None:
                return
            try:
                soft, hard = resource.prlimit(pid, resource.RLIMIT_NOFILE)
                lower = limit_that_leaves(parameters.leave, open_descriptors(pid))
                if lower >= soft:
                    return
                undo.note_lowered(limit.step, lower)
                resource.prlimit(pid, resource.RLIMIT_NOFILE, (lower, hard))
            except ProcessLookupError:
                return
            except OSError as error:
                raise InjectionFailed(f"the limit of process {pid} cannot be lowered: {error}") from None
        limit.lowered = lower
        limit.look()

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Give everything back."""
        limit = self._limited.get((key, target))
        if limit is None:
            return await super().revert(key, target)
        await blocking(limit.restore)
        return self._effect(limit)

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """What is held, or whether the limit is lowered."""
        limit = self._limited.get((key, target))
        return await super().effects(key, target) if limit is None else self._effect(limit)

    async def lost(self) -> Lost:
        """Loses nothing, but looks often whether a process has reached its limit, as it may do so only briefly."""
        await blocking(lambda limited: [limit.look() for limit in limited], list(self._limited.values()))
        return await super().lost()

    async def forget(self, key: str, target: str) -> None:
        """Drop what is kept of one use."""
        self._limited.pop((key, target), None)
        await super().forget(key, target)

    async def observe(self) -> list[tuple[str, str]] | None:
        """The processes whose limit is lower than it was, and what helpers hold."""
        on = await super().observe() or []
        for (key, target), limit in self._limited.items():
            found = process(limit.step["pid"])
            if found is not None and found.start == limit.step["start"] and _limits_of(found)[0] < limit.step["soft"]:
                on.append((key, target))
        return on

    def _effect(self, limit: _Limit) -> dict[str, int]:
        return {"limited": int(limit.lowered is not None), "touched": limit.touched}


def open_descriptors(pid: int) -> frozenset[int]:
    """The numbers of the files that a process has open. Raises OSError."""
    return frozenset(int(name) for name in os.listdir(f"/proc/{pid}/fd"))


def limit_that_leaves(free: int, taken: frozenset[int]) -> int:
    """The soft limit that leaves `free` descriptors: it limits their numbers, which may have gaps, not their count."""
    number = 0
    while free or number in taken:
        free -= number not in taken
        number += 1
    return number


def _limits_of(found: Process) -> tuple[int, int]:
    """Soft and hard limit of open files. Raises `Refused` where this peer may not change them."""
    try:
        os.listdir(f"/proc/{found.pid}/fd")
        return resource.prlimit(found.pid, resource.RLIMIT_NOFILE)
    except ProcessLookupError:
        return 0, 0
    except PermissionError:
        raise Refused(
            f"this peer may not limit process {found}: it belongs to another user, and the peer lacks the capability "
            "CAP_SYS_RESOURCE",
            hint="start the peer as root, or with AmbientCapabilities=CAP_SYS_RESOURCE CAP_SYS_PTRACE",
        ) from None
    except OSError as error:
        raise Refused(f"the limits of process {found} cannot be read: {error}") from None


def make(host: Host) -> FileDescriptors:
    """The fault."""
    return FileDescriptors(host)
