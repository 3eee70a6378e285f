"""The `partition` fault: the node is cut off from other hosts."""

from __future__ import annotations

from typing import Annotated

from raftchaos.common.schema.fault_type import FaultType
from raftchaos.faults.spec.network_parameters import Direction, NetworkParameters


class PartitionParameters(NetworkParameters):
    """Drops packets silently, as in a network partition."""

    # The fault also cuts pods off from the kubelet, which may then restart all of them.
    allows_default_pods = False

    direction: Annotated[
        Direction, "Which packets are dropped: both (the default), incoming (to this node), or outgoing (to the hosts)."
    ] = "both"


FAULT = FaultType(
    type="partition",
    kind="continuous",
    parameters=PartitionParameters,
    summary="packets to and from hosts are dropped, in one or both directions",
    symptom="down",
    needs=("netAdmin", "nftables"),
    revert_seconds=1.0,
    activity_phrase="while it was cut off",
    example={"hosts": "10.1.0.0/16"},
)
