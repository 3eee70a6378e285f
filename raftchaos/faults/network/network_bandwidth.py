"""The `network_bandwidth` fault, which limits the bandwidth of an interface.

Its parameters are defined in `raftchaos.faults.catalog.network_bandwidth`.
"""

from typing import Final

from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.base import Host
from raftchaos.faults.catalog.network_bandwidth import FAULT, NetworkBandwidthParameters
from raftchaos.faults.netstack import tc
from raftchaos.faults.netstack.netns import CommandError, NamespaceGoneError, NetNamespace
from raftchaos.faults.network.nft_fault import TargetLocation
from raftchaos.faults.network.tc_fault import TcFault
from raftchaos.faults.rules.ruleset import PacketAction, classifying_statements, policing_statements

_INCOMING_BURST_BYTES: Final = 65_536
"""The number of bytes by which incoming traffic may briefly exceed the rate.

The kernel merges incoming TCP segments into packets of up to this size, and the limit accepts or drops each packet as a
whole. The burst must therefore be large enough for one merged packet.
"""


class NetworkBandwidth(TcFault[NetworkBandwidthParameters]):
    """A fault that limits traffic to a rate. Excess outgoing packets are queued, and excess incoming ones dropped."""

    qdisc_part = tc.LIMIT

    def direction(self, parameters: NetworkBandwidthParameters) -> str:
        """Return the configured direction."""
        return parameters.direction

    def packet_action(self, parameters: NetworkBandwidthParameters) -> PacketAction:
        """Drop incoming packets above the rate, and assign outgoing packets to the rate-limited traffic class."""
        return PacketAction(
            policing_statements(_bytes_per_second(parameters), _INCOMING_BURST_BYTES),
            classifying_statements(tc.class_transitions(self._handle, self.qdisc_part)),
        )

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Remove the limit, and return the fault's counters.

        `delayed_packets` counts how often outgoing packets were delayed, and `dropped` counts the incoming packets that
        were dropped. `affected` is the number of packets that matched the fault, or zero if none was delayed or
        dropped.
        """
        injection = self._injections.get((key, target))
        if injection is not None and injection.uses_qdisc and injection.may_be_active:
            earlier_count = injection.effect.get("delayed_packets", 0)
            overlimit_count = await run_blocking(self._count_overlimits, injection.location)
            injection.effect["delayed_packets"] = earlier_count + overlimit_count
        effect = await super().revert(key, target)
        return effect if effect.get("delayed_packets") or effect.get("dropped") else {**effect, "affected": 0}

    def _count_overlimits(self, location: TargetLocation) -> int:
        """Return how often the limit has delayed packets ("overlimits" in `tc`), or 0 if the count cannot be read."""
        try:
            return tc.count_overlimits(location.namespace, location.interface, self._handle)
        except CommandError, NamespaceGoneError:
            return 0

    def install_classes(self, namespace: NetNamespace, interface: str, parameters: NetworkBandwidthParameters) -> None:
        """Add the rate-limited traffic class to the interface's queueing discipline."""
        tc.add_limit(namespace, interface, self._handle, _bytes_per_second(parameters), self._host.inherited_fds)


def _bytes_per_second(parameters: NetworkBandwidthParameters) -> int:
    return round(parameters.kilobytes_per_second * 1000)


def make(host: Host) -> NetworkBandwidth:
    """Create the fault."""
    return NetworkBandwidth(FAULT, NetworkBandwidthParameters, host)
