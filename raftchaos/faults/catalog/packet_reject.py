"""The `packet_reject` fault: packets between the node and other hosts are rejected with an error."""

from typing import Annotated, Literal

from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.network_parameters import Direction, NetworkParameters


class PacketRejectParameters(NetworkParameters):
    """Rejects packets. The sender gets an immediate error, as from a closed port or a firewall.

    With `tcpReset`, the selected connections that are open at the start are reset at both ends, idle ones too, as when
    a server stops. This does not apply to `direction: incoming`, nor to connections that the node only forwards: those
    end at their next packet. Without CAP_NET_RAW, idle connections are closed only if the fault names their remote
    end, and their program then gets ECONNABORTED instead of ECONNRESET.
    """

    # The fault also cuts pods off from the kubelet, which may then restart all of them.
    allows_default_pods = False

    reject_with: Annotated[
        Literal["tcpReset", "portUnreachable", "hostUnreachable", "adminProhibited"],
        "The error that the sender gets: tcpReset (the default; TCP only), or one of the ICMP messages "
        "portUnreachable, hostUnreachable and adminProhibited. On this node, TCP senders notice an ICMP message only "
        "at their next retransmission, after a second, and UDP senders get EPERM.",
    ] = "tcpReset"
    direction: Annotated[
        Direction,
        "Which packets are rejected: both (the default), incoming (to this node), or outgoing (to the hosts).",
    ] = "both"
    ignore_new_connections: Annotated[
        bool | None,
        "Whether attempts to connect get no answer while the open connections are reset, as when a pod is deleted.",
    ] = None

    @property
    def resets_open_connections(self) -> bool:
        """Whether connections are reset without waiting for their next packet."""
        return self.reject_with == "tcpReset" and self.direction != "incoming"

    def validate(self) -> Violation | None:
        if self.reject_with == "tcpReset" and self.protocol not in (None, "tcp"):
            return FieldConflict("an ICMP message such as portUnreachable, since tcpReset applies only to TCP")
        if self.ignore_new_connections and self.reject_with != "tcpReset":
            return FieldConflict("ignoreNewConnections only with rejectWith: tcpReset")
        return super().validate()


FAULT = HostFaultType(
    type="packet_reject",
    implementation="raftchaos.faults.network.packet_reject",
    kind="continuous",
    parameters=PacketRejectParameters,
    summary="packets to and from hosts are refused with a TCP reset or an ICMP message",
    symptom="down",
    needs=("netAdmin", "nftables"),
    revert_seconds=1.0,
    activity_phrase="while it refused packets",
    example={"ports": 5432},
    affects_calls_unevenly=False,
    moved_storage=frozenset(),
    stays_in_pods=True,
)
