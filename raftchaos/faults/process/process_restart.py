"""The `process_restart` fault, which restarts a service through systemd or a plug-in command.

A successful command does not prove that the service was restarted. A process counts as restarted only once it has
exited, and the counter `affected` is the number of such processes. An *injection* is one use of the fault, identified
by a key and a target.

The fault's parameters are defined in `raftchaos.faults.catalog.process_restart`.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from subprocess import DEVNULL
from typing import Final

from raftchaos.common.errors import InjectionFailed, Refused
from raftchaos.common.hints import InspectWith
from raftchaos.common.subprocesses import spawn
from raftchaos.common.subprocesses.plugin_files import plugin_executable
from raftchaos.common.system import syscalls
from raftchaos.faults.base import CatalogFault, Host, NodeContext
from raftchaos.faults.catalog.process_restart import FAULT, ProcessRestartParameters
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.process import selector, systemd
from raftchaos.faults.process.procfs import ProcessStatus
from raftchaos.faults.process.replacement import ProcessSnapshot
from raftchaos.faults.runtime import capabilities

_COMMAND_TIMEOUT_SECONDS: Final = 60.0

_RESTART_WAIT_SECONDS: Final = 1.2
"""How long to wait for the original processes to exit. Only those that have exited by then count as restarted."""
_POLL_INTERVAL_SECONDS: Final = 0.05


@dataclass(slots=True)
class _Restart:
    """The state of one injection: the original processes and the command that restarts them."""

    parameters: ProcessRestartParameters
    snapshot: ProcessSnapshot
    command: spawn.Process | None = None

    def count_exited(self) -> int:
        """Return how many of the original processes have exited."""
        return sum(not proc.is_still_running() for proc in self.snapshot.processes)


class ProcessRestart(CatalogFault[ProcessRestartParameters]):
    """A one-shot fault that restarts a service. Its targets are `unit:<name>` and `command:<file name>`."""

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, ProcessRestartParameters, host)
        self._restarts: dict[tuple[str, str], _Restart] = {}

    def unsupported_reason(self) -> str | None:
        """Return why the fault is unsupported, or None if systemd or a plug-in directory is available."""
        systemd_problem = capabilities.unsupported_reason(["systemd"])
        if systemd_problem is None or self._host.plugins is not None:
            return None
        return f"{systemd_problem}, and the peer has no plug-in folder for restart commands"

    def resolve(self, parameters: ProcessRestartParameters, node: NodeContext) -> tuple[str, ...]:
        """Return the systemd unit or the command as the target.

        The unit or command must exist, and the processes to restart must not include raftchaos itself.
        """
        running = self._select(parameters)
        if parameters.unit is not None:
            if not running:  # A restart would start a stopped unit, even one that powers off the machine.
                raise Refused(
                    f"the unit {parameters.unit} is not running, so it cannot be restarted",
                    hint=InspectWith("systemctl list-units --type=service --state=running", "the running units"),
                )
            return (selector.make_target_name("unit", parameters.unit),)
        return (selector.make_target_name("command", self._program(parameters).name),)

    def _select(self, parameters: ProcessRestartParameters) -> list[ProcessStatus]:
        """Return the processes to restart."""
        if parameters.unit is None:
            return selector.select(parameters, self._host.own_pids())
        systemd_problem = capabilities.unsupported_reason(["systemd"])
        if systemd_problem:
            raise Refused(f"the unit {parameters.unit} cannot be restarted: {systemd_problem}")
        return systemd.unit_processes(parameters.unit, self._host.own_pids())

    def _program(self, parameters: ProcessRestartParameters) -> Path:
        assert parameters.command is not None
        return plugin_executable(self._host.plugins, parameters.command[0])

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Return no steps, because a restart cannot be undone."""
        return []

    async def inject(
        self, key: str, target: str, parameters: ProcessRestartParameters, seed: int, lease_end: float
    ) -> None:
        """Start the restart. The method may return before a slow service has stopped."""
        await self.forget(key, target)
        snapshot = await asyncio.to_thread(lambda: ProcessSnapshot.capture(self._select(parameters)))
        restart = self._restarts[key, target] = _Restart(parameters, snapshot)
        if parameters.unit is not None:
            command = ["systemctl", "try-restart", "--", parameters.unit]  # This never starts a stopped unit.
        else:
            assert parameters.command is not None
            command = [os.fspath(self._program(parameters)), *parameters.command[1:]]
        restart.command = self._start_command(command)
        exit_code = await self._wait_until(restart, lambda exit_code: exit_code == 0 or restart.count_exited() > 0)
        if exit_code:
            raise InjectionFailed(f"the restart ended with exit code {exit_code}", hint="try the command by hand")

    def _start_command(self, command: list[str]) -> spawn.Process:
        """Start the command in its own session, so that the restart completes even if raftchaos is killed."""
        try:
            return spawn.start(
                ["timeout", "--kill-after=5", f"{_COMMAND_TIMEOUT_SECONDS:g}", *command],
                spawn.minimal_environment(),
                stdout=DEVNULL,
                stderr=DEVNULL,
                start_new_session=True,
            )
        except OSError as error:
            raise InjectionFailed(f"cannot run {command[0]}: {error}") from None

    async def _wait_until(self, restart: _Restart, is_done: Callable[[int | None], bool]) -> int | None:
        """Wait until `is_done` returns true or the command fails, for at most `_RESTART_WAIT_SECONDS`.

        `is_done` receives the command's exit code, or None while the command is running. This method returns the latest
        such value.
        """
        assert restart.command is not None
        loop = asyncio.get_running_loop()
        deadline = loop.time() + _RESTART_WAIT_SECONDS
        while loop.time() < deadline:
            exit_code = restart.command.poll()
            if exit_code or is_done(exit_code):
                break
            await asyncio.sleep(_POLL_INTERVAL_SECONDS)
        return restart.command.poll()

    async def has_targets_down(self, key: str) -> bool:
        """Return whether the restart command is still running, or an exited process has no replacement yet."""
        restarts = [restart for (restart_key, _), restart in self._restarts.items() if restart_key == key]
        return any([await asyncio.to_thread(self._is_restarting, restart) for restart in restarts])

    def _is_restarting(self, restart: _Restart) -> bool:
        if restart.command is not None and restart.command.poll() is None:
            return True
        affected_pids = [proc.pid for proc in restart.snapshot.processes]
        return restart.snapshot.is_awaiting_replacement(affected_pids, lambda: self._select(restart.parameters))

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Wait briefly for the original processes to exit, and return how many have exited. Nothing is reverted."""
        restart = self._restarts.get((key, target))
        if restart is None or restart.command is None:
            return {"affected": 0}
        await self._wait_until(restart, lambda _: restart.count_exited() == len(restart.snapshot.processes))
        count = restart.count_exited()
        return {"restarted": count, "affected": count}

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return how many of the original processes have exited so far."""
        restart = self._restarts.get((key, target))
        count = 0 if restart is None else restart.count_exited()
        return {"restarted": count, "affected": count}

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection. A running command continues until it finishes or times out."""
        restart = self._restarts.pop((key, target), None)
        if restart is not None and restart.command is not None and restart.command.poll() is None:
            _reap_on_exit(restart.command)


def _reap_on_exit(process: spawn.Process) -> None:
    """Have the event loop reap the process when it exits, so that it does not remain a zombie."""
    loop = asyncio.get_running_loop()
    pidfd = syscalls.pidfd_open(process.pid)

    def reap() -> None:
        loop.remove_reader(pidfd)
        os.close(pidfd)
        process.wait()

    loop.add_reader(pidfd, reap)


def make(host: Host) -> ProcessRestart:
    """Create the fault."""
    return ProcessRestart(host)
