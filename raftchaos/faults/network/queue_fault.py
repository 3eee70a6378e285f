"""Faults that also need a queueing discipline: matched packets go to a class of ours on the interface."""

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
    """A target is `interface:<name>`: the named one, or those on the routes to the hosts."""

    part: str
    """Which part of our queueing discipline it is: `queues.LIMIT` or `queues.DELAY`."""

    def __init__(self, catalogue: FaultType, parameters: type[P], host: Host) -> None:
        super().__init__(catalogue, parameters, host)
        self._handle = queues.handle_of(self._owner)

    @abstractmethod
    def direction(self, wanted: P) -> str:
        """incoming, outgoing or both."""

    @abstractmethod
    def put(self, place: Place, interface: str, wanted: P) -> None:
        """Add this fault's part of the queueing discipline. Blocking."""

    def traffic(self, wanted: P, interface: str) -> Traffic:
        """As the parameters say, on one interface."""
        return traffic_of(wanted, interface, self.direction(wanted))

    def spots(self, wanted: P, place: Place, disarmed: bool, networks: Sequence[Network]) -> dict[str, Spot]:
        """One target for each interface. Raises `Refused` for one with a queueing discipline of the host's."""
        if wanted.interface is not None:
            where.check_interface(place, wanted.interface)
        chosen = [wanted.interface] if wanted.interface is not None else where.way_out(place, networks)
        if self._queued(wanted):
            for interface in chosen:
                self._check_queue(place, interface)
        known = where.indexes(place)
        gone = [name for name in chosen if name not in known]
        if gone:
            raise NotFound(f"the interface {gone[0]} no longer exists")
        return {where.interface_target(place, name): Spot(place, name, disarmed, known[name]) for name in chosen}

    def steps_of(self, use: Use) -> list[Step]:
        """The queue is removed after the rules that send packets to it."""
        place = use.spot.place
        queue = {
            "do": "network.queue",
            "interface": use.spot.interface,
            "index": use.spot.index,
            "handle": self._handle,
            "part": self.part,
            "inode": place.inode,
            "path": place.path,
        }
        return [queue, *super().steps_of(use)]

    async def prepare(self, use: Use, wanted: P) -> None:
        """Add the queue, if outgoing packets are affected."""
        use.queued = False
        if not self._queued(wanted):
            return
        interface = use.spot.interface
        try:
            if await blocking(queues.name_of, use.spot.place, use.spot.index) != interface:
                raise NotFound(f"the interface {interface} no longer exists, or has another name")
            await blocking(self.put, use.spot.place, interface, wanted)
            use.queued = True
        except PlaceGone as error:
            raise NotFound(str(error)) from None
        except ForeignQueue as error:
            raise _taken(interface, error) from None
        except CommandFailed as error:
            raise InjectionFailed(f"the interface {interface} did not take the queue: {error}") from None

    async def lost(self) -> Lost:
        """Also uses whose queueing discipline is no longer on the interface."""
        for use in [use for use in self._uses.values() if use.on and use.queued and not use.lost]:
            beat = use.counted
            there = await blocking(self._has_queue, use.spot)
            if not there and use.counted is beat:  # otherwise a pulse has injected it again
                use.lost = "its queueing discipline was deleted"
        return await super().lost()

    def _has_queue(self, spot: Spot) -> bool:
        try:
            return queues.check(spot.place, spot.interface, self._handle) is not None
        except ForeignQueue:
            return False
        except (CommandFailed, PlaceGone):  # the interface is gone, or cannot be read
            return True

    def _queued(self, wanted: P) -> bool:
        return self.direction(wanted) != "incoming"

    def _check_queue(self, place: Place, interface: str) -> None:
        try:
            queues.check(place, interface, self._handle)
        except ForeignQueue as error:
            raise _taken(interface, error) from None
        except (CommandFailed, PlaceGone) as error:
            raise Refused(f"the interface {interface} cannot be looked at: {error}") from None


def _taken(interface: str, found: ForeignQueue) -> Refused:
    return Refused(
        f"the interface {interface} has a queueing discipline of this host's own ({found}), which is never replaced",
        hint="use another interface, the fault of the proxy, or direction: incoming where the fault has it",
    )
