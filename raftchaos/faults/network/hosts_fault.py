"""Faults of the packets between this node and hosts that need nothing but nftables."""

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
    """The target is `network:<which packets>`."""

    def __init__(self, catalogue: FaultType, parameters: type[P], host: Host, deed: Callable[[P], Deed]) -> None:
        """`deed` says what happens to the packets, from the parameters."""
        super().__init__(catalogue, parameters, host)
        self._deed = deed

    def traffic(self, wanted: P, interface: str) -> Traffic:
        """As the parameters say."""
        return traffic_of(wanted, interface, getattr(wanted, "direction", "outgoing"))

    def deed(self, wanted: P) -> Deed:
        """What this fault does."""
        return self._deed(wanted)


def traffic_of(wanted: NetworkParameters, interface: str, direction: str) -> Traffic:
    """Which packets, apart from the hosts."""
    return Traffic(
        interface=interface,
        protocol=wanted.protocol or "",
        ports=tuple(port_range(port) for port in wanted.ports or ()),
        local_ports=tuple(port_range(port) for port in wanted.local_ports or ()),
        incoming=direction in ("both", "incoming"),
        outgoing=direction in ("both", "outgoing"),
    )
