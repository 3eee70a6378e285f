"""The `process_restart` fault: a service is restarted by systemd, by its container engine or by a command.

The command must be allowed by the operator of the peer on the target machine.
"""

import re
from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common.schema.base import Constraint
from raftchaos.common.schema.fault_type import EveryParameter
from raftchaos.common.schema.plugin_command import Command
from raftchaos.common.schema.values import DependencyName, ServiceName
from raftchaos.common.schema.violations import ExclusiveFields, FieldConflict, Violation
from raftchaos.faults.parameters.common_parameters import is_address
from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.process_selector import SELECTION_RULE, ProcessSelection

_UNIT_NAME: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9:_.\\@-]*\.(?:service|socket|target|scope)")
_MAX_ALSO_RESTARTED: Final = 200


class ProcessRestartParameters(ProcessSelection):
    """Restarts a systemd unit, a service or a dependency, or runs a command that restarts the selected processes.

    A dependency is restarted on its own node, which becomes the target, by systemd or by Docker. Any other needs
    `command`, as do containers of Podman and of Docker 23.0 to 24.0.6, which might stay stopped if raftchaos is killed.
    The step lasts until the dependency listens again. If it does not, the task is inconclusive.

    The same holds for `service`. If that has no process, its unit is started if it has failed, or the command is run,
    on the nodes that `targetNodes` names. Packet faults on it in the same step begin first, and hold for its new
    process too. For that, it needs a user of its own, in the network of its host.
    """

    supports_pods = False

    unit: Annotated[
        Annotated[
            str,
            Meta(max_length=255),
            Constraint(_UNIT_NAME.fullmatch, "the full name of a systemd unit, such as nginx.service"),
        ]
        | None,
        "Name of a systemd unit, including its suffix, such as nginx.service. Requires systemd.",
    ] = None
    command: Annotated[
        Command | None,
        "File name of an executable in the peer's --plugins folder, followed by its arguments. The command runs "
        "without a shell. You must also give `service` or `dependency`, or select the processes that the command "
        "restarts, so that raftchaos can count them. A peer in a container refuses it.",
    ] = None
    dependency: Annotated[
        DependencyName | None,
        "The service to restart, as `raftchaos discover` names it, with all its instances on the node. With `command`, "
        "it may be the HOST:PORT of a server without a peer. Requires `safety: {allow: [restartDependency]}`.",
    ] = None
    service: Annotated[
        ServiceName | None,
        "Like `dependency`, for the service that is being tested. Requires `safety: {allow: [restartService]}`.",
    ] = None
    also_restarts: Annotated[
        Annotated[list[ServiceName], Meta(min_length=1, max_length=_MAX_ALSO_RESTARTED)] | None,
        "The other services that systemd restarts too, as with Requires= or PartOf=. A restart that would take down "
        "any other is refused. Requires `safety: {allow: [restartService]}`.",
    ] = None
    every: EveryParameter = None

    def validate(self) -> Violation | None:
        if self.dependency is not None and self.service is not None:
            return ExclusiveFields(("service", "dependency"))
        name = self.unit or self.service or self.dependency
        if self.also_restarts is not None and (name is None or is_address(name)):
            return FieldConflict("alsoRestarts together with unit, service, or a dependency that has a peer")
        if (self.dependency or self.service) is not None:
            if self.unit is not None or self.has_selector or self.every is not None:
                return FieldConflict("service or dependency without unit, every or a process selector")
            if self.dependency is not None and is_address(self.dependency) and self.command is None:
                return FieldConflict("the command that restarts a dependency which is given as HOST:PORT")
            return super().validate()
        if (self.unit is None) is (self.command is None):
            return FieldConflict("either unit (a systemd unit), service, dependency or command")
        if self.unit is not None and self.has_selector:
            return FieldConflict("unit without a process selector: the unit already determines the processes")
        if self.command is not None and not self.has_selector:
            return FieldConflict(f"the command together with {SELECTION_RULE}")
        return super().validate()


FAULT = HostFaultType(
    type="process_restart",
    implementation="raftchaos.faults.process.process_restart",
    kind="oneShot",
    parameters=ProcessRestartParameters,
    summary="a service is restarted, by systemd, Docker or an allowed command",
    symptom="down",
    revert_seconds=1.5,
    activity_phrase="when restarting it",
    example={"unit": "checkout.service"},
    affects_calls_unevenly=False,
    moved_storage=frozenset({"memory"}),
)
