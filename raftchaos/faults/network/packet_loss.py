"""The `packet_loss` fault, which drops a percentage of packets with nftables.

Its parameters are defined in `raftchaos.faults.catalog.packet_loss`.
"""

from raftchaos.faults.base import Host
from raftchaos.faults.catalog.packet_loss import FAULT, PacketLossParameters
from raftchaos.faults.network.nft_fault import PacketFilterFault
from raftchaos.faults.rules.ruleset import drop_action


def make(host: Host) -> PacketFilterFault[PacketLossParameters]:
    """Create the fault."""
    return PacketFilterFault(FAULT, PacketLossParameters, host, lambda parameters: drop_action(parameters.percent))
