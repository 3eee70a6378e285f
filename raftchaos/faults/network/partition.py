"""The `partition` fault, which uses nftables to drop all packets to and from the selected hosts.

Its parameters are defined in `raftchaos.faults.catalog.partition`.
"""

from raftchaos.faults.base import Host
from raftchaos.faults.catalog.partition import FAULT, PartitionParameters
from raftchaos.faults.network.nft_fault import PacketFilterFault
from raftchaos.faults.rules.ruleset import drop_action


def make(host: Host) -> PacketFilterFault[PartitionParameters]:
    """Create the fault."""
    return PacketFilterFault(FAULT, PartitionParameters, host, lambda parameters: drop_action(100))
