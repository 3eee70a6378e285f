"""The base classes for the common kinds of proxy faults.

Each fault is a `TrafficFault`, which selects traffic, and creates a `Toxic`, which holds its state on one connection. A
*position* is the number of a connection since the fault was injected. Random decisions are hashes of the seed and the
position, so they are reproducible.

A `ConnectionFault` affects whole connections, regardless of their protocol.
"""

from __future__ import annotations

from abc import abstractmethod
from typing import Any, Generic, TypeVar

from raftchaos.proxy.toxic import ClientInfo, Toxic, TrafficFault

ConnectionFaultT = TypeVar("ConnectionFaultT", bound=TrafficFault)


class ConnectionToxic(Toxic, Generic[ConnectionFaultT]):
    """The state of a `ConnectionFault` on one connection."""

    __slots__ = ("fault", "position")

    def __init__(self, fault: ConnectionFaultT, position: int) -> None:
        super().__init__()
        self.fault = fault
        self.position = position
        """The number of the connection since the fault was injected."""


class ConnectionFault(TrafficFault):
    """A fault that decides once for each connection. `probability` is the share of connections that it affects."""

    def create_toxic(self, position: int, client: ClientInfo, now: float) -> Toxic | None:
        return self.affect_connection(position, client, now) if self.selects_connection(position, client) else None

    @abstractmethod
    def affect_connection(self, position: int, client: ClientInfo, now: float) -> ConnectionToxic[Any] | None:
        """Return the toxic for a selected connection, or None if the connection needs none."""
