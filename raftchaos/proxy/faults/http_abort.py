"""The `http_abort` fault, which delivers only the beginning of a response.

The parameter `ending` decides what happens next: the connection is reset or closed, the response stalls, or the
response ends as if it were complete.

A *toxic* holds the state of the fault on one connection, and its methods are called as traffic passes. An *exchange* is
a request with its response.
"""

from __future__ import annotations

from typing import ClassVar, Final

from raftchaos.model.faults.proxy.http_abort import HttpAbortParameters
from raftchaos.proxy.engine.commands import DOWNSTREAM, CloseMode
from raftchaos.proxy.engine.delay_queue import NEVER
from raftchaos.proxy.engine.toxic import ClientInfo, TimedChunks, Toxic
from raftchaos.proxy.faults.base import EditSpec, HttpEditFault, ResponseEditToxic
from raftchaos.proxy.protocols.http1.framing import Exchange
from raftchaos.proxy.protocols.http1.parser import ResponseHead, is_event_stream
from raftchaos.proxy.protocols.http1.rewrite import Edit
from raftchaos.proxy.protocols.http1.sse import EventCountdown

_CLOSE_MODES: Final = {"reset": CloseMode.FLUSH_AND_RESET, "close": CloseMode.CLOSE}


class StallToxic(ResponseEditToxic):
    """Holds back the rest of a response until the fault is reverted.

    The toxic uses `edit` only to select a response, and does not change that response. `shape` then forwards the
    beginning of the response and holds back the rest.
    """

    __slots__ = ("_bytes_left", "_events", "_is_stalled", "_selected_exchange")

    def __init__(self, fault: HttpAbort, connection_number: int, client: ClientInfo) -> None:
        super().__init__(fault, connection_number, client)
        self._selected_exchange = -1  # The number of the exchange that was selected last.
        self._events = EventCountdown(0)
        self._bytes_left = 0
        self._is_stalled = False

    def edit(self, direction: int, exchange: Exchange, now: float) -> Edit | None:
        if super().edit(direction, exchange, now) is not None:
            self._selected_exchange = exchange.number
            # `EventCountdown` counts server-sent events by the empty line that ends each. The response head also ends
            # with an empty line, so add 1 for the head.
            self._events = EventCountdown(1 + (self.fault.edit_spec.keep_events or 0))
            self._bytes_left = self.fault.edit_spec.keep_bytes or 0
        return None

    def shapes(self, direction: int) -> bool:
        return direction == DOWNSTREAM

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        if self._is_stalled:
            return [(NEVER, data)]
        if exchange is None or exchange.number != self._selected_exchange:
            return [(at, data)]
        event_bytes = self._events.consume(data)
        kept_bytes = min(len(data), event_bytes + self._bytes_left)
        self._bytes_left -= kept_bytes - event_bytes
        if kept_bytes == len(data):
            return [(at, data)]
        self._is_stalled = True
        self.fault.effect.add_affected("responses")
        held_chunk = (NEVER, data[kept_bytes:])
        return [(at, data[:kept_bytes]), held_chunk] if kept_bytes > 0 else [held_chunk]

    def eof_due_at(self, direction: int, at: float) -> float:
        return NEVER if self._is_stalled else at


class HttpAbort(HttpEditFault):
    """Truncates responses after a number of body bytes or server-sent events."""

    type: ClassVar[str] = "http_abort"

    def __init__(self, parameters: HttpAbortParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.edit_spec = EditSpec(
            keep_bytes=parameters.after_bytes,
            keep_events=parameters.after_events,
            close_mode=_CLOSE_MODES.get(parameters.ending),
        )
        self._stalls = parameters.ending == "stall"

    def applies_to(self, response: ResponseHead) -> bool:
        """Return whether the fault can truncate this response.

        Truncating after a number of events requires a stream of server-sent events without a declared length.
        """
        return self.edit_spec.keep_events is None or (is_event_stream(response) and response.length is None)

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        if self._stalls:
            return StallToxic(self, connection_number, client)
        return super().create_toxic(connection_number, client, now)
