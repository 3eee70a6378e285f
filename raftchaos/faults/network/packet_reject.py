"""The `packet_reject` fault, which uses nftables to discard packets and return an error to their sender.

Its parameters are defined in `raftchaos.faults.catalog.packet_reject`.
"""

from __future__ import annotations

from raftchaos.faults.base import Host
from raftchaos.faults.catalog.packet_reject import FAULT, PacketRejectParameters
from raftchaos.faults.network.nft_fault import PacketFilterFault
from raftchaos.faults.network.ruleset import reject_action


def make(host: Host) -> PacketFilterFault[PacketRejectParameters]:
    """Create the fault."""
    return PacketFilterFault(
        FAULT, PacketRejectParameters, host, lambda parameters: reject_action(parameters.reject_with)
    )
