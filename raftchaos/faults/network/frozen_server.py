"""The `frozen_server` fault, which uses nftables to drop the segments in which a server sends data or closes.

Its parameters are defined in `raftchaos.faults.catalog.frozen_server`.

The acknowledgment of a request may be lost with the answer. The client then sends the request again, and the server's
kernel acknowledges that in a segment without data.
"""

from dataclasses import replace

from raftchaos.faults.base import Host
from raftchaos.faults.catalog.frozen_server import FAULT, FrozenServerParameters
from raftchaos.faults.network.nft_fault import NftFault, build_packet_match
from raftchaos.faults.rules.ruleset import PacketAction, PacketMatch, frozen_server_action


class FrozenServerFault(NftFault[FrozenServerParameters]):
    """Keeps a server's answers from its clients."""

    def packet_match(self, parameters: FrozenServerParameters, interface: str | None) -> PacketMatch:
        """Return the conditions for the TCP segments from the server."""
        return replace(build_packet_match(parameters, interface, "incoming"), protocol="tcp")

    def packet_action(self, parameters: FrozenServerParameters) -> PacketAction:
        """Return the action that drops all but handshakes and acknowledgments."""
        return frozen_server_action()


def make(host: Host) -> FrozenServerFault:
    """Create the fault."""
    return FrozenServerFault(FAULT, FrozenServerParameters, host)
