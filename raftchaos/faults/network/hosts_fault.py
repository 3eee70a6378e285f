"""`PacketFilterFault` is the ready-made subclass for faults that only drop or reject packets."""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, TypeVar

from raftchaos.faults.base import Host
from raftchaos.faults.network.fault import RulesFault
from raftchaos.faults.network.rules import Deed, Traffic
from raftchaos.model.faults import FaultType
from raftchaos.model.parameters.network import NetworkParameters, port_range

P = TypeVar("P", bound=NetworkParameters)


class HostsFault(RulesFault[P], Generic[P]):
    """A fault that needs only nftables rules. Its target is `network:<selected packets>`."""

    def __init__(self, catalogue: FaultType, parameters: type[P], host: Host, make_action: Callable[[P], Deed]) -> None:
        """Create the fault. `make_action` derives the packet action from the parameters."""
        super().__init__(catalogue, parameters, host)
        self._deed = make_action

    def traffic(self, parameters: P, interface: str) -> Traffic:
        """Return the conditions that the parameters specify."""
        return traffic_of(parameters, interface, getattr(parameters, "direction", "outgoing"))

    def deed(self, parameters: P) -> Deed:
        """Return the action that was configured for this fault type."""
        return self._deed(parameters)


def traffic_of(parameters: NetworkParameters, interface: str, direction: str) -> Traffic:
    """Convert parameters into the conditions that select packets, except for the remote hosts."""
    return Traffic(
        interface=interface,
        protocol=parameters.protocol or "",
        ports=tuple(port_range(port) for port in parameters.ports or ()),
        local_ports=tuple(port_range(port) for port in parameters.local_ports or ()),
        incoming=direction in ("both", "incoming"),
        outgoing=direction in ("both", "outgoing"),
    )
