"""The fault process_restart: a service is restarted. Its parameters are in `model.faults.process_restart`.

By systemd, or by a command of the operator's. Neither is trusted: only processes that have ended count as restarted.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from subprocess import DEVNULL
from typing import Final

from raftchaos.errors import InjectionFailed, Refused
from raftchaos.faults import needs
from raftchaos.faults.base import CatalogueFault, Host, NodeContext
from raftchaos.faults.processes import selecting, units
from raftchaos.faults.processes.lineup import Lineup
from raftchaos.faults.processes.proc import Process
from raftchaos.faults.undo_records import Step
from raftchaos.hints import InspectWith
from raftchaos.model.faults.process_restart import FAULT, ProcessRestartParameters
from raftchaos.subprocesses import starting
from raftchaos.subprocesses.plugin_files import program

_RESTART_COMMAND: Final = 60.0  # a command that restarts something is ended then

_SEEN_WITHIN: Final = 1.2
"""Seconds in which a restart that was asked for shows; what takes longer counts if it has begun by then."""
_LOOK: Final = 0.05


@dataclass(slots=True)
class _Restart:
    """One use: the processes that ran before, and the command that restarts them."""

    wanted: ProcessRestartParameters
    before: Lineup
    command: starting.Process | None = None

    def ended(self) -> int:
        """How many of the earlier processes have ended."""
        return sum(not each.still_runs() for each in self.before.processes)


class ProcessRestart(CatalogueFault[ProcessRestartParameters]):
    """One-shot. Targets are `unit:<name>` and `command:<file name>`."""

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, ProcessRestartParameters, host)
        self._restarts: dict[tuple[str, str], _Restart] = {}

    def why_not(self) -> str | None:
        """It needs systemd, or a folder of commands that the operator allows."""
        systemd_problem = needs.why_not(["systemd"])
        if systemd_problem is None or self._host.plugins is not None:
            return None
        return f"{systemd_problem}; and the peer has no folder of plug-ins with commands"

    def resolve(self, parameters: ProcessRestartParameters, node: NodeContext) -> tuple[str, ...]:
        """The unit or the command. Raises if it does not exist, or is the peer's own."""
        found = self._processes(parameters)
        if parameters.unit is not None:
            if not found:  # systemd would start it, be it one that turns the machine off
                raise Refused(
                    f"the unit {parameters.unit} does not run: found no process of it, so nothing can be restarted",
                    hint=InspectWith("systemctl list-units --type=service --state=running", "those that can"),
                )
            return (selecting.target("unit", parameters.unit),)
        return (selecting.target("command", self._program(parameters).name),)

    def _processes(self, wanted: ProcessRestartParameters) -> list[Process]:
        """The processes to be restarted."""
        if wanted.unit is None:
            return selecting.select(wanted, self._host.own_pids())
        lacking = needs.why_not(["systemd"])
        if lacking:
            raise Refused(f"the unit {wanted.unit} cannot be restarted: {lacking}")
        return units.processes_of(wanted.unit, self._host.own_pids())

    def _program(self, wanted: ProcessRestartParameters) -> Path:
        assert wanted.command is not None
        return program(self._host.plugins, wanted.command[0])

    def undo_steps(self, key: str, target: str) -> list[Step]:
        """None: what was restarted runs."""
        return []

    async def inject(
        self, key: str, target: str, parameters: ProcessRestartParameters, seed: int, lease_end: float
    ) -> None:
        """Ask systemd, or run the command; returns before a slow service has stopped."""
        await self.forget(key, target)
        before = await asyncio.to_thread(lambda: Lineup.of(self._processes(parameters)))
        restart = self._restarts[key, target] = _Restart(parameters, before)
        if parameters.unit is not None:
            command = ["systemctl", "try-restart", "--", parameters.unit]  # never starts what does not run
        else:
            assert parameters.command is not None
            command = [os.fspath(self._program(parameters)), *parameters.command[1:]]
        restart.command = self._start(command)
        code = await self._wait(restart, lambda code: code == 0 or restart.ended() > 0)
        if code:
            raise InjectionFailed(f"the restart ended with exit code {code}", hint="try the command by hand")

    def _start(self, command: list[str]) -> starting.Process:
        """In a session of its own, so that a restart is completed even if the peer is killed."""
        try:
            return starting.start(
                ["timeout", "--kill-after=5", f"{_RESTART_COMMAND:g}", *command],
                starting.small(),
                stdout=DEVNULL,
                stderr=DEVNULL,
                start_new_session=True,
            )
        except OSError as error:
            raise InjectionFailed(f"{command[0]} does not run: {error}") from None

    async def _wait(self, restart: _Restart, shows: Callable[[int | None], bool]) -> int | None:
        """Wait until the restart shows, or the command has failed; at most `_SEEN_WITHIN` seconds. Returns the
        command's exit code, None while it runs; `shows` gets the same."""
        assert restart.command is not None
        loop = asyncio.get_running_loop()
        end = loop.time() + _SEEN_WITHIN
        while loop.time() < end:
            code = restart.command.poll()
            if code or shows(code):
                break
            await asyncio.sleep(_LOOK)
        return restart.command.poll()

    async def away(self, key: str) -> bool:
        """Whether the restart continues, or one of the processes was not started again."""
        mine = [restart for (one, _), restart in self._restarts.items() if one == key]
        return any([await asyncio.to_thread(self._is_away, restart) for restart in mine])

    def _is_away(self, restart: _Restart) -> bool:
        if restart.command is not None and restart.command.poll() is None:
            return True
        hit = [each.pid for each in restart.before.processes]
        return restart.before.is_away(hit, lambda: self._processes(restart.wanted))

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Reverts nothing: returns how many of the earlier processes have ended."""
        restart = self._restarts.get((key, target))
        if restart is None or restart.command is None:
            return {"touched": 0}
        await self._wait(restart, lambda _: restart.ended() == len(restart.before.processes))
        count = restart.ended()
        return {"restarted": count, "touched": count}

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """How many have ended so far."""
        restart = self._restarts.get((key, target))
        count = 0 if restart is None else restart.ended()
        return {"restarted": count, "touched": count}

    async def forget(self, key: str, target: str) -> None:
        """Drop what is kept of one use. A command that still runs ends by itself, or at its time limit."""
        restart = self._restarts.pop((key, target), None)
        if restart is not None and restart.command is not None and restart.command.poll() is None:
            _reap_at_its_end(restart.command)


def _reap_at_its_end(process: starting.Process) -> None:
    """Have the event loop reap it when it ends, so that it does not stay a zombie."""
    loop = asyncio.get_running_loop()
    ended = os.pidfd_open(process.pid)

    def reap() -> None:
        loop.remove_reader(ended)
        os.close(ended)
        process.wait()

    loop.add_reader(ended, reap)


def make(host: Host) -> ProcessRestart:
    """The fault."""
    return ProcessRestart(host)
