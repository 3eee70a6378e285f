"""The `reset_peer` fault, which resets connections (TCP RST) after a delay of `afterMs`.

The delay starts when the connection opens or the fault is injected, whichever is later. With `since: firstByte`, the
delay starts only when the next byte arrives. With `call`, that is always the first byte of the selected call.
"""

from typing import ClassVar

from raftchaos.common import limits
from raftchaos.proxy.catalog.reset_peer import ResetPeerParameters
from raftchaos.proxy.commands import CloseMode
from raftchaos.proxy.faults.base.connection import ConnectionFault, ConnectionToxic
from raftchaos.proxy.toxics.delay_queue import NEVER
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.toxic import DIRECTIONS, ClientInfo, TimedChunks


class ResetToxic(ConnectionToxic["ResetPeer"]):
    """Resets one connection when its timer expires."""

    __slots__ = ()

    may_close: ClassVar[bool] = True

    def start_timer(self, at: float) -> None:
        """Schedule the reset for `afterMs` after the time `at`."""
        self.wake_at = at + self.fault.delay_seconds

    def on_wake(self, now: float) -> None:
        self.wake_at = NEVER
        self.fault.effect.add_affected("connections")
        self.close_mode = CloseMode.RESET


class FirstByteResetToxic(ResetToxic):
    """Starts the timer at the first byte of one connection, and holds back all data so that it is never delivered."""

    __slots__ = ("_timer_started",)

    def __init__(self, fault: ResetPeer, connection_number: int) -> None:
        super().__init__(fault, connection_number)
        self._timer_started = False

    def buffer_limit(self, direction: int) -> int:
        return limits.MAX_SHAPED_BYTES

    def shapes(self, direction: int) -> bool:
        return direction in self.fault.directions

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        if not self._timer_started:
            self._timer_started = True
            self.start_timer(at)
        return [(NEVER, data)]

    def eof_due_at(self, direction: int, at: float) -> float:
        """Never forward the end of the stream (EOF). If no data has arrived yet, the EOF starts the timer."""
        if not self._timer_started:
            self._timer_started = True
            self.start_timer(at)
        return NEVER

    def on_wake(self, now: float) -> None:
        super().on_wake(now)
        # `close_mode` would reset the connection at once. `cut_mode` instead sends the reset after any data that has
        # already passed this toxic but is still queued, for example by a latency fault.
        self.cut_mode = self.close_mode
        self.close_mode = None


class ResetPeer(ConnectionFault):
    """Resets the selected connections."""

    type: ClassVar[str] = "reset_peer"

    def __init__(self, parameters: ResetPeerParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.delay_seconds = parameters.after_ms / 1000
        self.waits_for_data = parameters.since == "firstByte"
        self.directions = DIRECTIONS[parameters.direction]

    def affect_connection(self, connection_number: int, client: ClientInfo, now: float) -> ResetToxic:
        if self.waits_for_data:
            return FirstByteResetToxic(self, connection_number)
        toxic = ResetToxic(self, connection_number)
        toxic.start_timer(now)
        return toxic

    def affect_call(self, call_number: int, client: ClientInfo, now: float) -> ResetToxic:
        return FirstByteResetToxic(self, call_number)
