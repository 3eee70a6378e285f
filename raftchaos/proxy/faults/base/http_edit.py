"""The base classes of faults that edit HTTP requests or responses in transit."""

import sys
from collections.abc import Sequence
from typing import Any, ClassVar, NamedTuple

from raftchaos.proxy.commands import DOWNSTREAM, CloseMode
from raftchaos.proxy.faults.base.http import HttpFault, HttpToxic
from raftchaos.proxy.protocols.http1.events import ContentScanner, EventCountdown
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.hash_random import ByteCorruptor
from raftchaos.proxy.toxics.toxic import ClientInfo, FaultResponse, Toxic
from raftchaos.proxy.wire.http1 import RequestHead, ResponseHead, reason_phrase, request_body, response_body
from raftchaos.proxy.wire.http1_edits import Edit, MutableHead


class EditSpec(NamedTuple):
    """The changes that a fault makes to an HTTP message."""

    status: int | None = None
    set_headers: Sequence[tuple[bytes, bytes]] = ()
    """The headers to set, as names and values. They replace existing headers of the same name."""
    remove_headers: Sequence[bytes] = ()
    body: bytes | None = None
    keep_bytes: int | None = None
    """The number of body bytes to deliver, or None for all."""
    keep_events: int | None = None
    """The number of events to deliver before `keep_bytes` starts counting."""
    close_mode: CloseMode | None = None
    """The way to close the connection after truncating the body.

    If None, the connection stays open, and the truncated message is framed as if it were complete.
    """
    corrupt_rate: float | None = None
    """The share of body bytes to corrupt, or None for no corruption. If set, the first byte is always corrupted."""
    final_event: bytes = b""
    """The content to send in place of the truncated rest of a stream of events."""
    needs_decoding: bool = False
    """Whether the changes refer to the content of a compressed body, so that it has to be decoded."""


class SpecifiedEdit(Edit):
    """Applies an `EditSpec` to one message, and counts the message as affected if it actually changes."""

    def __init__(self, toxic: HttpToxic[Any], spec: EditSpec, direction: int, exchange: Exchange) -> None:
        super().__init__()
        self._call = exchange.call
        self.reads_body = (spec.body, spec.keep_bytes, spec.corrupt_rate) != (None, None, None)
        self.needs_decoding = spec.needs_decoding and self.reads_body and spec.body is None
        self._toxic = toxic
        self._spec = spec
        self._counter = "responses" if direction == DOWNSTREAM else "requests"
        self._has_changed = False
        # The first bytes of the original body. Just enough are kept to detect whether the replacement differs.
        self._original_prefix = b""
        self._bytes_left = sys.maxsize if spec.keep_bytes is None else spec.keep_bytes
        self._events: EventCountdown | None = None
        if spec.keep_events and exchange.response is not None:
            self._events = EventCountdown(spec.keep_events, ContentScanner.for_response(exchange.response))
        self._corruptor = ByteCorruptor(spec.corrupt_rate or 0, "bitFlips", toxic.fault.seed, *toxic.request_id)
        self._corruptor.corrupt_next_byte()

    def edit_head(self, head: MutableHead) -> None:
        spec = self._spec
        if spec.status is not None:
            start_line = f"HTTP/1.1 {spec.status} {reason_phrase(spec.status)}".encode("ascii")
            status_code_slice = slice(len("HTTP/1.1 "), len("HTTP/1.1 200"))
            self._record_change(start_line[status_code_slice] != head.start_line[status_code_slice])
            head.start_line = start_line
        for name in spec.remove_headers:
            self._record_change(head.remove(name))
        for name, value in spec.set_headers:
            self._record_change(head.values(name) != [value])
            head.set(name, value)
        if spec.body is not None:
            head.remove_body_specific_headers()
            head.set_length(len(spec.body))
        if spec.keep_bytes is not None and spec.close_mode is None and head.length is not None:
            head.set_length(min(spec.keep_bytes, head.length))
        if self._counter == "responses" and (self.reads_body or self._has_changed):
            self._toxic.fault.add_name_header(head)
        if not self.reads_body and not self._has_changed:
            self._toxic.fault.count_unaffected()  # An unchanged message is counted like an unselected one.

    def body_prefix(self) -> bytes:
        """Return the replacement body, if any. It is sent first, and `edit_body` then drops the original body."""
        return self._truncate_and_corrupt(self._spec.body or b"")

    def edit_body(self, data: bytes) -> bytes:
        replacement = self._spec.body
        if replacement is None:
            return self._truncate_and_corrupt(data)
        self._original_prefix += data[: len(replacement) + 1 - len(self._original_prefix)]
        self._record_change(not replacement.startswith(self._original_prefix))
        return b""

    def on_body_end(self) -> None:
        self._record_change(self._original_prefix != (self._spec.body or b""))
        if self.reads_body and not self._has_changed:
            # An unchanged message is counted like an unselected one.
            self._toxic.fault.count_unaffected()

    def _truncate_and_corrupt(self, data: bytes) -> bytes:
        """Truncate and corrupt the next piece of the body as the spec requires, and return the result."""
        spec = self._spec
        if self.discards_rest:
            return b""
        is_reverted = self._toxic.is_reverted
        is_spared = is_reverted and (spec.close_mode is not None or bool(spec.final_event))
        event_bytes = 0 if self._events is None else self._events.consume(data)
        if len(data) - event_bytes > self._bytes_left and not is_spared:
            data = data[: event_bytes + self._bytes_left] + spec.final_event
            self.close_mode = spec.close_mode
            self.discards_rest = True
            self._record_change()
        self._bytes_left -= len(data) - event_bytes
        if spec.corrupt_rate is None or is_reverted or not data:
            return data
        self._record_change()
        corrupted_data, _ = self._corruptor.apply(data)
        return corrupted_data

    def _record_change(self, is_different: bool = True) -> None:
        if is_different and not self._has_changed:
            self._has_changed = True
            self._toxic.fault.effect.add_affected(self._counter)
            if (calls := self._toxic.client.calls) is not None:
                calls.mark_affected(self._call, self._toxic)


class HttpEditFault(HttpFault):
    """A fault that edits either the responses or the requests that it selects."""

    edit_spec: EditSpec
    direction = DOWNSTREAM

    def applies_to(self, response: ResponseHead) -> bool:
        """Return whether the fault can edit this kind of response."""
        return True

    def edit_spec_for(self, request: RequestHead) -> EditSpec:
        """Return the changes for the exchange that has this request."""
        return self.edit_spec

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        if self.direction != DOWNSTREAM:
            return HttpEditToxic(self, connection_number, client)
        toxic_class = ResponseContentToxic if self.edit_spec.needs_decoding else ResponseEditToxic
        return toxic_class(self, connection_number, client)


class HttpEditToxic(HttpToxic[HttpEditFault]):
    """Edits the selected HTTP messages of one connection."""

    __slots__ = ()

    def edit(self, direction: int, exchange: Exchange, now: float) -> Edit | None:
        fault = self.fault
        response = exchange.response
        if direction != fault.direction or fault.skips_call(exchange.call):
            return None
        if response is not None and not (fault.match.matches_response(response.status) and fault.applies_to(response)):
            fault.count_unmatched()
            return None
        if not self.selects(exchange):
            return None
        spec = fault.edit_spec_for(exchange.head)
        body = request_body(exchange.head) if response is None else response_body(response, exchange.head.method)
        if body is None:
            # A message without a body gets one only along with a new status, as when a 204 becomes an error.
            gains_body = spec.status is not None and exchange.head.method != "HEAD"
            new_body = (spec.body or b"") if gains_body else None
            spec = spec._replace(body=new_body, keep_bytes=None, corrupt_rate=None)
        return SpecifiedEdit(self, spec, direction, exchange)


class ResponseEditToxic(HttpEditToxic):
    """Edits only responses, so the engine need not buffer request heads."""

    __slots__ = ()

    acts_on_requests: ClassVar[bool] = False
    acts_on_responses: ClassVar[bool] = True


class ResponseContentToxic(ResponseEditToxic):
    """Edits the decoded content of responses. It sees the requests too, because they determine the coding."""

    __slots__ = ()

    acts_on_requests: ClassVar[bool] = True

    def on_request(self, exchange: Exchange, now: float) -> FaultResponse | None:
        if self.fault.edit_spec.needs_decoding:
            self.request_decodable_response(exchange)
        return None
