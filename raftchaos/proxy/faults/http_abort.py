"""The `http_abort` fault, which delivers only the beginning of a response.

After that beginning, the connection is reset or closed, the response stalls, or the response ends as if it were
complete.
"""

from __future__ import annotations

from typing import ClassVar, Final

from raftchaos.model.proxy_faults.http_abort import HttpAbortParameters
from raftchaos.proxy.commands import DOWNSTREAM, Ending
from raftchaos.proxy.delayline import NEVER
from raftchaos.proxy.editing import Edit
from raftchaos.proxy.events import Events
from raftchaos.proxy.heads import ResponseHead
from raftchaos.proxy.http1 import is_stream
from raftchaos.proxy.http1_messages import Exchange
from raftchaos.proxy.http_fault import Changes, ChangingFault, ResponseToxic
from raftchaos.proxy.toxic import Chunks, Client, Toxic

_ENDINGS: Final = {"reset": Ending.BREAK, "close": Ending.CLOSE}


class StallToxic(ResponseToxic):
    """Holds back the rest of a response until the fault is reverted.

    It uses `edit` only to select a response. The response itself passes unedited, and `shape` delays its tail.
    """

    __slots__ = ("_events", "_left", "_number", "_stalled")

    def __init__(self, fault: HttpAbort, position: int, client: Client) -> None:
        super().__init__(fault, position, client)
        self._number = -1  # The number of the exchange that was selected last.
        self._events = Events(0)
        self._left = 0
        self._stalled = False

    def edit(self, direction: int, exchange: Exchange, now: float) -> Edit | None:
        if super().edit(direction, exchange, now) is not None:
            self._number = exchange.number
            # The response head ends with an empty line, so it counts as one more event.
            self._events = Events(1 + (self.fault.changes.events or 0))
            self._left = self.fault.changes.keep or 0
        return None

    def shapes(self, direction: int) -> bool:
        return direction == DOWNSTREAM

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> Chunks:
        if self._stalled:
            return [(NEVER, data)]
        if exchange is None or exchange.number != self._number:
            return [(at, data)]
        event_bytes = self._events.take(data)
        kept_bytes = min(len(data), event_bytes + self._left)
        self._left -= kept_bytes - event_bytes
        if kept_bytes == len(data):
            return [(at, data)]
        self._stalled = True
        self.fault.effect.touch("responses")
        held_chunk = (NEVER, data[kept_bytes:])
        return [(at, data[:kept_bytes]), held_chunk] if kept_bytes > 0 else [held_chunk]

    def end(self, direction: int, at: float) -> float:
        return NEVER if self._stalled else at


class HttpAbort(ChangingFault):
    """Truncates responses after a number of body bytes or server-sent events."""

    type: ClassVar[str] = "http_abort"

    def __init__(self, parameters: HttpAbortParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.changes = Changes(
            keep=parameters.after_bytes, events=parameters.after_events, ending=_ENDINGS.get(parameters.ending)
        )
        self._stalls = parameters.ending == "stall"

    def fits(self, response: ResponseHead) -> bool:
        return self.changes.events is None or (is_stream(response) and response.length is None)

    def toxic(self, position: int, client: Client, now: float) -> Toxic | None:
        return StallToxic(self, position, client) if self._stalls else super().toxic(position, client, now)
