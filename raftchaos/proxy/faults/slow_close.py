"""The `slow_close` fault, which delays forwarding the end of a stream (TCP FIN)."""

from typing import ClassVar

from raftchaos.measurements.traffic_bucket import SHAPED
from raftchaos.proxy.catalog.slow_close import SlowCloseParameters
from raftchaos.proxy.faults.base.connection import ConnectionFault, ConnectionToxic
from raftchaos.proxy.toxics.toxic import DIRECTIONS, ClientInfo


class SlowCloseToxic(ConnectionToxic["SlowClose"]):
    """Delays the end of stream (EOF) on one connection."""

    __slots__ = ()

    def shapes(self, direction: int) -> bool:
        return direction in self.fault.directions

    def eof_due_at(self, direction: int, at: float) -> float:
        if self.fault.delay_seconds:
            self.fault.effect.add_affected("ends")  # This counter holds the number of delayed EOFs.
        return at + self.fault.delay_seconds


class SlowClose(ConnectionFault):
    """Keeps one end of each selected connection open for `delayMs` after the other end has closed."""

    type: ClassVar[str] = "slow_close"
    event_type: ClassVar[str] = SHAPED

    def __init__(self, parameters: SlowCloseParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.delay_seconds = parameters.delay_ms / 1000
        self.directions = DIRECTIONS[parameters.direction]

    def affect_connection(self, connection_number: int, client: ClientInfo, now: float) -> SlowCloseToxic:
        return SlowCloseToxic(self, connection_number)
