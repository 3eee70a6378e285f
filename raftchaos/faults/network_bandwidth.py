"""The `network_bandwidth` fault, which limits the bandwidth of an interface.

Its parameters are defined in `raftchaos.model.faults.network_bandwidth`.
"""

from __future__ import annotations

from typing import Final

from raftchaos.faults.base import Host
from raftchaos.faults.network import queues
from raftchaos.faults.network.fault import Spot
from raftchaos.faults.network.places import CommandFailed, Place, PlaceGone
from raftchaos.faults.network.queue_fault import QueueFault
from raftchaos.faults.network.rules import Deed, classifying, policing
from raftchaos.faults.threads import blocking
from raftchaos.model.faults.network_bandwidth import FAULT, NetworkBandwidthParameters

_INCOMING_BURST: Final = 65_536
"""The kernel coalesces incoming segments and drops them as one packet, so the burst must hold such a packet."""


class NetworkBandwidth(QueueFault[NetworkBandwidthParameters]):
    """A fault that queues outgoing packets and drops incoming packets above a rate."""

    part = queues.LIMIT

    def direction(self, parameters: NetworkBandwidthParameters) -> str:
        """Return the configured direction."""
        return parameters.direction

    def deed(self, parameters: NetworkBandwidthParameters) -> Deed:
        """Limit both directions to the same rate."""
        return Deed(
            policing(_rate(parameters), _INCOMING_BURST), classifying(queues.classes_of(self._handle, self.part))
        )

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Revert the limit. Packets count as touched only if the limit delayed or dropped at least one."""
        injection = self._uses.get((key, target))
        if injection is not None and injection.queued and injection.on:
            injection.counted["held_up"] = injection.counted.get("held_up", 0) + await blocking(
                self._held_up, injection.spot
            )
        effect = await super().revert(key, target)
        return effect if effect.get("held_up") or effect.get("dropped") else {**effect, "touched": 0}

    def _held_up(self, location: Spot) -> int:
        try:
            return queues.held_up(location.place, location.interface, self._handle)
        except (CommandFailed, PlaceGone):
            return 0

    def put(self, namespace: Place, interface: str, parameters: NetworkBandwidthParameters) -> None:
        """Add the rate-limited class."""
        queues.limit(namespace, interface, self._handle, _rate(parameters), self._host.inherited)


def _rate(parameters: NetworkBandwidthParameters) -> int:
    return round(parameters.kilobytes_per_second * 1000)


def make(host: Host) -> NetworkBandwidth:
    """Create the fault."""
    return NetworkBandwidth(FAULT, NetworkBandwidthParameters, host)
