"""bandwidth: data continues no faster than a limit, evenly; the sender is held back."""

from __future__ import annotations

from typing import ClassVar

from raftchaos import limits
from raftchaos.core.measures.cells import SHAPED
from raftchaos.model.proxy_faults.bandwidth import BandwidthParameters
from raftchaos.proxy.connection_fault import ConnectionFault, ConnectionToxic
from raftchaos.proxy.http1_messages import Exchange
from raftchaos.proxy.toxic import DIRECTIONS, Chunks, Client

_SLICE_SECONDS = 0.01  # how long a piece takes, so that the flow is even
_SLICE_LEAST = 256
_FELT = 0.001  # a smaller delay does not count: the limit was not reached
_WINDOW_SECONDS = 0.5  # how much may wait: enough for a steady flow when a timer is late


class BandwidthToxic(ConnectionToxic["Bandwidth"]):
    """Slows one connection."""

    __slots__ = ("_free",)

    def __init__(self, fault: Bandwidth, position: int) -> None:
        super().__init__(fault, position)
        self._free = fault.shared_link_free_at or [0.0, 0.0]  # by direction: when the link is free again

    def window(self, direction: int) -> int:
        return int(min(max(limits.PROXY_SHAPED / 4, self.fault.rate * _WINDOW_SECONDS), limits.PROXY_DELAYED))

    def shapes(self, direction: int) -> bool:
        return direction in self.fault.directions

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> Chunks:
        fault = self.fault
        free = max(self._free[direction], at)
        chunks: Chunks = []
        for start in range(0, len(data), fault.slice):
            piece = data[start : start + fault.slice] if len(data) > fault.slice else data
            free += len(piece) / fault.rate  # when its last byte arrives
            chunks.append((free, piece))
        self._free[direction] = free
        if free - at >= _FELT:
            fault.effect.touch("bytes", len(data))
        return chunks


class Bandwidth(ConnectionFault):
    """`kilobytesPerSecond`, `sharedBy`, `direction`."""

    type: ClassVar[str] = "bandwidth"
    seen_as: ClassVar[str] = SHAPED
    counts: ClassVar[str] = "connections"  # `touched` are bytes

    def __init__(self, parameters: BandwidthParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.rate = 1000 * parameters.kilobytes_per_second
        self.slice = max(_SLICE_LEAST, int(self.rate * _SLICE_SECONDS))
        self.shared_link_free_at = [0.0, 0.0] if parameters.shared_by == "proxy" else None
        """By direction, when the link that all connections share is free again; None if each has its own."""
        self.directions = DIRECTIONS[parameters.direction]

    def touch(self, position: int, client: Client, now: float) -> BandwidthToxic:
        self.effect.add("connections")
        return BandwidthToxic(self, position)
