"""The `network_delay` fault: the node's outgoing packets are delayed, duplicated, reordered or corrupted."""

from typing import Annotated

from raftchaos.common.schema.values import Milliseconds, Percent
from raftchaos.common.schema.violations import FieldConflict, MissingField, Violation
from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.network_parameters import NetworkParameters


class NetworkDelayParameters(NetworkParameters):
    """Delays, duplicates, reorders or corrupts outgoing packets, with netem or else through a TUN device.

    To delay local traffic through a TUN device, the firewall must accept loopback traffic in any connection state.
    """

    delay_ms: Annotated[Milliseconds, "Delay of the packets, in milliseconds, 0 to 600000; default 100."] = 100.0
    jitter_ms: Annotated[
        Milliseconds,
        "Random variation of the delay, in milliseconds, 0 to 600000; default 0. Each delay is drawn uniformly from "
        "delayMs - jitterMs to delayMs + jitterMs, so packets may overtake each other.",
    ] = 0.0
    duplicate_percent: Annotated[
        Percent,
        "Percentage of the packets that are duplicated; default 0. If a network_bandwidth fault is active on the same "
        "interface, packets that match both faults are slowed, but netem does not duplicate them.",
    ] = 0.0
    reorder_percent: Annotated[
        Percent, "Percentage of the packets that skip the delay and so overtake earlier packets; default 0."
    ] = 0.0
    corrupt_percent: Annotated[Percent, "Percentage of the packets in which one bit is flipped; default 0."] = 0.0

    def validate(self) -> Violation | None:
        if not (self.delay_ms or self.jitter_ms or self.duplicate_percent or self.corrupt_percent):
            return MissingField(
                "delayMs, jitterMs, duplicatePercent or corruptPercent above 0; otherwise nothing would happen"
            )
        if self.reorder_percent and not self.delay_ms:
            return FieldConflict("delayMs above 0 together with reorderPercent: only delayed packets can be overtaken")
        return super().validate()


FAULT = HostFaultType(
    type="network_delay",
    implementation="raftchaos.faults.network.network_delay",
    kind="continuous",
    parameters=NetworkDelayParameters,
    summary="packets to hosts are delayed, duplicated, reordered or corrupted",
    symptom="slow",
    needs=("netAdmin", "nftables", "packetDelay"),
    revert_seconds=1.4,
    activity_phrase="while its packets were delayed",
    example={"ports": 5432, "delayMs": 100},
    affects_calls_unevenly=False,
    moved_storage=frozenset(),
    stays_in_pods=True,
)
