"""The `packet_loss` fault: some of the packets between the node and other hosts are dropped."""

from __future__ import annotations

from typing import Annotated

from raftchaos.common.schema.fault_type import FaultType
from raftchaos.common.schema.values import PositivePercent
from raftchaos.faults.spec.network_parameters import Direction, NetworkParameters


class PacketLossParameters(NetworkParameters):
    """Drops each packet at random, independently of the packets before it."""

    percent: Annotated[
        PositivePercent, "Percentage of the packets that are dropped, above 0, at most 100; default 10."
    ] = 10.0
    direction: Annotated[
        Direction, "Which packets are lost: both (the default), incoming (to this node), or outgoing (to the hosts)."
    ] = "both"


FAULT = FaultType(
    type="packet_loss",
    kind="continuous",
    parameters=PacketLossParameters,
    summary="a share of the packets to and from hosts is dropped",
    symptom="down",
    needs=("netAdmin", "nftables"),
    revert_seconds=1.0,
    activity_phrase="while it lost packets",
    example={"hosts": "10.1.0.0/16", "percent": 10},
)
