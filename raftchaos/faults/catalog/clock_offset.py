"""The `clock_offset` fault: a command runs with a clock that is ahead or behind.

The command is started by the peer on the target machine.
"""

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common.schema.base import Constraint
from raftchaos.common.schema.fault_type import FaultParameters
from raftchaos.common.schema.plugin_command import Command
from raftchaos.faults.parameters.host_fault_type import HostFaultType

_MAX_OFFSET_SECONDS: Final = 3.2e9  # About a hundred years.


class ClockOffsetParameters(FaultParameters):
    """Runs a command with libfaketime. Programs that do not use the C library see the real clock.

    With libfaketime 0.9.10 and a clock that is ahead, `time.sleep` of Python 3.11 raises an `OSError`.
    """

    command: Annotated[
        Command,
        "File name of an executable in the peer's --plugins folder, followed by its arguments. The command runs "
        "without a shell and is stopped when the fault ends. If it exits earlier, the fault ends with it.",
    ]
    offset_seconds: Annotated[
        float,
        Meta(ge=-_MAX_OFFSET_SECONDS, le=_MAX_OFFSET_SECONDS),
        Constraint(bool, "an offset other than 0, which would have no effect"),
        "Offset of the command's clock, in seconds: positive for ahead, negative for behind; default 3600.",
    ] = 3600.0


FAULT = HostFaultType(
    type="clock_offset",
    implementation="raftchaos.faults.stress.clock_offset",
    kind="continuous",
    parameters=ClockOffsetParameters,
    summary="an allowed command runs with its clock ahead or behind",
    symptom="wrong",
    needs=("faketime",),
    revert_seconds=1.4,
    activity_phrase="while its clock was wrong",
    example={"command": ["checkout"], "offsetSeconds": 3600},
    affects_calls_unevenly=False,
    moved_storage=frozenset({"memory"}),
)
