"""The `packet_loss` fault, which drops a percentage of packets with nftables.

Its parameters are defined in `raftchaos.model.faults.host.packet_loss`.
"""

from __future__ import annotations

from raftchaos.faults.base import Host
from raftchaos.faults.network.nft_fault import PacketFilterFault
from raftchaos.faults.network.ruleset import drop_action
from raftchaos.model.faults.host.packet_loss import FAULT, PacketLossParameters


def make(host: Host) -> PacketFilterFault[PacketLossParameters]:
    """Create the fault."""
    return PacketFilterFault(FAULT, PacketLossParameters, host, lambda parameters: drop_action(parameters.percent))
