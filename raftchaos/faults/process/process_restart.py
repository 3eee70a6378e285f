"""The `process_restart` fault, which restarts a service through systemd, its container engine or a plug-in command.

A successful command does not prove that the service was restarted. A process counts as restarted only once it has
exited, and the counter `affected` is the number of such processes. `dependency_restart` has what is peculiar to the
parameters `service` and `dependency`, and `unit_restart` what is peculiar to systemd.

The fault's parameters are defined in `raftchaos.faults.catalog.process_restart`.
"""

import asyncio
import os
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from subprocess import DEVNULL
from typing import Final, NamedTuple

from raftchaos.common.errors import InjectionFailed, NotFound, Refused
from raftchaos.common.hints import InspectWith
from raftchaos.common.subprocesses import spawn
from raftchaos.common.subprocesses.plugin_files import plugin_executable
from raftchaos.common.system import syscalls
from raftchaos.faults.base import CatalogFault, Host, NodeContext
from raftchaos.faults.catalog.process_restart import FAULT, ProcessRestartParameters
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.machine import containers, selector, systemd
from raftchaos.faults.machine.procfs import ProcessStatus
from raftchaos.faults.machine.unit_graph import Unit
from raftchaos.faults.process import dependency_restart, own_container, unit_restart
from raftchaos.faults.process.dependency_restart import ConnectionWatch, ProcessWatch, RestartWatch, StartWatch
from raftchaos.faults.process.replacement import ProcessSnapshot
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.results.inventory import LocalService
from raftchaos.faults.spec.traffic_access import TrafficAccess
from raftchaos.faults.target_cache import TargetCache
from raftchaos.faults.traffic import Selection
from raftchaos.proxy.results.effects import EXIT_CODE_COUNTER

_COMMAND_TIMEOUT_SECONDS: Final = 3600.0
"""A database may take minutes to stop, and a command that is killed meanwhile would never start it again."""
_STOP_WAIT_SECONDS: Final = 30.0
"""How long a dependency may take to stop after a command that has only asked for the restart."""
_STOP_WAIT_AFTER_FAILURE_SECONDS: Final = 3.0
_RESTART_WAIT_SECONDS: Final = 1.2
"""How long to wait for the original processes to exit. Only those that have exited by then count as restarted."""
_POLL_INTERVAL_SECONDS: Final = 0.05
_SIGNAL_EXIT_CODE_BASE: Final = 128
"""As in a shell, a command that a signal has ended has this exit code plus the signal's number."""


class _Commands(NamedTuple):
    """What a restart runs."""

    restart: list[str]
    catch_up: list[str] | None = None
    """The command for the end of the step, which starts the units that went down with the restart and stayed so."""


@dataclass(slots=True)
class _Restart:
    """The state of one injection: the original processes and the command that restarts them."""

    snapshot: ProcessSnapshot
    reselect: Callable[[], list[ProcessStatus]]
    command: spawn.Process | None = None
    catch_up: list[str] | None = None

    def count_exited(self) -> int:
        """Return how many of the original processes have exited."""
        return sum(not proc.is_still_running() for proc in self.snapshot.processes)

    def has_exited_fully(self) -> bool:
        """Return whether all of the original processes have exited."""
        return self.count_exited() == len(self.snapshot.processes)

    def is_in_progress(self) -> bool:
        """Return whether the command is still running, or an exited process has no replacement yet. This blocks."""
        if self.command is not None and self.command.poll() is None:
            return True
        return self.snapshot.is_awaiting_replacement([proc.pid for proc in self.snapshot.processes], self.reselect)


@dataclass(slots=True)
class _NamedRestart:
    """The state of one injection with `service` or `dependency`. Its methods are like those of `_Restart`."""

    watch: RestartWatch
    command: spawn.Process | None = None
    catch_up: list[str] | None = None
    command_seen_at: float = 0.0
    """The last time at which the command was known to be running, in seconds of `time.monotonic`."""

    def count_exited(self) -> int:
        return self.watch.count_stopped()

    def has_exited_fully(self) -> bool:
        return self.count_exited() > 0

    def is_in_progress(self) -> bool:
        if self.watch.is_back():
            return False
        exit_code = None if self.command is None else self.command.poll()
        if exit_code is None:
            self.command_seen_at = time.monotonic()
        wait_seconds = _STOP_WAIT_AFTER_FAILURE_SECONDS if exit_code else _STOP_WAIT_SECONDS
        return self.count_exited() > 0 or time.monotonic() - self.command_seen_at < wait_seconds


@dataclass(frozen=True, slots=True)
class _RestartPlan:
    """The commands that restart a service or a dependency, and the blocking function that begins to watch it."""

    commands: _Commands
    start_watch: Callable[[], RestartWatch]


class ProcessRestart(CatalogFault[ProcessRestartParameters]):
    """A one-shot fault that restarts a service.

    Its targets are `unit:<name>`, `command:<file name>`, `service:<name>` and `dependency:<name>`.
    """

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, ProcessRestartParameters, host)
        self._restarts: dict[tuple[str, str], _Restart | _NamedRestart] = {}
        self._plans: TargetCache[_RestartPlan] = TargetCache()

    def unsupported_reason(self) -> str | None:
        """Return why the fault is unsupported, or None if there is systemd, a container engine or a plug-in folder."""
        systemd_problem = capabilities.unsupported_reason(["systemd"])
        if systemd_problem is None or self._host.plugins is not None or containers.engine_sockets():
            return None
        return f"{systemd_problem}, and the peer has no plug-in folder for restart commands"

    def resolve(self, parameters: ProcessRestartParameters, node: NodeContext) -> tuple[str, ...]:
        """Return the service, the dependency, the systemd unit or the command as the target.

        The unit or command must exist, and the processes to restart must not include raftchaos itself.
        """
        if parameters.dependency is not None:
            self._plans[_plan_key(parameters)] = self._resolve_dependency(parameters)
            return (selector.make_target_name("dependency", parameters.dependency),)
        if parameters.service is not None:
            self._plans[_plan_key(parameters)] = self._resolve_service(parameters)
            return (selector.make_target_name("service", parameters.service),)
        running = self._select(parameters)
        if parameters.unit is not None:
            if not running:  # A restart would start a stopped unit, even one that powers off the machine.
                raise Refused(
                    f"the unit {parameters.unit} is not running, so it cannot be restarted",
                    hint=InspectWith("systemctl list-units --type=service --state=running", "the running units"),
                )
            self._unnamed_commands(parameters)
            return (selector.make_target_name("unit", parameters.unit),)
        return (selector.make_target_name("command", self._program(parameters).name),)

    def _resolve_dependency(self, parameters: ProcessRestartParameters) -> _RestartPlan:
        name = str(parameters.dependency)
        if address := Selection(dependency=name).called_address:
            return _RestartPlan(_Commands(self._plugin_command(parameters)), partial(ConnectionWatch, address))
        find_instances = partial(self._host.services.find_local_servers, name)
        instances = find_instances()
        own_pids = self._host.own_pids()
        processes = selector.check_selection(dependency_restart.listening_processes(instances), own_pids, name)
        units = dependency_restart.find_units(instances, own_pids, has_own_command=parameters.command is not None)
        commands = self._commands(parameters, instances, units)
        return _RestartPlan(
            commands, partial(ProcessWatch, processes, lambda: dependency_restart.listening_processes(find_instances()))
        )

    def _resolve_service(self, parameters: ProcessRestartParameters) -> _RestartPlan:
        name = str(parameters.service)
        find_instances = partial(self._host.services.find_local_instances, name)

        def select() -> list[ProcessStatus]:
            return dependency_restart.main_processes(find_instances())

        instances = find_instances()
        has_own_command = parameters.command is not None
        if not instances:
            failed = unit_restart.failed_units(name)
            if not (failed or has_own_command):
                raise NotFound(
                    f"the service {name} does not run on this node, and is no unit that failed",
                    hint=dependency_restart.COMMAND_HINT,
                )
            return _RestartPlan(self._commands(parameters, instances, failed), partial(StartWatch, select))
        own_pids = self._host.own_pids()
        processes = selector.check_selection(dependency_restart.main_processes(instances), own_pids, name)
        running = dependency_restart.find_units(instances, own_pids, has_own_command=has_own_command)
        commands = self._commands(parameters, instances, [*running, *unit_restart.failed_copies(running)])
        return _RestartPlan(commands, partial(ProcessWatch, processes, select))

    def _unnamed_commands(self, parameters: ProcessRestartParameters) -> _Commands:
        """Return the commands for a restart without `service` and `dependency`."""
        if parameters.unit is None:
            return _Commands(self._plugin_command(parameters))
        return self._commands(parameters, (), systemd.read_units([parameters.unit]))

    def _commands(
        self, parameters: ProcessRestartParameters, instances: Sequence[LocalService], units: Sequence[Unit]
    ) -> _Commands:
        """Return the commands that restart some instances, or their units if they have any.

        An operator's command is assumed to restart the units through systemd, and so to take down the same services.

        Raises:
            Refused: The restart would take down other services than `alsoRestarts` says, or nothing can perform it.
        """
        listed = parameters.also_restarts or ()
        restart = unit_restart.plan_restart(units, listed)
        restart.check(listed, self._host.own_pids())
        if parameters.service is None:
            # The verdict excuses the exit of a listed service, so a list that is too long could hide a crash.
            for name in sorted(set(listed) - restart.other_services.keys()):
                if self._host.services.find_local_instances(name):
                    raise Refused(
                        f"systemd would not restart {name} together with {parameters.dependency or parameters.unit}",
                        hint="remove it from `alsoRestarts`, or repeat `raftchaos init`",
                    )
        if parameters.command is not None:
            return _Commands(self._plugin_command(parameters))
        if units:
            return _Commands(restart.command(may_start=parameters.service is not None), restart.catch_up_command())
        return _Commands(dependency_restart.engine_command(instances))

    def traffic_access(self, parameters: ProcessRestartParameters, target: str) -> TrafficAccess:
        """Return the services and the dependency that are restarted, as far as the parameters name them."""
        services = filter(None, [parameters.service, *(parameters.also_restarts or ())])
        return TrafficAccess(restarted_dependency=parameters.dependency, restarted_service=", ".join(services) or None)

    def _select(self, parameters: ProcessRestartParameters) -> list[ProcessStatus]:
        """Return the processes to restart."""
        if parameters.unit is None:
            return selector.select(parameters, self._host.own_pids())
        systemd_problem = capabilities.unsupported_reason(["systemd"])
        if systemd_problem:
            raise Refused(f"the unit {parameters.unit} cannot be restarted: {systemd_problem}")
        return systemd.unit_processes(parameters.unit, self._host.own_pids())

    def _program(self, parameters: ProcessRestartParameters) -> Path:
        """Return the operator's command. Raises `Refused` if it could be killed between the stop and the start."""
        assert parameters.command is not None
        if own_container.is_main_process_of_container():
            raise Refused(
                f"the command {parameters.command[0]} would be killed with the peer's container, and could leave "
                "stopped what it restarts",
                hint="run the command from a peer that is installed on a host",
            )
        return plugin_executable(self._host.plugins, parameters.command[0])

    def _plugin_command(self, parameters: ProcessRestartParameters) -> list[str]:
        assert parameters.command is not None
        return [os.fspath(self._program(parameters)), *parameters.command[1:]]

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Return no steps, because a restart cannot be undone."""
        return []

    async def inject(
        self, key: str, target: str, parameters: ProcessRestartParameters, seed: int, lease_end: float
    ) -> None:
        """Start the restart. The method may return before a slow service has stopped."""
        await self.forget(key, target)
        restart: _Restart | _NamedRestart
        if (parameters.dependency or parameters.service) is not None:
            plan = self._plans[_plan_key(parameters)]
            watch = await asyncio.to_thread(plan.start_watch)
            restart = _NamedRestart(watch, command_seen_at=time.monotonic())
            commands = plan.commands
        else:
            select = partial(self._select, parameters)
            restart = _Restart(await asyncio.to_thread(lambda: ProcessSnapshot.capture(select())), select)
            commands = await asyncio.to_thread(self._unnamed_commands, parameters)
        self._restarts[key, target] = restart
        # Only the program that restarts containers needs the variables of Python.
        environment = spawn.minimal_environment() if parameters.command else spawn.sandbox_environment()
        restart.command = self._start_command(commands.restart, environment)
        restart.catch_up = commands.catch_up
        if isinstance(restart, _NamedRestart):
            return  # Even a command that fails may have stopped it, so the run has to watch it.
        exit_code = await self._wait_until(restart, lambda exit_code: exit_code == 0 or restart.count_exited() > 0)
        if exit_code:
            raise InjectionFailed(f"the restart ended with exit code {exit_code}", hint="try the command by hand")

    def _start_command(self, command: list[str], environment: dict[str, str]) -> spawn.Process:
        """Start the command in its own session, so that the restart completes even if raftchaos is killed."""
        try:
            return spawn.start(
                ["timeout", "--kill-after=5", f"{_COMMAND_TIMEOUT_SECONDS:g}", *command],
                environment,
                stdout=DEVNULL,
                stderr=DEVNULL,
                start_new_session=True,
            )
        except OSError as error:
            raise InjectionFailed(f"cannot run {command[0]}: {error}") from None

    async def _wait_until(self, restart: _Restart | _NamedRestart, is_done: Callable[[int | None], bool]) -> int | None:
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
        return any([await asyncio.to_thread(restart.is_in_progress) for restart in restarts])

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Wait briefly for the original processes to exit, and return how many have exited. Nothing is reverted."""
        restart = self._restarts.get((key, target))
        if restart is None or restart.command is None:
            return {"affected": 0}
        if restart.catch_up is not None:
            _reap_on_exit(self._start_command(restart.catch_up, spawn.minimal_environment()))
            restart.catch_up = None
        await self._wait_until(restart, lambda _: restart.has_exited_fully())
        return _effect_of(restart)

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return how many of the original processes have exited so far."""
        restart = self._restarts.get((key, target))
        return {"restarted": 0, "affected": 0} if restart is None else _effect_of(restart)

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection. A running command continues until it finishes or times out."""
        restart = self._restarts.pop((key, target), None)
        if isinstance(restart, _NamedRestart):
            restart.watch.close()
        if restart is not None and restart.command is not None and restart.command.poll() is None:
            _reap_on_exit(restart.command)


def _effect_of(restart: _Restart | _NamedRestart) -> dict[str, int]:
    """Return how many processes have exited, and how the command for a service or a dependency has failed."""
    count = restart.count_exited()
    effect = {"restarted": count, "affected": count}
    if isinstance(restart, _NamedRestart) and restart.command is not None and (status := restart.command.poll()):
        effect[EXIT_CODE_COUNTER] = status if status > 0 else _SIGNAL_EXIT_CODE_BASE - status
    return effect


def _plan_key(parameters: ProcessRestartParameters) -> str:
    """Return the key of a restart's plan. The target does not suffice, since tasks may differ in the command."""
    return repr((parameters.service, parameters.dependency, parameters.command, parameters.also_restarts))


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
