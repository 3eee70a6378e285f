"""The `file_descriptors` fault, which keeps processes from opening more files.

The fault either lowers the RLIMIT_NOFILE of selected processes or runs a stressor that uses up the host's descriptors.

The fault's parameters are defined in `raftchaos.faults.catalog.file_descriptors`.
"""

import contextlib
import os
import resource
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from raftchaos.common.errors import InjectionFailed, Refused
from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.base import EndedInjections, Host, NodeContext, TargetGone
from raftchaos.faults.catalog.file_descriptors import FAULT, FileDescriptorsParameters
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.machine import process_tree, selector
from raftchaos.faults.machine.procfs import ProcessHandle, ProcessStatus, read_process, read_running_process
from raftchaos.faults.stress import headroom, undo
from raftchaos.faults.stress.base import StressorFault
from raftchaos.faults.stress.stressors.descriptors import DescriptorStressor

_HOST_TARGET: Final = "descriptors"


@dataclass(slots=True)
class _LimitInjection:
    """The state of one injection that lowers a process's limit."""

    step: UndoStep
    parent_pid: int | None
    """The parent of the process, or None if the process had already exited."""
    lowered_limit: int | None = None
    """The soft limit that was set, or None if the limit was not lowered."""
    was_exhausted: bool = False
    """Whether the process has been seen without a free descriptor."""

    def poll(self) -> None:
        """Record whether the process has run out of descriptors."""
        if self.lowered_limit is not None and not self.was_exhausted:
            with contextlib.suppress(OSError):  # The process is gone.
                self.was_exhausted = undo.has_no_free_descriptor(self.step["pid"], self.lowered_limit)

    def restore(self) -> None:
        """Restore the limit. Raises `RevertFailed`."""
        self.poll()
        undo.restore_file_limit(self.step)


class FileDescriptors(StressorFault[FileDescriptorsParameters]):
    """A fault that exhausts file descriptors.

    A `process:<pid>` target has its soft limit lowered. For the target `descriptors`, a stressor holds files open.
    """

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, FileDescriptorsParameters, host)
        self._limit_injections: dict[tuple[str, str], _LimitInjection] = {}

    def resolve(self, parameters: FileDescriptorsParameters, node: NodeContext) -> tuple[str, ...]:
        """Return the selected processes as targets. If `parameters.count` is set, return the target `descriptors`.

        The fault is refused if this peer lacks the permission to change a limit, or if the stressor could not hold the
        requested number of files open.
        """
        if parameters.count is not None:
            max_count = headroom.open_file_headroom()
            if parameters.count > max_count:
                raise Refused(
                    f"{parameters.count} descriptors were requested, but one process can hold only {max_count} without "
                    "exhausting the machine's descriptors or memory",
                    hint="raise LimitNOFILE= of the peer's systemd unit, or fs.file-max",
                )
            return (_HOST_TARGET,)
        selected = selector.select(parameters, self._host.own_pids(), node.pods)
        for proc in selected:
            _read_file_limits(proc)  # Raises `Refused` if this peer lacks the permission.
        return tuple(sorted(f"process:{proc.pid}" for proc in selected))

    def dry_run(self, parameters: FileDescriptorsParameters, target: str) -> str | None:
        """Name the process that would be limited, since a pattern may match more than intended."""
        return None if target == _HOST_TARGET else f"limits {selector.describe_process_target(target)}"

    def stressor_class(self, parameters: FileDescriptorsParameters, target: str) -> type[DescriptorStressor]:
        return DescriptorStressor

    def stressor_parameters(
        self, parameters: FileDescriptorsParameters, target: str, files: list[str]
    ) -> dict[str, Any]:
        """Return the number of files that the stressor holds open."""
        return {"count": parameters.count}

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Return the undo step, which stops the stressor or restores the soft limit that the process has now.

        In the step for a process, `start` is the process's start time, which guards against PID reuse. `soft` is the
        original soft limit, and `lowered` is the path of a file that records the lowered limit.
        """
        if target == _HOST_TARGET:
            return super().undo_steps(key, target)
        pid = int(target.partition(":")[2])
        proc = read_process(pid)
        lowered_limits_file = str(
            self._state_dir / f"{process_tree.make_token(self._host.owner_id, key, target)}-limits"
        )
        step: UndoStep = {"do": "resources.restore_files", "pid": pid, "lowered": lowered_limits_file}
        if proc is None:
            step |= {"start": 0, "session": 0, "soft": 0}
        else:
            soft_limit, _ = _read_file_limits(proc)
            step |= {"start": proc.start_ticks, "session": proc.session, "soft": soft_limit}
        self._limit_injections[key, target] = _LimitInjection(step, None if proc is None else proc.parent)
        return [step]

    async def inject(
        self, key: str, target: str, parameters: FileDescriptorsParameters, seed: int, lease_end: float
    ) -> None:
        """Start the stressor, or lower the limit so that only `parameters.leave_free` descriptors remain free.

        If the target process has already exited, nothing happens and its counters stay at zero.
        """
        injection = self._limit_injections.get((key, target))
        if injection is None:
            await super().inject(key, target, parameters, seed, lease_end)
            return
        pid = injection.step["pid"]
        injection.lowered_limit = None
        injection.was_exhausted = False
        with ProcessHandle(pid, injection.step["start"]) as handle:
            if handle.read_info() is None:
                return
            try:
                soft, hard = resource.prlimit(pid, resource.RLIMIT_NOFILE)
                new_limit = limit_leaving_free(parameters.leave_free, open_descriptors(pid))
                if new_limit >= soft:
                    return
                undo.record_lowered_limit(injection.step, new_limit)
                resource.prlimit(pid, resource.RLIMIT_NOFILE, (new_limit, hard))
            except ProcessLookupError:
                return
            except OSError as error:
                raise InjectionFailed(f"the limit of process {pid} cannot be lowered: {error}") from None
        injection.lowered_limit = new_limit
        injection.poll()

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Stop the stressor or restore the limit."""
        injection = self._limit_injections.get((key, target))
        if injection is None:
            return await super().revert(key, target)
        await run_blocking(injection.restore)
        return self._effect(injection)

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return the stressor's counters, or whether the limit was lowered and reached."""
        injection = self._limit_injections.get((key, target))
        return await super().effects(key, target) if injection is None else self._effect(injection)

    async def ended_early(self) -> EndedInjections:
        """Return the injections whose stressor has ended prematurely, or whose process has exited.

        This method is called periodically, so it also polls the processes whose limit was lowered. They may be out of
        descriptors only briefly.
        """
        exited = await run_blocking(_poll_processes, dict(self._limit_injections))
        return {**await super().ended_early(), **exited}

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection."""
        self._limit_injections.pop((key, target), None)
        await super().forget(key, target)

    async def observe(self) -> list[tuple[str, str]] | None:
        """Return the injections whose stressor exists or whose process still has a lowered limit."""
        active = await super().observe() or []
        for (key, target), injection in self._limit_injections.items():
            proc = read_process(injection.step["pid"])
            if proc is not None and proc.start_ticks == injection.step["start"]:
                soft_limit, _ = _read_file_limits(proc)
                if soft_limit < injection.step["soft"]:
                    active.append((key, target))
        return active

    def _effect(self, limit: _LimitInjection) -> dict[str, int]:
        """Return the counters of an injection that lowers a limit.

        `limited` is 1 if the limit was lowered, and `affected` is 1 if the process ran out of descriptors.
        """
        return {"limited": int(limit.lowered_limit is not None), "affected": int(limit.was_exhausted)}


def _poll_processes(injections: Mapping[tuple[str, str], _LimitInjection]) -> dict[tuple[str, str], TargetGone]:
    """Poll the processes whose limit was lowered, and return the injections that have ended with their process."""
    exited = {}
    for (key, target), injection in injections.items():
        injection.poll()
        if not _is_limit_in_use(injections, key, injection):
            exited[key, target] = TargetGone(f"the process {injection.step['pid']} has exited")
    return exited


def _is_limit_in_use(
    injections: Mapping[tuple[str, str], _LimitInjection], key: str, injection: _LimitInjection
) -> bool:
    """Return whether a process is running, or else an ancestor that has the same fault.

    The workers of a server come and go. If their parent is limited too, the new ones inherit its limit.
    """
    current: _LimitInjection | None = injection
    while current is not None:
        if read_running_process(current.step["pid"], current.step["start"]) is not None:
            return True
        current = injections.get((key, f"process:{current.parent_pid}"))
    return False


def open_descriptors(pid: int) -> frozenset[int]:
    """Return the descriptor numbers that a process has open. Raises `OSError`."""
    return frozenset(int(name) for name in os.listdir(f"/proc/{pid}/fd"))


def limit_leaving_free(free: int, in_use: frozenset[int]) -> int:
    """Return the soft limit that leaves `free` descriptors unused.

    RLIMIT_NOFILE is an upper bound on the numeric value of a descriptor, not on how many are open. Gaps between the
    values in use therefore count as free descriptors.
    """
    fd = 0
    while free or fd in in_use:
        if fd not in in_use:
            free -= 1
        fd += 1
    return fd


def _read_file_limits(proc: ProcessStatus) -> tuple[int, int]:
    """Return a process's soft and hard limit on open files. Raises `Refused` if they cannot be changed."""
    try:
        os.listdir(f"/proc/{proc.pid}/fd")
        return resource.prlimit(proc.pid, resource.RLIMIT_NOFILE)
    except ProcessLookupError:
        return 0, 0
    except PermissionError:
        raise Refused(
            f"this peer may not limit process {proc}: it belongs to another user, and the peer lacks the capability "
            "CAP_SYS_RESOURCE",
            hint="start the peer as root, or with AmbientCapabilities=CAP_SYS_RESOURCE CAP_SYS_PTRACE",
        ) from None
    except OSError as error:
        raise Refused(f"the limits of process {proc} cannot be read: {error}") from None


def make(host: Host) -> FileDescriptors:
    """Create the fault."""
    return FileDescriptors(host)
