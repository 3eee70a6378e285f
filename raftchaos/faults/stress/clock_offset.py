"""The `clock_offset` fault, which uses libfaketime to run a command with a shifted clock.

The command is started by a stressor. The fault's parameters are defined in `raftchaos.faults.catalog.clock_offset`.
"""

import os
from typing import Any

from raftchaos.common.subprocesses.plugin_files import plugin_executable
from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.base import EndedInjections, Host, NodeContext, TargetGone
from raftchaos.faults.catalog.clock_offset import FAULT, ClockOffsetParameters
from raftchaos.faults.machine import process_tree
from raftchaos.faults.machine.selector import make_target_name
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.stress import progress_file
from raftchaos.faults.stress.base import StressorFault
from raftchaos.faults.stress.stressors.faketime import FaketimeStressor


class ClockOffset(StressorFault[ClockOffsetParameters]):
    """A fault that runs a command under libfaketime. Its target is `command:<file name>`."""

    def unsupported_reason(self) -> str | None:
        """Return why the fault cannot run on this machine, or None if it can.

        The fault needs libfaketime, which the base class checks for, and the plug-in directory, which holds the
        commands that may be run.
        """
        library_problem = super().unsupported_reason()
        plugins_problem = (
            None
            if self._host.plugins is not None
            else "this peer cannot run commands without a plug-in folder (start it with --plugins DIR)"
        )
        return "; ".join(problem for problem in (library_problem, plugins_problem) if problem) or None

    def resolve(self, parameters: ClockOffsetParameters, node: NodeContext) -> tuple[str, ...]:
        """Return the command as the target. Its executable must exist, and must not be writable by other users."""
        path = plugin_executable(self._host.plugins, parameters.command[0])
        return (make_target_name("command", path.name),)

    def stressor_class(self, parameters: ClockOffsetParameters, target: str) -> type[FaketimeStressor]:
        return FaketimeStressor

    def stressor_parameters(self, parameters: ClockOffsetParameters, target: str, files: list[str]) -> dict[str, Any]:
        """Return the command with its full path, the offset, and the path of libfaketime."""
        path = plugin_executable(self._host.plugins, parameters.command[0])
        return {
            "command": [os.fspath(path), *parameters.command[1:]],
            "offsetSeconds": parameters.offset_seconds,
            "library": capabilities.faketime_library(),
        }

    async def ended_early(self) -> EndedInjections:
        """Return the injections whose worker has ended, or whose command has exited and left no process behind."""
        running = [
            (key_and_target, injection.step["token"], injection.process)
            for key_and_target, injection in self._injections.items()
            if injection.process is not None and progress_file.read_progress(injection.folder).is_running
        ]
        pids_by_token = await run_blocking(process_tree.scan_stressors)
        ended = dict(await super().ended_early())
        for (key, target), token, worker in running:
            # A revert closes the worker's input before it stops the command.
            is_reverting = worker.stdin is None or worker.stdin.closed
            if pids_by_token.get(token) == [worker.pid] and not is_reverting:
                ended[key, target] = TargetGone(f"the command {target.partition(':')[2]} has exited")
        return ended


def make(host: Host) -> ClockOffset:
    """Create the fault."""
    return ClockOffset(FAULT, ClockOffsetParameters, host)
