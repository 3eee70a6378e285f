"""Limits a fault that acts on bytes to the bytes of the calls that it selects.

With the parameter `call`, a fault such as `latency` or `reset_peer` treats each selected call as if it were a
connection of its own: the call gets a new toxic, which sees only its request and its reply. The bytes of a connection
stay in order, so a call that is held also holds up the calls behind it.

A held call holds up its connection in HTTP/2 too. Holding one stream alone needs new header encodings and flow control,
which only the fault `grpc` implements.
"""

from collections.abc import Callable
from typing import ClassVar

from raftchaos.proxy.calls.call import ActiveCall
from raftchaos.proxy.toxics.delay_queue import NEVER
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.toxic import TimedChunks, Toxic


class CallToxic(Toxic):
    """Creates a toxic for each selected call of one connection, and passes events on to those toxics."""

    __slots__ = ("_buffer_limit", "_closing_toxics", "_create_toxic")

    may_close: ClassVar[bool] = True

    def __init__(self, create_toxic: Callable[[float], Toxic | None], buffer_limit: int) -> None:
        """Create the toxic of a connection.

        Args:
            create_toxic: Takes the start time of a selected call, and returns its toxic, or None to spare the call.
            buffer_limit: The number of bytes that may be held in each direction before reading pauses.
        """
        super().__init__()
        self._create_toxic = create_toxic
        self._buffer_limit = buffer_limit
        # The toxics that may close the connection, for the calls that have not ended.
        self._closing_toxics: dict[ActiveCall, Toxic] = {}

    @property
    def acts_on_bytes_only(self) -> bool:
        return False

    def on_call_selected(self, call: ActiveCall, now: float) -> None:
        toxic = self._create_toxic(now)
        if toxic is None:
            return
        call.toxics[self] = toxic
        if toxic.may_close:
            self._closing_toxics[call] = toxic
            self._adopt_requests(toxic)

    def on_reply_complete(self, call: ActiveCall, now: float) -> None:
        toxic: Toxic = call.toxics[self]
        toxic.on_reply_complete(call, now)
        self._adopt_requests(toxic)

    def on_call_end(self, call: ActiveCall) -> None:
        self._closing_toxics.pop(call, None)

    def buffer_limit(self, direction: int) -> int:
        return self._buffer_limit

    def shapes(self, direction: int) -> bool:
        return True

    def shape_call(
        self, direction: int, call: ActiveCall, exchange: Exchange | None, at: float, data: bytes
    ) -> TimedChunks:
        toxic: Toxic | None = call.toxics.get(self)
        if toxic is None or not toxic.shapes(direction):
            return [(at, data)]
        chunks = toxic.shape(direction, exchange, at, data)
        self._adopt_requests(toxic)
        return chunks

    def eof_due_at(self, direction: int, at: float) -> float:
        for toxic in self._closing_toxics.values():
            if toxic.shapes(direction):
                at = toxic.eof_due_at(direction, at)
                self._adopt_requests(toxic)
        return at

    def on_wake(self, now: float) -> None:
        self.wake_at = NEVER
        for toxic in self._closing_toxics.values():
            if toxic.wake_at <= now:
                toxic.on_wake(now)
            self._adopt_requests(toxic)

    def on_revert(self, now: float) -> None:
        for toxic in self._closing_toxics.values():
            toxic.on_revert(now)
            self._adopt_requests(toxic)

    def _adopt_requests(self, toxic: Toxic) -> None:
        """Take over the wake-up time of a call's toxic, and its request to end the connection."""
        self.wake_at = min(self.wake_at, toxic.wake_at)
        self.close_mode = self.close_mode or toxic.close_mode
        self.cut_mode = self.cut_mode or toxic.cut_mode
        toxic.cut_mode = None
