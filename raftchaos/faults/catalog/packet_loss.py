"""The `packet_loss` fault: some of the packets between the node and other hosts are dropped."""

from typing import Annotated

from raftchaos.common.schema.values import PositivePercent
from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.network_parameters import Direction, NetworkParameters


class PacketLossParameters(NetworkParameters):
    """Drops each packet at random, independently of the packets before it."""

    percent: Annotated[
        PositivePercent, "Percentage of the packets that are dropped, above 0, at most 100; default 10."
    ] = 10.0
    direction: Annotated[
        Direction, "Which packets are lost: both (the default), incoming (to this node), or outgoing (to the hosts)."
    ] = "both"


FAULT = HostFaultType(
    type="packet_loss",
    implementation="raftchaos.faults.network.packet_loss",
    kind="continuous",
    parameters=PacketLossParameters,
    summary="a share of the packets to and from hosts is dropped",
    symptom="down",
    needs=("netAdmin", "nftables"),
    revert_seconds=1.0,
    activity_phrase="while it lost packets",
    example={"hosts": "10.1.0.0/16", "percent": 10},
    affects_calls_unevenly=False,
    moved_storage=frozenset(),
    stays_in_pods=True,
)
