"""The `partition` fault, which drops all packets to and from some hosts with nftables.

Its parameters are defined in `raftchaos.model.faults.partition`.
"""

from __future__ import annotations

from raftchaos.faults.base import Host
from raftchaos.faults.network.hosts_fault import HostsFault
from raftchaos.faults.network.rules import dropping
from raftchaos.model.faults.partition import FAULT, PartitionParameters


def make(host: Host) -> HostsFault[PartitionParameters]:
    """Create the fault."""
    return HostsFault(FAULT, PartitionParameters, host, lambda parameters: dropping(100))
