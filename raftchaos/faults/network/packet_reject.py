"""The `packet_reject` fault, which uses nftables to discard packets and return an error to their sender.

With TCP resets it imitates a server that has stopped, so it also resets the connections that are open at its start.
Its parameters are defined in `raftchaos.faults.catalog.packet_reject`.
"""

from dataclasses import replace
from functools import partial

from raftchaos.faults.base import Host
from raftchaos.faults.catalog.packet_reject import FAULT, PacketRejectParameters
from raftchaos.faults.network import open_connections
from raftchaos.faults.network.nft_fault import NetworkInjection, PacketFilterFault
from raftchaos.faults.results import counters
from raftchaos.faults.rules.ruleset import PacketAction, RuleSpec, reject_action, vanished_server_action
from raftchaos.proxy.results.coverage import MissCause


class PacketRejectFault(PacketFilterFault[PacketRejectParameters]):
    """Rejects packets, and resets the selected connections even if they send none."""

    async def install(
        self, injection: NetworkInjection, parameters: PacketRejectParameters, rule_spec: RuleSpec
    ) -> None:
        """Install the rules, and then reset the open connections, so that their successors are refused."""
        await super().install(injection, parameters, rule_spec)
        if not parameters.resets_open_connections:
            return
        counts = await self.call_in_namespace(injection, partial(open_connections.reset, rule_spec))
        if closed_count := counts.rejected + counts.aborted:
            # The rules have already counted a packet of each connection that they rejected.
            counters.add(injection.effect, {"affected": counts.aborted, "closed": closed_count})
        if counts.still_open:
            injection.effect[MissCause.NOT_CLOSED.value] = counts.still_open


def _action(parameters: PacketRejectParameters) -> PacketAction:
    resets = parameters.resets_open_connections
    action = vanished_server_action() if parameters.ignore_new_connections else reject_action(parameters.reject_with)
    return replace(action, passes_stray_syns=resets, records_connections=resets)


def make(host: Host) -> PacketRejectFault:
    """Create the fault."""
    return PacketRejectFault(FAULT, PacketRejectParameters, host, _action)
