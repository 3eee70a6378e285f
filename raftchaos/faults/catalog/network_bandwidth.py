"""The `network_bandwidth` fault: the traffic between the node and other hosts is rate-limited."""

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.network_parameters import Direction, NetworkParameters

_MAX_KILOBYTES_PER_SECOND: Final = 10_000_000.0  # 80 Gbit/s


class NetworkBandwidthParameters(NetworkParameters):
    """Limits the rate of traffic. Outgoing packets are queued; incoming packets that exceed the rate are dropped."""

    kilobytes_per_second: Annotated[
        float,
        Meta(ge=1, le=_MAX_KILOBYTES_PER_SECOND),
        "Rate limit for each interface and direction, including all headers, in kilobytes (1000 bytes) per second, 1 "
        "to 10000000; default 64.",
    ] = 64.0
    direction: Annotated[
        Direction, "Which packets are slowed: both (the default), incoming (to this node), or outgoing (to the hosts)."
    ] = "both"


FAULT = HostFaultType(
    type="network_bandwidth",
    implementation="raftchaos.faults.network.network_bandwidth",
    kind="continuous",
    parameters=NetworkBandwidthParameters,
    summary="traffic to and from hosts is rate-limited",
    symptom="slow",
    needs=("netAdmin", "nftables", "trafficControl"),
    revert_seconds=1.4,
    activity_phrase="while its link was slow",
    example={"ports": 5432, "kilobytesPerSecond": 64},
    affects_calls_unevenly=False,
    moved_storage=frozenset(),
    stays_in_pods=True,
)
