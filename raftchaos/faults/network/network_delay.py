"""The `network_delay` fault, which delays outgoing packets.

Its parameters are defined in `raftchaos.faults.catalog.network_delay`.
"""

from __future__ import annotations

from raftchaos.faults.base import Host
from raftchaos.faults.catalog.network_delay import FAULT, NetworkDelayParameters
from raftchaos.faults.network import tc
from raftchaos.faults.network.netns import NetNamespace
from raftchaos.faults.network.ruleset import PacketAction, classifying_statements
from raftchaos.faults.network.tc_fault import TcFault


class NetworkDelay(TcFault[NetworkDelayParameters]):
    """A fault that sends outgoing packets through netem, the kernel's network emulator."""

    qdisc_part = tc.DELAY

    def direction(self, parameters: NetworkDelayParameters) -> str:
        """Return "outgoing", because the kernel can delay only the packets that it sends."""
        return "outgoing"

    def packet_action(self, parameters: NetworkDelayParameters) -> PacketAction:
        """Assign the packets to the traffic class that delays them."""
        return PacketAction(outgoing=classifying_statements(tc.class_transitions(self._handle, self.qdisc_part)))

    def install_classes(self, namespace: NetNamespace, interface: str, parameters: NetworkDelayParameters) -> None:
        """Add the traffic classes that delay packets to the interface's queueing discipline."""
        tc.add_delay(namespace, interface, self._handle, netem_arguments(parameters), self._host.inherited_fds)


def netem_arguments(parameters: NetworkDelayParameters) -> list[str]:
    """Convert the parameters into arguments for tc-netem(8)."""
    arguments = ["delay", f"{round(parameters.delay_ms * 1000)}us", f"{round(parameters.jitter_ms * 1000)}us"]
    for name, percent in (
        ("duplicate", parameters.duplicate_percent),
        ("reorder", parameters.reorder_percent),
        ("corrupt", parameters.corrupt_percent),
    ):
        if percent:
            arguments += [name, f"{percent:f}%"]
    return arguments


def make(host: Host) -> NetworkDelay:
    """Create the fault."""
    return NetworkDelay(FAULT, NetworkDelayParameters, host)
