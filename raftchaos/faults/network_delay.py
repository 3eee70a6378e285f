"""The `network_delay` fault, which delays outgoing packets.

Its parameters are defined in `raftchaos.model.faults.network_delay`.
"""

from __future__ import annotations

from raftchaos.faults.base import Host
from raftchaos.faults.network import queues
from raftchaos.faults.network.places import Place
from raftchaos.faults.network.queue_fault import QueueFault
from raftchaos.faults.network.rules import Deed, classifying
from raftchaos.model.faults.network_delay import FAULT, NetworkDelayParameters


class NetworkDelay(QueueFault[NetworkDelayParameters]):
    """A fault that sends outgoing packets through netem."""

    part = queues.DELAY

    def direction(self, parameters: NetworkDelayParameters) -> str:
        """Return "outgoing", because the kernel can delay only the packets that it sends."""
        return "outgoing"

    def deed(self, parameters: NetworkDelayParameters) -> Deed:
        """Assign the packets to the delayed class."""
        return Deed(outgoing=classifying(queues.classes_of(self._handle, self.part)))

    def put(self, namespace: Place, interface: str, parameters: NetworkDelayParameters) -> None:
        """Add the delayed classes."""
        queues.delay(namespace, interface, self._handle, netem(parameters), self._host.inherited)


def netem(parameters: NetworkDelayParameters) -> list[str]:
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
