"""The base classes for the common kinds of proxy faults.

Each fault is a `TrafficFault`, which selects traffic, and creates a `Toxic`, which holds its state on one connection. A
*position* is the number of a connection since the fault was injected. Random decisions are hashes of the seed and the
position, so they are reproducible.

A `ConnectionFault` affects whole connections, regardless of their protocol.
"""

from __future__ import annotations

from abc import abstractmethod
from typing import Any, Generic, TypeVar

from raftchaos.proxy.toxic import Client, Fault, Toxic

F = TypeVar("F", bound=Fault)


class ConnectionToxic(Toxic, Generic[F]):
    """The state of a `ConnectionFault` on one connection."""

    __slots__ = ("fault", "position")

    def __init__(self, fault: F, position: int) -> None:
        super().__init__()
        self.fault = fault
        self.position = position
        """The number of the connection since the fault was injected."""


class ConnectionFault(Fault):
    """A fault that decides once for each connection. `probability` is the share of connections that it affects."""

    def toxic(self, position: int, client: Client, now: float) -> Toxic | None:
        return self.touch(position, client, now) if self.picks_connection(position, client) else None

    @abstractmethod
    def touch(self, position: int, client: Client, now: float) -> ConnectionToxic[Any] | None:
        """Return the toxic for a selected connection, or None if the connection needs none."""
