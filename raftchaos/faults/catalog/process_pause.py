"""The `process_pause` fault: selected processes are frozen until the fault is reverted."""

from raftchaos.common.schema.fault_type import PulseParameter
from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.process_selector import RequiredProcessSelection


class ProcessPauseParameters(RequiredProcessSelection):
    """Stops processes with SIGSTOP. They keep their memory, files and connections, but do not respond."""

    pulse: PulseParameter = None


FAULT = HostFaultType(
    type="process_pause",
    implementation="raftchaos.faults.process.process_pause",
    kind="continuous",
    parameters=ProcessPauseParameters,
    summary="processes are frozen with their connections open, and resume afterward",
    symptom="slow",
    revert_seconds=0.5,
    activity_phrase="while pausing it",
    example={"name": "checkout*"},
    affects_calls_unevenly=False,
    moved_storage=frozenset(),
    stays_in_pods=True,
)
