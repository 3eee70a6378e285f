"""The `partition` fault, which drops all packets to and from some hosts with nftables.

Its parameters are defined in `raftchaos.model.faults.host.partition`.
"""

from __future__ import annotations

from raftchaos.faults.base import Host
from raftchaos.faults.network.nft_fault import PacketFilterFault
from raftchaos.faults.network.ruleset import drop_action
from raftchaos.model.faults.host.partition import FAULT, PartitionParameters


def make(host: Host) -> PacketFilterFault[PartitionParameters]:
    """Create the fault."""
    return PacketFilterFault(FAULT, PartitionParameters, host, lambda parameters: drop_action(100))
