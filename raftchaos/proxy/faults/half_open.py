"""The `half_open` fault, which silences the connections that were open before it began."""

from typing import ClassVar

from raftchaos.common import limits
from raftchaos.proxy.commands import CloseMode
from raftchaos.proxy.faults.base.connection import ConnectionFault, ConnectionToxic
from raftchaos.proxy.toxics.delay_queue import NEVER
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.toxic import ClientInfo, TimedChunks, Toxic


class HalfOpenToxic(ConnectionToxic["HalfOpen"]):
    """Withholds everything that either end of one connection sends. None of it is ever delivered."""

    __slots__ = ("_has_lost_data",)

    may_close: ClassVar[bool] = True

    def __init__(self, fault: HalfOpen, connection_number: int) -> None:
        super().__init__(fault, connection_number)
        self._has_lost_data = False

    def buffer_limit(self, direction: int) -> int:
        return limits.MAX_SHAPED_BYTES

    def shapes(self, direction: int) -> bool:
        return True

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        self._record_loss()
        return [(NEVER, data)]

    def eof_due_at(self, direction: int, at: float) -> float:
        self._record_loss()
        return NEVER

    def on_revert(self, now: float) -> None:
        """Reset the connection if it has lost data, so that no client keeps waiting after the fault has ended."""
        if self._has_lost_data:
            self.close_mode = CloseMode.RESET

    def _record_loss(self) -> None:
        if not self._has_lost_data:
            self._has_lost_data = True
            self.fault.effect.add_affected("connections")


class HalfOpen(ConnectionFault):
    """Silences the selected connections among those that were already open."""

    type: ClassVar[str] = "half_open"

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        if client.is_new:
            self.count_unmatched()
            return None
        return super().create_toxic(connection_number, client, now)

    def affect_connection(self, connection_number: int, client: ClientInfo, now: float) -> HalfOpenToxic:
        return HalfOpenToxic(self, connection_number)
