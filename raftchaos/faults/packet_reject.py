"""The `packet_reject` fault, which uses nftables to reject packets with an error to the sender.

Its parameters are defined in `raftchaos.model.faults.packet_reject`.
"""

from __future__ import annotations

from raftchaos.faults.base import Host
from raftchaos.faults.network.hosts_fault import HostsFault
from raftchaos.faults.network.rules import rejecting
from raftchaos.model.faults.packet_reject import FAULT, PacketRejectParameters


def make(host: Host) -> HostsFault[PacketRejectParameters]:
    """Create the fault."""
    return HostsFault(FAULT, PacketRejectParameters, host, lambda parameters: rejecting(parameters.answer))
