"""The `slicer` fault, which forwards data in small pieces with a pause before each."""

from typing import ClassVar, Final

from raftchaos.common import limits
from raftchaos.measurements.traffic_bucket import SHAPED
from raftchaos.proxy.catalog.slicer import SlicerParameters
from raftchaos.proxy.faults.base.connection import ConnectionFault, ConnectionToxic
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.hash_random import draw
from raftchaos.proxy.toxics.toxic import DIRECTIONS, ClientInfo, TimedChunks

_NEGLIGIBLE_PAUSE_SECONDS: Final = 0.001
"""The longest pause that is ignored when counting affected data. Data that is split always counts."""


class SlicerToxic(ConnectionToxic["Slicer"]):
    """Splits the data of one connection into pieces."""

    __slots__ = ("_last_piece_at", "_piece_count")

    def __init__(self, fault: Slicer, connection_number: int) -> None:
        super().__init__(fault, connection_number)
        # For each direction, the time at which the latest piece is due.
        self._last_piece_at = [0.0, 0.0]
        self._piece_count = 0

    def buffer_limit(self, direction: int) -> int:
        return limits.MAX_SHAPED_BYTES

    def shapes(self, direction: int) -> bool:
        return direction in self.fault.directions

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        fault = self.fault
        send_at = max(self._last_piece_at[direction], at)
        chunks: TimedChunks = []
        start = 0
        while start < len(data):
            end = start + fault.draw_size(self.connection_number, self._piece_count)
            self._piece_count += 1
            send_at += fault.pause_seconds
            chunks.append((send_at, data[start:end]))
            start = end
        self._last_piece_at[direction] = send_at
        if len(chunks) > 1 or fault.pause_seconds > _NEGLIGIBLE_PAUSE_SECONDS:
            fault.effect.add_affected("pieces", len(chunks))
        return chunks


class Slicer(ConnectionFault):
    """Slices data into pieces whose sizes are uniformly distributed around an average."""

    type: ClassVar[str] = "slicer"
    event_type: ClassVar[str] = SHAPED

    def __init__(self, parameters: SlicerParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self._average_bytes = parameters.average_bytes
        self._variation_bytes = parameters.variation_bytes
        self.pause_seconds = parameters.delay_ms / 1000
        self.directions = DIRECTIONS[parameters.direction]

    def draw_size(self, *decision_id: int | str) -> int:
        """Return the random size of a piece in bytes. The same `decision_id` always gives the same size."""
        if not self._variation_bytes:
            return self._average_bytes
        min_bytes = self._average_bytes - self._variation_bytes
        possible_size_count = 2 * self._variation_bytes + 1
        return min_bytes + int(draw(self.seed, "size", *decision_id) * possible_size_count)

    def affect_connection(self, connection_number: int, client: ClientInfo, now: float) -> SlicerToxic:
        self.effect.add("connections")
        return SlicerToxic(self, connection_number)
