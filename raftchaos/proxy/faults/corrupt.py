"""The `corrupt` fault, which changes random bytes, or drops the second half of randomly chosen bursts.

A *burst* is the data returned by one read from the socket.
"""

from typing import ClassVar

from raftchaos.proxy.catalog.corrupt import CorruptParameters
from raftchaos.proxy.faults.base.connection import ConnectionFault, ConnectionToxic
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.hash_random import ByteCorruptor, draw
from raftchaos.proxy.toxics.toxic import DIRECTIONS, ClientInfo, TimedChunks


class CorruptToxic(ConnectionToxic["Corrupt"]):
    """Corrupts the data of one connection."""

    __slots__ = ("_burst_count", "_corruptors")

    def __init__(self, fault: Corrupt, connection_number: int) -> None:
        super().__init__(fault, connection_number)
        self._burst_count = 0
        # There is one corruptor for each direction: 0 is upstream, and 1 is downstream.
        self._corruptors = [
            ByteCorruptor(fault.rate, fault.mode, fault.seed, connection_number, direction) for direction in (0, 1)
        ]

    def shapes(self, direction: int) -> bool:
        return direction in self.fault.directions

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        """Return the corrupted or truncated data. Its send time stays `at`, so it is not delayed."""
        self._burst_count += 1
        fault = self.fault
        if fault.mode == "truncation":
            if len(data) < 2 or draw(fault.seed, self.connection_number, "burst", self._burst_count) >= fault.rate:
                return [(at, data)]
            half = len(data) // 2
            fault.effect.add_affected("bytes", len(data) - half)
            return [(at, data[:half])]
        data, corrupted_bytes = self._corruptors[direction].apply(data)
        if corrupted_bytes:
            fault.effect.add_affected("bytes", corrupted_bytes)
        return [(at, data)]


class Corrupt(ConnectionFault):
    """Corrupts data regardless of its protocol.

    `rate` is the share of bytes that are changed. In the mode "truncation", it is the share of bursts that are cut.
    """

    type: ClassVar[str] = "corrupt"
    # Events are counted as connections, because the default counter (`affected`) counts bytes for this fault.
    event_counter: ClassVar[str] = "connections"

    def __init__(self, parameters: CorruptParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.mode = parameters.mode
        self.rate = parameters.rate
        self.directions = DIRECTIONS[parameters.direction]

    def affect_connection(self, connection_number: int, client: ClientInfo, now: float) -> CorruptToxic:
        self.effect.add("connections")
        return CorruptToxic(self, connection_number)
