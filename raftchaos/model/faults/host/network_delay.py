"""The `network_delay` fault: the node's outgoing packets are delayed, duplicated, reordered or corrupted."""

from __future__ import annotations

from typing import Annotated

from raftchaos.model.faults.base import FaultType
from raftchaos.model.faults.network_base import NetworkParameters
from raftchaos.model.schema.values import Milliseconds, Percent
from raftchaos.model.schema.violations import FieldConflict, MissingField, Violation


class NetworkDelayParameters(NetworkParameters):
    """Delays, duplicates, reorders or corrupts outgoing packets with the kernel's netem."""

    delay_ms: Annotated[Milliseconds, "Delay of the packets, in milliseconds, 0 to 600000; default 100."] = 100.0
    jitter_ms: Annotated[
        Milliseconds,
        "Each delay is drawn uniformly from delayMs - jitterMs to delayMs + jitterMs, so that packets may "
        "overtake each other; in milliseconds, 0 to 600000; default 0.",
    ] = 0.0
    duplicate_percent: Annotated[
        Percent,
        "Share of the packets that are duplicated; default 0. With a network_bandwidth fault on the same "
        "interface, packets that match both faults are only slowed.",
    ] = 0.0
    reorder_percent: Annotated[
        Percent, "Share of the packets that are sent without the delay, ahead of earlier ones; default 0."
    ] = 0.0
    corrupt_percent: Annotated[Percent, "Share of the packets in which one bit is flipped; default 0."] = 0.0

    def validate(self) -> Violation | None:
        if not (self.delay_ms or self.jitter_ms or self.duplicate_percent or self.corrupt_percent):
            return MissingField("a delay, a jitter, duplicates or damage, or nothing would happen")
        if self.reorder_percent and not self.delay_ms:
            return FieldConflict("delayMs above 0 together with reorderPercent: only delayed packets can be overtaken")
        return super().validate()


FAULT = FaultType(
    type="network_delay",
    kind="continuous",
    parameters=NetworkDelayParameters,
    summary="packets to hosts are delayed, duplicated, reordered or corrupted",
    symptom="slow",
    needs=("netAdmin", "nftables", "netem"),
    revert_seconds=1.4,
    activity_phrase="while its packets were late",
    example={"ports": 5432, "delayMs": 100},
)
