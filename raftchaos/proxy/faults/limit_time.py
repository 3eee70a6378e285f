"""The `limit_time` fault, which closes a connection `limitMs` after its first byte."""

from typing import ClassVar

from raftchaos.proxy.catalog.limit_time import LimitTimeParameters
from raftchaos.proxy.commands import CloseMode
from raftchaos.proxy.faults.base.connection import ConnectionFault, ConnectionToxic
from raftchaos.proxy.toxics.delay_queue import NEVER
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.toxic import ClientInfo, TimedChunks


class LimitTimeToxic(ConnectionToxic["LimitTime"]):
    """Starts a timer at the first byte of one connection, and closes the connection when the timer expires."""

    __slots__ = ("_timer_started",)

    may_close: ClassVar[bool] = True

    def __init__(self, fault: LimitTime, connection_number: int) -> None:
        super().__init__(fault, connection_number)
        self._timer_started = False

    def shapes(self, direction: int) -> bool:
        return True

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        """Start the timer when the first data arrives. The data itself is forwarded unchanged."""
        if not self._timer_started:
            self._timer_started = True
            self.wake_at = at + self.fault.limit_seconds
        return [(at, data)]

    def on_wake(self, now: float) -> None:
        self.wake_at = NEVER
        self.fault.effect.add_affected("connections")
        self.close_mode = CloseMode.DISCARD_AND_CLOSE


class LimitTime(ConnectionFault):
    """Limits the time for which each selected connection may carry data."""

    type: ClassVar[str] = "limit_time"

    def __init__(self, parameters: LimitTimeParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.limit_seconds = parameters.limit_ms / 1000

    def affect_connection(self, connection_number: int, client: ClientInfo, now: float) -> LimitTimeToxic:
        return LimitTimeToxic(self, connection_number)
