"""The `dead_connections` fault, which drops the packets of the connections that are open at its start.

Its parameters are defined in `raftchaos.faults.catalog.dead_connections`.

The fault imitates a failover, and uses no proxy, whose kernel would answer TCP keep-alives. The rules come before NAT,
so this also holds for a connection that is redirected. The connections are elements of a set, from which a new SYN
removes its own ports.

The server forgets a dead connection at once. It also plays the new primary, so an old session would keep its locks and
its share of the jobs, and the service would be blamed. The price is paid if the reaper is killed too: a client that
never sends anything is then told only when the peer starts again, or by `raftchaos fault revert`.
"""

from dataclasses import replace
from functools import partial

from raftchaos.faults.base import Host
from raftchaos.faults.catalog.dead_connections import FAULT, DeadConnectionsParameters
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.netstack import stray_syn
from raftchaos.faults.network import open_connections
from raftchaos.faults.network.nft_fault import NetworkInjection, NftFault, build_packet_match
from raftchaos.faults.results import counters
from raftchaos.faults.rules.exemptions import Exemptions
from raftchaos.faults.rules.ruleset import PacketAction, PacketMatch, RuleSpec, dead_connection_action


class DeadConnectionsFault(NftFault[DeadConnectionsParameters]):
    """Keeps the clients of the open connections waiting, while their servers forget them."""

    follows_addresses = False

    def packet_match(self, parameters: DeadConnectionsParameters, interface: str | None) -> PacketMatch:
        """Return the conditions by which the open connections are chosen."""
        return build_packet_match(parameters, interface, "both")

    def packet_action(self, parameters: DeadConnectionsParameters) -> PacketAction:
        """Return the action for the packets of the chosen connections."""
        return dead_connection_action()

    def build_undo_steps(self, injection: NetworkInjection) -> list[UndoStep]:
        """Return the step that closes the connections which are still open, and then deletes the rules."""
        return [{**step, "closes_connections": True} for step in super().build_undo_steps(injection)]

    async def install(
        self, injection: NetworkInjection, parameters: DeadConnectionsParameters, rule_spec: RuleSpec
    ) -> None:
        """Install rules for the connections that are open now, and reset them at their servers."""
        find_selected = partial(open_connections.find_selected, rule_spec.packet_match)
        connections = tuple(connection.ends for connection in await self.call_in_namespace(injection, find_selected))
        # The kubelet may have opened one of them since its connections were listed.
        exemptions = Exemptions(kubelet_probes=rule_spec.packet_match.exemptions.kubelet_probes)
        rule_spec = replace(rule_spec, packet_match=PacketMatch(connections=connections, exemptions=exemptions))
        await super().install(injection, parameters, rule_spec)
        if connections:
            counters.add(injection.effect, {"affected": len(connections), "connections": len(connections)})
            await self.call_in_namespace(injection, partial(stray_syn.send_to_remote_ends, connections))


def make(host: Host) -> DeadConnectionsFault:
    """Create the fault."""
    return DeadConnectionsFault(FAULT, DeadConnectionsParameters, host)
