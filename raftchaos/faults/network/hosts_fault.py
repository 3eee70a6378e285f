"""`PacketFilterFault` is the ready-made subclass for faults that only drop or reject packets."""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, TypeVar

from raftchaos.faults.base import Host
from raftchaos.faults.network.fault import NftFault
from raftchaos.faults.network.rules import PacketAction, PacketMatch
from raftchaos.model.faults import FaultType
from raftchaos.model.parameters.network import NetworkParameters, port_range

NetworkParametersT = TypeVar("NetworkParametersT", bound=NetworkParameters)


class PacketFilterFault(NftFault[NetworkParametersT], Generic[NetworkParametersT]):
    """A fault that needs only nftables rules. Its target is `network:<selected packets>`."""

    def __init__(
        self,
        catalogue: FaultType,
        parameters: type[NetworkParametersT],
        host: Host,
        make_action: Callable[[NetworkParametersT], PacketAction],
    ) -> None:
        """Create the fault. `make_action` derives the packet action from the parameters."""
        super().__init__(catalogue, parameters, host)
        self._make_action = make_action

    def packet_match(self, parameters: NetworkParametersT, interface: str) -> PacketMatch:
        """Return the conditions that the parameters specify."""
        return build_packet_match(parameters, interface, getattr(parameters, "direction", "outgoing"))

    def packet_action(self, parameters: NetworkParametersT) -> PacketAction:
        """Return the action that was configured for this fault type."""
        return self._make_action(parameters)


def build_packet_match(parameters: NetworkParameters, interface: str, direction: str) -> PacketMatch:
    """Convert parameters into the conditions that select packets, except for the remote hosts."""
    return PacketMatch(
        interface=interface,
        protocol=parameters.protocol or "",
        ports=tuple(port_range(port) for port in parameters.ports or ()),
        local_ports=tuple(port_range(port) for port in parameters.local_ports or ()),
        incoming=direction in ("both", "incoming"),
        outgoing=direction in ("both", "outgoing"),
    )
