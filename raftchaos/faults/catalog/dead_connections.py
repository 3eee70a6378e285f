"""The `dead_connections` fault: the open connections to a server go silent, while new ones work."""

from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.network_parameters import NetworkParameters


class DeadConnectionsParameters(NetworkParameters):
    """Drops the packets of the TCP connections that are open at the start, as after a failover. New connections work.

    TCP keep-alives are dropped too, so a client notices only through a timeout of its own. The server's end of each
    connection is reset at the start, because a new primary would not have the old sessions, locks and subscriptions.
    The client's end is closed when the fault ends, if it is still open. With no open connection, the fault does not
    apply. If all processes of the peer are killed, the packets flow again within seconds, but a client that sends
    nothing learns of its loss only when the peer starts again, or from `raftchaos fault revert --all`.

    Name the server with `dependency`, `externalHost` or `ports`. `interface` cannot be used.
    """

    def validate(self) -> Violation | None:
        if not (self.dependency or self.external_host or self.ports):
            return FieldConflict("dependency, externalHost or ports, to name the server whose connections go silent")
        if self.interface is not None or self.protocol not in (None, "tcp"):
            return FieldConflict("neither an interface nor another protocol, because the fault selects TCP connections")
        return super().validate()


FAULT = HostFaultType(
    type="dead_connections",
    implementation="raftchaos.faults.network.dead_connections",
    kind="continuous",
    parameters=DeadConnectionsParameters,
    summary="open connections go silent while new ones work, as in a failover",
    symptom="down",
    needs=("netAdmin", "nftables"),
    revert_seconds=1.0,
    activity_phrase="while its open connections were silent",
    example={"ports": 5432},
    affects_calls_unevenly=False,
    moved_storage=frozenset(),
    stays_in_pods=True,
    counts_open_connections=True,
)
