"""The fault clock_offset: a command under a wrong clock. Its parameters are in `model.faults.clock_offset`."""

from __future__ import annotations

import os
from typing import Any

from raftchaos.faults import needs
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.processes.selecting import target as shortened
from raftchaos.faults.resources.helper_fault import HelperFault
from raftchaos.model.faults.clock_offset import FAULT, ClockOffsetParameters
from raftchaos.subprocesses.plugin_files import program


class ClockOffset(HelperFault[ClockOffsetParameters]):
    """The target is `command:<file name>`."""

    def why_not(self) -> str | None:
        """It needs libfaketime, and a folder of commands that the operator allows."""
        lacking = super().why_not()
        folder = None if self._host.plugins is not None else "this peer runs no commands (start it with --plugins DIR)"
        return "; ".join(problem for problem in (lacking, folder) if problem) or None

    def resolve(self, parameters: ClockOffsetParameters, node: NodeContext) -> tuple[str, ...]:
        """The command, if this peer has it and nobody else can change it."""
        path = program(self._host.plugins, parameters.command[0])
        return (shortened("command", path.name),)

    def order(self, wanted: ClockOffsetParameters, target: str, files: list[str]) -> dict[str, Any]:
        """The command with its whole path, the offset, and the library that makes it."""
        path = program(self._host.plugins, wanted.command[0])
        return {
            "command": [os.fspath(path), *wanted.command[1:]],
            "offsetSeconds": wanted.offset_seconds,
            "library": needs.faketime_library(),
        }


def make(host: Host) -> ClockOffset:
    """The fault, done by libfaketime."""
    return ClockOffset(FAULT, ClockOffsetParameters, host)
