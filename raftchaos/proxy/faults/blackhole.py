"""The `blackhole` fault, which holds back data as if a cable had been unplugged.

The connection stays open, unless the parameters close it after a delay or when the fault is reverted.

Nothing is lost when the fault ends, as in a network that recovers.
"""

from typing import ClassVar

from raftchaos.common import limits
from raftchaos.proxy.catalog.blackhole import BlackholeParameters
from raftchaos.proxy.commands import CloseMode
from raftchaos.proxy.faults.base.connection import ConnectionFault, ConnectionToxic
from raftchaos.proxy.toxics.delay_queue import NEVER
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.toxic import DIRECTIONS, ClientInfo, TimedChunks


class BlackholeToxic(ConnectionToxic["Blackhole"]):
    """Holds back the data of one connection until the fault is reverted."""

    __slots__ = ("_is_counted",)

    may_close: ClassVar[bool] = True

    def __init__(self, fault: Blackhole, connection_number: int, now: float) -> None:
        super().__init__(fault, connection_number)
        self._is_counted = False
        if fault.close_after_seconds:
            self.wake_at = now + fault.close_after_seconds

    def buffer_limit(self, direction: int) -> int:
        return limits.MAX_SHAPED_BYTES

    def shapes(self, direction: int) -> bool:
        return direction in self.fault.directions

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        self._count_connection()
        self.fault.effect.add("bytes", len(data))
        return [(NEVER, data)]

    def eof_due_at(self, direction: int, at: float) -> float:
        """Return when to forward the end of the stream (EOF). In an affected direction, the EOF is held back too."""
        if direction not in self.fault.directions:
            return at
        self._count_connection()
        return NEVER

    def on_wake(self, now: float) -> None:
        """Close the connection, because `close_after_seconds` have passed."""
        self.wake_at = NEVER
        self._count_connection()
        self.fault.effect.add("closed")
        self.close_mode = CloseMode.DISCARD_AND_CLOSE

    def on_revert(self, now: float) -> None:
        if self.fault.closes_on_revert:
            self._count_connection()
            self.fault.effect.add("closed")
            self.close_mode = CloseMode.DISCARD_AND_CLOSE

    def _count_connection(self) -> None:
        if not self._is_counted:
            self._is_counted = True
            self.fault.effect.add_affected("connections")


class DroppingBlackholeToxic(BlackholeToxic):
    """Discards the data of one connection, and optionally closes the connection after a period without data."""

    __slots__ = ()

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        """Count the data and discard it, and restart the timer that closes the connection."""
        # This call only updates the counters.
        super().shape(direction, exchange, at, data)
        if self.fault.close_after_seconds:
            self.wake_at = at + self.fault.close_after_seconds
        return []

    def eof_due_at(self, direction: int, at: float) -> float:
        """Forward the end of the stream (EOF) without delay, and cancel the timer that closes the connection."""
        self.wake_at = NEVER
        return at

    def on_wake(self, now: float) -> None:
        super().on_wake(now)
        # The base class sets `close_mode`, which closes the connection at once. Set `cut_mode` instead, which first
        # delivers the data that has already passed this toxic.
        self.cut_mode = CloseMode.CLOSE
        self.close_mode = None

    def on_revert(self, now: float) -> None:
        super().on_revert(now)
        # As in `on_wake`, replace an immediate close by one that first delivers the data that has passed this toxic.
        self.cut_mode = None if self.close_mode is None else CloseMode.CLOSE
        self.close_mode = None


class Blackhole(ConnectionFault):
    """Holds back data. If the fault was created through the toxiproxy-compatible API, it discards the data."""

    type: ClassVar[str] = "blackhole"

    def __init__(self, parameters: BlackholeParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.close_after_seconds = parameters.close_after_ms / 1000
        self.closes_on_revert = parameters.afterwards == "close"
        self._drops_data = parameters.data == "dropped"
        self.directions = DIRECTIONS[parameters.direction]

    def on_replaced(self) -> None:
        """Keep the connections open when another fault replaces this one. Only a real revert may close them."""
        self.closes_on_revert = False

    def affect_connection(self, connection_number: int, client: ClientInfo, now: float) -> BlackholeToxic:
        toxic_class = DroppingBlackholeToxic if self._drops_data else BlackholeToxic
        return toxic_class(self, connection_number, now)
