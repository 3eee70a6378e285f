"""The `process_pause` fault: selected processes are frozen until the fault is reverted."""

from __future__ import annotations

from raftchaos.model.parameters import FaultType, Pulses
from raftchaos.model.parameters.selection import SelectedProcesses


class ProcessPauseParameters(SelectedProcesses):
    """Stops processes with SIGSTOP. They keep their memory, files and connections, but do not respond."""

    pulse: Pulses = None


FAULT = FaultType(
    type="process_pause",
    kind="continuous",
    parameters=ProcessPauseParameters,
    summary="processes are frozen with their connections open, and continue afterwards",
    shows="slow",
    revert_seconds=0.5,
    deed="while it was to be paused",
    example={"name": "checkout*"},
)
