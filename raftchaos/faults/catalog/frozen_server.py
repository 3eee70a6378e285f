"""The `frozen_server` fault: a server accepts connections and data, and never answers."""

from typing import Annotated

from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.network_parameters import NetworkParameters


class FrozenServerParameters(NetworkParameters):
    """Drops all data from a server, as if its program were frozen while its kernel still runs.

    Handshakes, acknowledgments and TCP keep-alives work, so a client notices only through a timeout for the answer.
    The server does carry out the requests, as a frozen one would when it thaws.

    Name the server with `dependency`, `externalHost` or `ports`.
    """

    reset_open_connections: Annotated[
        bool | None,
        "Whether the open connections are reset first, as by a server that has restarted and does not serve yet.",
    ] = None

    def validate(self) -> Violation | None:
        if not (self.dependency or self.external_host or self.ports):
            return FieldConflict("dependency, externalHost or ports, to name the server that seems frozen")
        if self.protocol not in (None, "tcp"):
            return FieldConflict("no other protocol than tcp, because the fault selects TCP connections")
        if self.reset_open_connections and self.interface:
            return FieldConflict("resetOpenConnections without interface, because a socket does not show its interface")
        return super().validate()


FAULT = HostFaultType(
    type="frozen_server",
    implementation="raftchaos.faults.network.frozen_server",
    kind="continuous",
    parameters=FrozenServerParameters,
    summary="a server accepts connections and never answers",
    symptom="down",
    needs=("netAdmin", "nftables"),
    revert_seconds=1.0,
    activity_phrase="while its server did not answer",
    example={"ports": 5432},
    affects_calls_unevenly=False,
    moved_storage=frozenset(),
    stays_in_pods=True,
)
