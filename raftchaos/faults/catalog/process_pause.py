"""The `process_pause` fault: selected processes are frozen until the fault is reverted."""

from __future__ import annotations

from raftchaos.common.schema.fault_type import FaultType, PulseParameter
from raftchaos.faults.spec.process_selector import RequiredProcessSelection


class ProcessPauseParameters(RequiredProcessSelection):
    """Stops processes with SIGSTOP. They keep their memory, files and connections, but do not respond."""

    pulse: PulseParameter = None


FAULT = FaultType(
    type="process_pause",
    kind="continuous",
    parameters=ProcessPauseParameters,
    summary="processes are frozen with their connections open, and resume afterward",
    symptom="slow",
    revert_seconds=0.5,
    activity_phrase="while pausing it",
    example={"name": "checkout*"},
)
