"""The `custom` fault: one executable injects the fault, and another reverts it.

Together, the two executables form a *plug-in*. It is provided by the operator of the peer on the target machine.
"""

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.fault_type import FaultParameters
from raftchaos.common.schema.secrets import SECRET
from raftchaos.common.schema.values import Name
from raftchaos.faults.parameters.host_fault_type import HostFaultType

_MAX_ARGUMENTS: Final = 32
_MAX_ARGUMENT_LENGTH: Final = 1024

Argument = Annotated[str, Meta(max_length=_MAX_ARGUMENT_LENGTH)] | bool | int | float


class CustomParameters(FaultParameters):
    """Runs a plug-in's `inject` executable, and later its `revert`. The peer's operator must allow the plug-in.

    No text from the experiment is ever executed. The experiment only names the plug-in and passes values to it.

    Both executables get `RAFTCHAOS_KEY`, which identifies the injection, `RAFTCHAOS_TARGET` and `RAFTCHAOS_ARGUMENTS`
    in their environment. `inject` also gets `RAFTCHAOS_SEED` and `RAFTCHAOS_LEASE_END`.

    `inject` must exit with 0 within two seconds, once the fault is active. If it fails, its last line of output is the
    reason. If it takes longer, `revert` runs, and `inject` is tried once more. Processes that it leaves running are
    ended before `revert`. If they overwrite their environment, `revert` must stop them itself.

    `revert` must exit with 0 within 1.2 seconds, and is retried until it does. It must also succeed if `inject` never
    ran. An experiment can pass only if the last line of `revert` reports an effect, such as `{"affected": 3}`.
    """

    plugin: Annotated[
        Name, "Name of a subfolder of the peer's --plugins folder that contains the executables `inject` and `revert`."
    ]
    arguments: Annotated[
        dict[Annotated[str, Meta(min_length=1, max_length=limits.MAX_NAME_LENGTH)], Annotated[Argument, SECRET]],
        Meta(max_length=_MAX_ARGUMENTS),
        "Named values (strings, numbers or booleans) that both executables receive as JSON in RAFTCHAOS_ARGUMENTS.",
    ] = {}


FAULT = HostFaultType(
    type="custom",
    implementation="raftchaos.faults.plugins.custom",
    kind="continuous",
    parameters=CustomParameters,
    summary="your own executables inject and revert the fault",
    needs=("plugins",),
    revert_seconds=1.5,
    activity_phrase="while its plug-in was active",
    example={"plugin": "maintenance-page"},
    affects_calls_unevenly=False,
    stays_on_host=False,
    moved_storage=frozenset({"memory", "disk"}),
)
