"""The `frozen_server` fault, which uses nftables to drop the segments in which a server sends data or closes.

Its parameters are defined in `raftchaos.faults.catalog.frozen_server`.

The acknowledgment of a request may be lost with the answer. The client then sends the request again, and the server's
kernel acknowledges that in a segment without data.
"""

from dataclasses import replace

from raftchaos.faults.base import Host
from raftchaos.faults.catalog.frozen_server import FAULT, FrozenServerParameters
from raftchaos.faults.network.nft_fault import NetworkInjection, NftFault, build_packet_match
from raftchaos.faults.results import counters
from raftchaos.faults.rules.ruleset import PacketAction, PacketMatch, RuleSpec, frozen_server_action, parse_comment


class FrozenServerFault(NftFault[FrozenServerParameters]):
    """Keeps a server's answers from its clients."""

    def packet_match(self, parameters: FrozenServerParameters, interface: str | None) -> PacketMatch:
        """Return the conditions for the TCP segments from the server."""
        return replace(build_packet_match(parameters, interface, "incoming"), protocol="tcp")

    def packet_action(self, parameters: FrozenServerParameters) -> PacketAction:
        """Return the action that drops all but handshakes and acknowledgments."""
        # The reset of a local socket arrives as if the server had sent it.
        return frozen_server_action(passes_resets=bool(parameters.reset_open_connections))

    async def install(
        self, injection: NetworkInjection, parameters: FrozenServerParameters, rule_spec: RuleSpec
    ) -> None:
        """Install the rules, and only then reset any open connections, so that their successors hang."""
        await super().install(injection, parameters, rule_spec)
        if parameters.reset_open_connections:
            _, key = parse_comment(rule_spec.comment)
            closed_count = await self.close_connections(injection, key, rule_spec.packet_match, "open")
            counters.add(injection.effect, {"affected": closed_count, "closed": closed_count})


def make(host: Host) -> FrozenServerFault:
    """Create the fault."""
    return FrozenServerFault(FAULT, FrozenServerParameters, host)
