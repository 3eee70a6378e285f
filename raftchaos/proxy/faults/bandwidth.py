"""The `bandwidth` fault, which paces data at a fixed rate and applies backpressure to the sender.

It simulates a link that carries one slice of data at a time. Each slice is sent when its last byte would have crossed
that link.
"""

from typing import ClassVar

from raftchaos.common import limits
from raftchaos.measurements.traffic_bucket import SHAPED
from raftchaos.proxy.catalog.bandwidth import BandwidthParameters
from raftchaos.proxy.faults.base.connection import ConnectionFault, ConnectionToxic
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.toxic import DIRECTIONS, ClientInfo, TimedChunks

_SLICE_SECONDS = 0.01
"""The time that one slice occupies the link. Short slices keep the flow even."""
_MIN_SLICE_BYTES = 256
_MIN_COUNTED_DELAY_SECONDS = 0.001
"""The minimum delay at which data counts as affected. A shorter delay means that traffic is below the rate limit."""
_WINDOW_SECONDS = 0.5
"""The buffer holds this many seconds of traffic, enough to keep the flow steady when a timer fires late."""


class BandwidthToxic(ConnectionToxic["Bandwidth"]):
    """Paces the data of one connection."""

    __slots__ = ("_link_free_at",)

    def __init__(self, fault: Bandwidth, connection_number: int) -> None:
        super().__init__(fault, connection_number)
        # For each direction, the time at which the link is free again.
        self._link_free_at = fault.shared_link_free_at or [0.0, 0.0]

    def buffer_limit(self, direction: int) -> int:
        window_bytes = max(limits.MAX_SHAPED_BYTES / 4, self.fault.bytes_per_second * _WINDOW_SECONDS)
        return int(min(window_bytes, limits.MAX_DELAYED_BYTES))

    def shapes(self, direction: int) -> bool:
        return direction in self.fault.directions

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        fault = self.fault
        free_at = max(self._link_free_at[direction], at)
        chunks: TimedChunks = []
        for start in range(0, len(data), fault.slice_bytes):
            piece = data[start : start + fault.slice_bytes] if len(data) > fault.slice_bytes else data
            # The time at which the slice's last byte has crossed the link.
            free_at += len(piece) / fault.bytes_per_second
            chunks.append((free_at, piece))
        self._link_free_at[direction] = free_at
        if free_at - at >= _MIN_COUNTED_DELAY_SECONDS:
            fault.effect.add_affected("bytes", len(data))
        return chunks


class Bandwidth(ConnectionFault):
    """Limits the throughput of each connection, or of all connections of the proxy together."""

    type: ClassVar[str] = "bandwidth"
    event_type: ClassVar[str] = SHAPED
    # Events are counted as connections, because the default counter (`affected`) counts bytes for this fault.
    event_counter: ClassVar[str] = "connections"

    def __init__(self, parameters: BandwidthParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.bytes_per_second = 1000 * parameters.kilobytes_per_second
        self.slice_bytes = max(_MIN_SLICE_BYTES, int(self.bytes_per_second * _SLICE_SECONDS))
        self.shared_link_free_at = [0.0, 0.0] if parameters.shared_by == "proxy" else None
        """For each direction, the time at which the shared link is free again; None if connections share no link."""
        self.directions = DIRECTIONS[parameters.direction]

    def affect_connection(self, connection_number: int, client: ClientInfo, now: float) -> BandwidthToxic:
        self.effect.add("connections")
        return BandwidthToxic(self, connection_number)
