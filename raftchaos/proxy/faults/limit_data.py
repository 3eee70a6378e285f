"""The `limit_data` fault, which closes a connection after `limitBytes` have passed in one direction."""

from typing import ClassVar

from raftchaos.proxy.catalog.limit_data import LimitDataParameters
from raftchaos.proxy.commands import CloseMode
from raftchaos.proxy.faults.base.connection import ConnectionFault, ConnectionToxic
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.toxic import DIRECTIONS, ClientInfo, TimedChunks, Toxic


class LimitDataToxic(ConnectionToxic["LimitData"]):
    """Counts the bytes of one connection and closes it at the limit."""

    __slots__ = ("_limit_reached", "_passed_bytes")

    may_close: ClassVar[bool] = True

    def __init__(self, fault: LimitData, connection_number: int) -> None:
        super().__init__(fault, connection_number)
        self._passed_bytes = 0
        self._limit_reached = False

    def take_over_from(self, predecessor: Toxic) -> None:
        """Keep the byte count of the previous toxic when the fault's parameters change."""
        if isinstance(predecessor, LimitDataToxic):
            self._passed_bytes = predecessor._passed_bytes

    def shapes(self, direction: int) -> bool:
        return direction in self.fault.directions

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        """Forward the part of `data` that is within the limit, and discard the rest."""
        bytes_left = max(0, self.fault.limit_bytes - self._passed_bytes)
        allowed_data = data[:bytes_left] if len(data) > bytes_left else data
        self._passed_bytes += len(allowed_data)
        self.fault.effect.add("bytes", len(allowed_data))
        if len(allowed_data) == bytes_left and not self._limit_reached:
            self._limit_reached = True
            self.fault.effect.add_affected("connections")
            self.cut_mode = CloseMode.CLOSE  # Close after the allowed data has been delivered.
        return [(at, allowed_data)] if allowed_data else []


class LimitData(ConnectionFault):
    """Limits the number of bytes that each selected connection may carry."""

    type: ClassVar[str] = "limit_data"

    def __init__(self, parameters: LimitDataParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.limit_bytes = parameters.limit_bytes
        self.directions = DIRECTIONS[parameters.direction]

    def affect_connection(self, connection_number: int, client: ClientInfo, now: float) -> LimitDataToxic:
        return LimitDataToxic(self, connection_number)
