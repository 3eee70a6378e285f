"""The `packet_loss` fault, which drops a percentage of packets with nftables.

Its parameters are defined in `raftchaos.model.faults.packet_loss`.
"""

from __future__ import annotations

from raftchaos.faults.base import Host
from raftchaos.faults.network.hosts_fault import HostsFault
from raftchaos.faults.network.rules import dropping
from raftchaos.model.faults.packet_loss import FAULT, PacketLossParameters


def make(host: Host) -> HostsFault[PacketLossParameters]:
    """Create the fault."""
    return HostsFault(FAULT, PacketLossParameters, host, lambda parameters: dropping(parameters.percent))
