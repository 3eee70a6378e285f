"""The base class of the faults that need a queueing discipline (qdisc) in addition to nftables rules.

The rules assign the matched packets to a class of the peer's qdisc, which limits or delays them.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Sequence
from typing import Generic, TypeVar

from raftchaos.errors import InjectionFailed, NotFound, Refused
from raftchaos.faults.base import Host, Lost
from raftchaos.faults.network import queues, where
from raftchaos.faults.network.fault import RulesFault, Spot, Use
from raftchaos.faults.network.hosts_fault import traffic_of
from raftchaos.faults.network.places import CommandFailed, Place, PlaceGone
from raftchaos.faults.network.queues import ForeignQueue
from raftchaos.faults.network.rules import Network, Traffic
from raftchaos.faults.threads import blocking
from raftchaos.faults.undo_records import Step
from raftchaos.model.faults import FaultType
from raftchaos.model.parameters.network import NetworkParameters

P = TypeVar("P", bound=NetworkParameters)


class QueueFault(RulesFault[P], Generic[P]):
    """A fault that shapes traffic on network interfaces.

    A target is `interface:<name>`: either the configured interface, or each interface that routes to the remote hosts.
    """

    part: str
    """The part of the qdisc that the fault owns: `LIMIT` or `DELAY`."""

    def __init__(self, catalogue: FaultType, parameters: type[P], host: Host) -> None:
        super().__init__(catalogue, parameters, host)
        self._handle = queues.handle_of(self._owner)

    @abstractmethod
    def direction(self, parameters: P) -> str:
        """Return the affected direction: "incoming", "outgoing" or "both"."""

    @abstractmethod
    def put(self, namespace: Place, interface: str, parameters: P) -> None:
        """Add this fault's classes to the qdisc. The call blocks."""

    def traffic(self, parameters: P, interface: str) -> Traffic:
        """Return the conditions that the parameters specify, restricted to one interface."""
        return traffic_of(parameters, interface, self.direction(parameters))

    def spots(self, parameters: P, namespace: Place, disarmed: bool, networks: Sequence[Network]) -> dict[str, Spot]:
        """Return one target per interface. Raises `Refused` if the host has configured its own qdisc there."""
        if parameters.interface is not None:
            where.check_interface(namespace, parameters.interface)
        interfaces = [parameters.interface] if parameters.interface is not None else where.way_out(namespace, networks)
        if self._queued(parameters):
            for interface in interfaces:
                self._check_queue(namespace, interface)
        indexes = where.indexes(namespace)
        missing = [name for name in interfaces if name not in indexes]
        if missing:
            raise NotFound(f"the interface {missing[0]} no longer exists")
        return {
            where.interface_target(namespace, name): Spot(namespace, name, disarmed, indexes[name])
            for name in interfaces
        }

    def steps_of(self, injection: Use) -> list[Step]:
        """Return the undo steps. They run in reverse, so the rules are deleted before the qdisc that they feed."""
        namespace = injection.spot.place
        qdisc_step = {
            "do": "network.queue",
            "interface": injection.spot.interface,
            "index": injection.spot.index,
            "handle": self._handle,
            "part": self.part,
            "inode": namespace.inode,
            "path": namespace.path,
        }
        return [qdisc_step, *super().steps_of(injection)]

    async def prepare(self, injection: Use, parameters: P) -> None:
        """Install the qdisc if the fault affects outgoing packets."""
        injection.queued = False
        if not self._queued(parameters):
            return
        interface = injection.spot.interface
        try:
            if await blocking(queues.name_of, injection.spot.place, injection.spot.index) != interface:
                raise NotFound(f"the interface {interface} no longer exists, or has another name")
            await blocking(self.put, injection.spot.place, interface, parameters)
            injection.queued = True
        except PlaceGone as error:
            raise NotFound(str(error)) from None
        except ForeignQueue as error:
            raise _taken(interface, error) from None
        except CommandFailed as error:
            raise InjectionFailed(f"the interface {interface} rejected the queueing discipline: {error}") from None

    async def lost(self) -> Lost:
        """Return the injections whose rules or qdisc have disappeared."""
        for injection in [
            injection for injection in self._uses.values() if injection.on and injection.queued and not injection.lost
        ]:
            effect_before = injection.counted
            has_qdisc = await blocking(self._has_queue, injection.spot)
            # A new effect object means that a pulse has injected the fault again during the check.
            if not has_qdisc and injection.counted is effect_before:
                injection.lost = "its queueing discipline was deleted"
        return await super().lost()

    def _has_queue(self, location: Spot) -> bool:
        try:
            return queues.check(location.place, location.interface, self._handle) is not None
        except ForeignQueue:
            return False
        except (CommandFailed, PlaceGone):  # The interface is gone or cannot be read.
            return True

    def _queued(self, parameters: P) -> bool:
        return self.direction(parameters) != "incoming"

    def _check_queue(self, namespace: Place, interface: str) -> None:
        try:
            queues.check(namespace, interface, self._handle)
        except ForeignQueue as error:
            raise _taken(interface, error) from None
        except (CommandFailed, PlaceGone) as error:
            raise Refused(f"the interface {interface} cannot be inspected: {error}") from None


def _taken(interface: str, error: ForeignQueue) -> Refused:
    return Refused(
        f"the interface {interface} already has a custom queueing discipline ({error}), which is never replaced",
        hint="use another interface, the fault of the proxy, or direction: incoming where the fault has it",
    )
