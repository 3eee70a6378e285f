"""The `process_pause` fault, which suspends processes with SIGSTOP and resumes them with SIGCONT.

Each injection affects one process. The counter `affected` is 1 if the process was paused and 0 otherwise.

The fault's parameters are defined in `raftchaos.faults.catalog.process_pause`.
"""

import asyncio
import signal
import time
from dataclasses import dataclass
from typing import Final

from raftchaos.common.errors import InjectionFailed, Refused
from raftchaos.faults.base import CatalogFault, EndedInjections, Host, NodeContext, TargetGone
from raftchaos.faults.catalog.process_pause import FAULT, ProcessPauseParameters
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.machine import selector
from raftchaos.faults.machine.procfs import ProcessHandle, read_process, read_running_process
from raftchaos.faults.process import undo

_STOP_TIMEOUT_SECONDS: Final = 0.5
"""How long to wait for a process to stop. Its threads must first finish any work in the kernel."""
_POLL_INTERVAL_SECONDS: Final = 0.01


@dataclass(slots=True)
class _Pause:
    """The state of one injection into one process."""

    pid: int
    start_ticks: int
    stopped_at: float = 0.0
    """The monotonic time at which the process stopped, or 0 if it is not known to be stopped."""
    effect: dict[str, int] | None = None


class ProcessPause(CatalogFault[ProcessPauseParameters]):
    """A fault that pauses processes. Its targets are `process:<pid>`."""

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, ProcessPauseParameters, host)
        self._pauses: dict[tuple[str, str], _Pause] = {}

    def resolve(self, parameters: ProcessPauseParameters, node: NodeContext) -> tuple[str, ...]:
        """Return one target per process.

        Raises `Refused` if something else has already stopped a process, because reverting the fault would resume it.
        """
        selected = selector.check_signal_permission(selector.select(parameters, self._host.own_pids(), node.pods))
        paused_by_us = {(pause.pid, pause.start_ticks) for pause in self._pauses.values() if pause.stopped_at}
        already_stopped = [
            proc for proc in selected if proc.is_stopped and (proc.pid, proc.start_ticks) not in paused_by_us
        ]
        if already_stopped:
            raise Refused(f"process {already_stopped[0]} is already paused", hint="resume it first with `kill -CONT`")
        return tuple(sorted(f"process:{proc.pid}" for proc in selected))

    def dry_run(self, parameters: ProcessPauseParameters, target: str) -> str:
        """Describe the process that would be stopped, so that the user can spot an unintended match."""
        return f"stops {selector.describe_process_target(target)}"

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Record the injection and return the step that resumes the process.

        The step includes the process's start time, so that a later process with the same PID is not signaled.
        """
        pid = int(target.partition(":")[2])
        proc = read_process(pid)
        pause = self._pauses[key, target] = _Pause(pid, 0 if proc is None else proc.start_ticks)
        return [{"do": "processes.resume", "pid": pause.pid, "start": pause.start_ticks}]

    async def inject(
        self, key: str, target: str, parameters: ProcessPauseParameters, seed: int, lease_end: float
    ) -> None:
        """Send SIGSTOP and wait until the process has stopped. A missing process is not counted as affected."""
        pause = self._pauses[key, target]
        pause.effect = {"affected": 0}
        with ProcessHandle(pause.pid, pause.start_ticks) as handle:
            try:
                if not handle.send_signal(signal.SIGSTOP):
                    return
            except PermissionError:
                raise InjectionFailed(
                    f"process {pause.pid} cannot be paused: the peer lacks the capability CAP_KILL"
                ) from None
            deadline = time.monotonic() + _STOP_TIMEOUT_SECONDS
            while (proc := handle.read_info()) is not None and not proc.is_stopped:
                if time.monotonic() > deadline:
                    raise InjectionFailed(f"process {proc} is still running {_STOP_TIMEOUT_SECONDS} s after SIGSTOP")
                await asyncio.sleep(_POLL_INTERVAL_SECONDS)
        if proc is not None:
            pause.stopped_at = time.monotonic()
            pause.effect = {"signalled": 1, "affected": 1}

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Resume the process and return the effect, in which `pausedMs` is the length of the pause in milliseconds."""
        pause = self._pauses.get((key, target))
        if pause is None:
            return {"affected": 0}
        undo.resume({"pid": pause.pid, "start": pause.start_ticks})
        effect = self._current_effect(pause)
        pause.stopped_at = 0.0
        pause.effect = effect
        return effect

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return the effect so far, including the current length of the pause."""
        pause = self._pauses.get((key, target))
        return {"affected": 0} if pause is None else self._current_effect(pause)

    async def ended_early(self) -> EndedInjections:
        """Return the injections whose process has exited, or was resumed by another program."""
        ended: dict[tuple[str, str], str | TargetGone] = {}
        for key_and_target, pause in self._pauses.items():
            proc = read_running_process(pause.pid, pause.start_ticks)
            if proc is None:
                ended[key_and_target] = TargetGone(f"the process {pause.pid} has exited")
            elif pause.stopped_at and not proc.is_stopped:
                ended[key_and_target] = "the process was resumed by another program"
        return ended

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection."""
        self._pauses.pop((key, target), None)

    async def observe(self) -> list[tuple[str, str]] | None:
        """Return the key and target of each injection whose process is still stopped, according to /proc."""
        active = []
        for (key, target), pause in self._pauses.items():
            proc = read_process(pause.pid)
            if pause.stopped_at and proc is not None and proc.start_ticks == pause.start_ticks and proc.is_stopped:
                active.append((key, target))
        return active

    def _current_effect(self, pause: _Pause) -> dict[str, int]:
        effect = dict(pause.effect or {"affected": 0})
        if pause.stopped_at:
            effect["pausedMs"] = int((time.monotonic() - pause.stopped_at) * 1000)
        return effect


def make(host: Host) -> ProcessPause:
    """Create the fault."""
    return ProcessPause(host)
