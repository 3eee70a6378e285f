"""The `slicer` fault, which forwards data in small pieces with a pause before each."""

from __future__ import annotations

from typing import ClassVar, Final

from raftchaos import limits
from raftchaos.core.measures.cells import SHAPED
from raftchaos.model.proxy_faults.slicer import SlicerParameters
from raftchaos.proxy.chance import draw
from raftchaos.proxy.connection_fault import ConnectionFault, ConnectionToxic
from raftchaos.proxy.http1_messages import Exchange
from raftchaos.proxy.toxic import DIRECTIONS, Chunks, Client

_UNFELT: Final = 0.001
"""Data that fits in one piece and is delayed by at most this much does not test its reader, so it is not counted."""


class SlicerToxic(ConnectionToxic["Slicer"]):
    """Splits the data of one connection into pieces."""

    __slots__ = ("_free", "_pieces")

    def __init__(self, fault: Slicer, position: int) -> None:
        super().__init__(fault, position)
        self._free = [0.0, 0.0]
        self._pieces = 0

    def window(self, direction: int) -> int:
        return limits.PROXY_SHAPED

    def shapes(self, direction: int) -> bool:
        return direction in self.fault.directions

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> Chunks:
        fault = self.fault
        send_at = max(self._free[direction], at)
        chunks: Chunks = []
        start = 0
        while start < len(data):
            end = start + fault.size(self.position, self._pieces)
            self._pieces += 1
            send_at += fault.pause
            chunks.append((send_at, data[start:end]))
            start = end
        self._free[direction] = send_at
        if len(chunks) > 1 or fault.pause > _UNFELT:
            fault.effect.touch("pieces", len(chunks))
        return chunks


class Slicer(ConnectionFault):
    """Slices data into pieces whose sizes are uniformly distributed around an average."""

    type: ClassVar[str] = "slicer"
    seen_as: ClassVar[str] = SHAPED

    def __init__(self, parameters: SlicerParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self._average = parameters.average_bytes
        self._variation = parameters.variation_bytes
        self.pause = parameters.delay_ms / 1000
        self.directions = DIRECTIONS[parameters.direction]

    def size(self, *position: int | str) -> int:
        """Return the size in bytes of the piece at this position."""
        if not self._variation:
            return self._average
        return self._average - self._variation + int(draw(self.seed, "size", *position) * (2 * self._variation + 1))

    def touch(self, position: int, client: Client, now: float) -> SlicerToxic:
        self.effect.add("connections")
        return SlicerToxic(self, position)
