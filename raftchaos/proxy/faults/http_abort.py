"""The `http_abort` fault, which delivers only the beginning of a response.

The parameter `ending` decides what happens next: the connection is reset or closed, the response stalls, the
response ends as if it were complete, or a stream ends with the error event of a model provider.
"""

from typing import ClassVar, Final

from raftchaos.proxy.catalog.http_abort import HttpAbortParameters
from raftchaos.proxy.commands import DOWNSTREAM, CloseMode
from raftchaos.proxy.faults.base.http_edit import EditSpec, HttpEditFault, ResponseContentToxic
from raftchaos.proxy.protocols.http1.events import EventCountdown, ResponseScanner, has_events
from raftchaos.proxy.spec.provider_errors import provider_error_event
from raftchaos.proxy.toxics.delay_queue import NEVER
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.toxic import ClientInfo, TimedChunks, Toxic
from raftchaos.proxy.wire.http1 import RequestHead, ResponseHead, is_event_stream
from raftchaos.proxy.wire.http1_edits import DecodingEdit, Edit, content_codings

_CLOSE_MODES: Final = {"reset": CloseMode.FLUSH_AND_RESET, "close": CloseMode.CLOSE}


class StallToxic(ResponseContentToxic):
    """Holds back the rest of a response until the fault is reverted.

    The toxic uses `edit` only to select a response and to have it decoded. `shape` then forwards the beginning of the
    response and holds back the rest.
    """

    __slots__ = ("_bytes_left", "_events", "_is_stalled", "_selected_exchange")

    def __init__(self, fault: HttpAbort, connection_number: int, client: ClientInfo) -> None:
        super().__init__(fault, connection_number, client)
        self._selected_exchange = -1  # The number of the exchange that was selected last.
        self._events: EventCountdown | None = None
        self._bytes_left = 0
        self._is_stalled = False

    def edit(self, direction: int, exchange: Exchange, now: float) -> Edit | None:
        edit = super().edit(direction, exchange, now)
        if edit is None or exchange.response is None:
            return None
        self._selected_exchange = exchange.number
        event_count = 1 + (self.fault.edit_spec.keep_events or 0)  # The head counts as an event.
        self._events = EventCountdown(event_count, ResponseScanner(exchange.response))
        self._bytes_left = self.fault.edit_spec.keep_bytes or 0
        return DecodingEdit() if edit.needs_decoding and content_codings(exchange.response) else None

    def shapes(self, direction: int) -> bool:
        return direction == DOWNSTREAM

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        if self._is_stalled:
            return [(NEVER, data)]
        if self._events is None or exchange is None or exchange.number != self._selected_exchange:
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
    """Truncates responses after a number of body bytes or events."""

    type: ClassVar[str] = "http_abort"

    def __init__(self, parameters: HttpAbortParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        keep_events = (parameters.after_events or 0) if parameters.ending == "error" else parameters.after_events
        self.edit_spec = EditSpec(
            keep_bytes=parameters.after_bytes,
            keep_events=keep_events,
            close_mode=_CLOSE_MODES.get(parameters.ending),
            # The coding does not matter to a response that breaks off before its first byte.
            needs_decoding=bool(parameters.after_bytes or keep_events) or parameters.ending in ("complete", "error"),
        )
        self._stalls = parameters.ending == "stall"
        self._provider = parameters.provider
        self._error_status = parameters.status_code

    def edit_spec_for(self, request: RequestHead) -> EditSpec:
        if self._provider is None:
            return self.edit_spec
        path = request.target.partition(b"?")[0].decode("latin-1")
        event = provider_error_event(self._provider, self._error_status, path, self.edit_spec.keep_events or 0)
        return self.edit_spec._replace(final_event=event.encode())

    def applies_to(self, response: ResponseHead) -> bool:
        """Return whether the fault can truncate this response.

        Truncating after a number of events requires a stream without a declared length. The error events of providers
        exist only as server-sent events.
        """
        if self.edit_spec.keep_events is None:
            return True
        is_stream = has_events(response) if self._provider is None else is_event_stream(response)
        return is_stream and response.length is None

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        if self._stalls:
            return StallToxic(self, connection_number, client)
        return super().create_toxic(connection_number, client, now)
