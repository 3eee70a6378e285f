"""The `partition` fault: the node is cut off from other hosts."""

from typing import Annotated

from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.network_parameters import Direction, NetworkParameters


class PartitionParameters(NetworkParameters):
    """Drops packets silently, as in a network partition."""

    # The fault also cuts pods off from the kubelet, which may then restart all of them.
    allows_default_pods = False

    direction: Annotated[
        Direction, "Which packets are dropped: both (the default), incoming (to this node), or outgoing (to the hosts)."
    ] = "both"


FAULT = HostFaultType(
    type="partition",
    implementation="raftchaos.faults.network.partition",
    kind="continuous",
    parameters=PartitionParameters,
    summary="packets to and from hosts are dropped, in one or both directions",
    symptom="down",
    needs=("netAdmin", "nftables"),
    revert_seconds=1.0,
    activity_phrase="while it was cut off",
    example={"hosts": "10.1.0.0/16"},
    affects_calls_unevenly=False,
    moved_storage=frozenset(),
    stays_in_pods=True,
)
