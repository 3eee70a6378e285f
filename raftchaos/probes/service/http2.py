"""Reads the calls of a connection in HTTP/2 without TLS, which includes gRPC. It may be older than the observation.

A call is timed from the end of its request to its status or, in gRPC, to its first message. It is counted then, and
the count is corrected if the call fails later. Calls that began before the observation are left out.

A route must not depend on the age of a connection, or it would lose its clients when they reconnect. So it has a path
only if the client spells that out in every request. A path in the header table gives the port's unnamed route.

A subscription in gRPC may get nothing for hours, not even a status. So a gRPC call counts as pending only if it has a
short deadline, or if its method has been seen to finish.
"""

import re
from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from typing import Final

from raftchaos.probes.service import grpc_calls
from raftchaos.probes.service.frames import Frame, FrameFinder
from raftchaos.probes.service.grpc_calls import Outcome, StatusReader
from raftchaos.probes.service.header_table import Field, PartialDecoder
from raftchaos.probes.service.ledger import Ending, Request, RouteCounts, ending_of_status, has_whole_page
from raftchaos.probes.service.reader import Reader, ServedPort
from raftchaos.probes.service.routes import METHODS, PATH
from raftchaos.proxy.wire.http2 import DATA, END_STREAM, GOAWAY, HEADERS, REFUSED_STREAM, RST_STREAM

_PSEUDO_FIELDS: Final = 4
_STATUS: Final = re.compile(rb"[1-9][0-9][0-9]")
_METHODS_WITH_PAGES: Final = (b"GET", b"POST")
_MAX_STREAM: Final = 2**31 - 1
_MAX_SHORT_METHODS: Final = 256
_UPGRADED_STREAM: Final = 1

_Method = bytes | tuple[int | None, ...]
"""What tells a gRPC method from others: its path, or else the entries of the header table among which that is."""


@dataclass(slots=True)
class _Call:
    route: str
    method: _Method = b""
    has_short_deadline: bool = False
    has_page: bool = False
    """Whether the body of a successful response is the content that was asked for."""
    is_grpc: bool | None = None
    """None until the request's data, or its end, has shown it."""
    request: Request | None = None
    """None while the client is still sending."""
    has_status: bool = False
    counted_as: Outcome | None = None
    counted_in: RouteCounts | None = None
    body_bytes: int = 0
    first_message_bytes: int | None = None


class Http2Reader(Reader):
    """Follows all streams of a connection. It takes a share of the port's `quota` until it is forgotten."""

    __slots__ = ("_calls", "_decoders", "_finders", "_last_stream", "_port", "_short_methods", "_statuses")

    def __init__(self, port: ServedPort) -> None:
        port.is_http2 = True
        port.quota.connections -= 1
        self._port = port
        self._finders = (FrameFinder(), FrameFinder())
        self._decoders = [PartialDecoder(), PartialDecoder()]
        """Like the finders, one for the client and one for the service."""
        self._statuses = StatusReader()
        self._short_methods: set[Hashable] = set()
        """The methods that were seen to finish, and whose paths are unknown."""
        self._calls: dict[int, _Call] = {}
        self._last_stream = _MAX_STREAM
        """The last stream that the service will handle, according to its GOAWAY."""

    def adopt(self, request: Request, *, has_page: bool) -> None:
        """Take over the request in HTTP/1 that asked for the upgrade (RFC 7540, 3.2)."""
        self._port.quota.calls -= 1
        self._calls[_UPGRADED_STREAM] = _Call(request.route, has_page=has_page, is_grpc=False, request=request)

    def on_data(self, is_sent: bool, new_bytes: int, size: int, data: bytes, now: float) -> Reader:
        for frame in self._finders[is_sent].feed(new_bytes, size, data):
            if frame is None:
                self._on_gap(is_sent)
            elif frame.kind == DATA:
                self._on_body(frame, is_sent, now)
            elif frame.kind == RST_STREAM:
                self._on_reset(frame, is_sent, now)
            elif frame.kind == GOAWAY:
                if is_sent:
                    self._on_goaway(frame, now)
            elif (fields := self._decoders[is_sent].decode(frame.payload)) is None:
                self._on_gap(is_sent)
            elif frame.kind == HEADERS and is_sent:
                self._on_response(frame, fields, now)
            elif frame.kind == HEADERS:
                self._on_request(frame, fields, now)
        return self

    def on_close(self, is_sent: bool, is_reset: bool, has_client_ended: bool, now: float) -> None:
        for stream in list(self._calls):
            if has_client_ended:
                self._abandon(self._remove(stream), now)
            else:
                self._count(self._remove(stream), Outcome(Ending.CUT_OFF), now)

    def forget(self) -> None:
        self._forget_calls()
        self._port.quota.connections += 1

    # ---- The client's frames

    def _on_request(self, frame: Frame, fields: Sequence[Field], now: float) -> None:
        call = self._calls.get(frame.stream)
        if call is None:
            pseudo_fields = {field.name: field for field in fields[:_PSEUDO_FIELDS]}
            # Trailers and tunnels have no scheme. The static table has the usual ones.
            if b":scheme" not in pseudo_fields or frame.stream > self._last_stream:
                return
            if self._port.quota.calls <= 0:
                self._port.has_missed_requests = True
                return
            method = pseudo_fields.get(b":method")
            path = pseudo_fields.get(b":path")
            call = _Call(
                route=self._route(method, path),
                method=path.value if path and path.value else tuple(field.entry for field in fields[:_PSEUDO_FIELDS]),
                has_short_deadline=grpc_calls.has_short_deadline(fields),
                has_page=method is not None and method.value in _METHODS_WITH_PAGES,
            )
            self._port.is_http = True
            self._port.quota.calls -= 1
            self._calls[frame.stream] = call
        if frame.flags & END_STREAM:
            self._on_request_end(call, now)

    def _route(self, method: Field | None, path: Field | None) -> str:
        verb = method.value if method and method.entry is None else None
        target = path.value if path and path.entry is None else None
        if verb and target and verb in METHODS and (bare_path := PATH.match(target)):
            return self._port.route_names.name(verb, bare_path[0])
        return self._port.route_names.admit(self._port.unnamed_route)

    def _on_request_end(self, call: _Call, now: float) -> None:
        if call.request is not None or call.counted_as is not None:
            return
        call.is_grpc = bool(call.is_grpc)
        call.request = self._port.requests.begin(call.route, now)
        if call.is_grpc and not (call.has_short_deadline or call.method in self._short_methods_like(call.method)):
            self._port.requests.forget(call.request)

    def _short_methods_like(self, method: _Method) -> set[Hashable]:
        return self._port.short_methods if isinstance(method, bytes) else self._short_methods

    # ---- The service's frames

    def _on_response(self, frame: Frame, fields: Sequence[Field], now: float) -> None:
        call = self._calls.get(frame.stream)
        if call is None or not fields:
            return
        is_last = bool(frame.flags & END_STREAM)
        are_trailers = call.has_status
        if not are_trailers:
            name, status, _ = fields[0]
            if name in (b":status", None) and status and _STATUS.fullmatch(status):
                if status.startswith(b"1"):
                    return
                outcome = Outcome(ending_of_status(status))
                call.has_page &= has_whole_page(status)
            else:
                # The static table has 200, so the status is another, but it may be 201 as well as 503.
                outcome = Outcome(Ending.DECLINED, is_verified=False)
            call.has_status = True
            if outcome.ending is not Ending.SUCCESS:
                self._count(self._remove(frame.stream), outcome, now)
                return
            if not call.is_grpc:
                self._count(call, outcome, now)
        if not is_last:
            return
        if call.is_grpc or (call.is_grpc is None and not call.body_bytes):
            self._finish(frame.stream, self._statuses.outcome(fields, call.body_bytes, call.first_message_bytes), now)
        else:
            is_verified = not are_trailers or all(field.name is not None for field in fields)
            self._finish(frame.stream, grpc_calls.named_outcome(fields) or Outcome(Ending.SUCCESS, is_verified), now)

    def _on_goaway(self, frame: Frame, now: float) -> None:
        self._last_stream = int.from_bytes(frame.payload[:4])
        has_error = any(frame.payload[4:8])
        for stream in [stream for stream in self._calls if stream > self._last_stream]:
            call = self._remove(stream)
            if has_error:
                self._count(call, Outcome(Ending.CUT_OFF), now)
            elif call.request is not None:
                self._port.requests.forget(call.request)  # The client repeats it on another connection.

    # ---- Frames of both

    def _on_body(self, frame: Frame, is_sent: bool, now: float) -> None:
        call = self._calls.get(frame.stream)
        if call is None:
            return
        if not is_sent:
            if call.is_grpc is None and frame.length:
                call.is_grpc = grpc_calls.message_bytes(frame.payload) is not None
            if frame.flags & END_STREAM:
                self._on_request_end(call, now)
            return
        if call.is_grpc and not call.body_bytes:
            call.first_message_bytes = grpc_calls.message_bytes(frame.payload)
        call.body_bytes += frame.length
        if frame.flags & END_STREAM:
            # gRPC-Web and Connect have messages like those of gRPC, but their status is within the body.
            self._finish(frame.stream, Outcome(Ending.SUCCESS, is_verified=not call.is_grpc), now)
        elif call.counted_as is None:
            self._count(call, Outcome(Ending.SUCCESS), now)

    def _on_reset(self, frame: Frame, is_sent: bool, now: float) -> None:
        if frame.stream not in self._calls:
            return
        call = self._remove(frame.stream)
        if is_sent:
            is_refused = int.from_bytes(frame.payload) == REFUSED_STREAM  # The client may safely repeat the call.
            self._count(call, Outcome(Ending.DECLINED if is_refused else Ending.CUT_OFF), now)
        else:
            self._abandon(call, now)

    def _on_gap(self, is_sent: bool) -> None:
        """Start afresh. The missed frames may have ended any call, and may have added to the header table."""
        self._port.has_missed_requests |= bool(self._calls)
        self._forget_calls()
        self._decoders[is_sent] = PartialDecoder()
        if is_sent:
            self._statuses = StatusReader()
        else:
            self._short_methods.clear()

    # ---- Counts

    def _finish(self, stream: int, outcome: Outcome, now: float) -> None:
        """Count a call whose response is complete."""
        call = self._remove(stream)
        request = call.request
        is_short = request is not None and now - request.began_at <= grpc_calls.SHORT_CALL_SECONDS
        self._count(call, outcome, now)
        if outcome.ending is not Ending.SUCCESS or (call.is_grpc and not is_short):
            return
        if call.has_page:
            self._port.requests.add_body(call.route, call.body_bytes)
        short_methods = self._short_methods_like(call.method)
        if call.is_grpc and call.body_bytes and len(short_methods) < _MAX_SHORT_METHODS:
            short_methods.add(call.method)

    def _abandon(self, call: _Call, now: float) -> None:
        """Count a call whose client has left. That is the usual end of a subscription."""
        if call.counted_as is not None:
            self._count(call, Outcome(call.counted_as.ending, is_verified=False), now)
        elif call.request in self._port.requests.pending:
            self._count(call, Outcome(Ending.ABANDONED), now)

    def _count(self, call: _Call, outcome: Outcome, now: float) -> None:
        """Count a call, or correct its count."""
        ledger = self._port.requests
        if call.counted_as is None or call.counted_in is None:
            request = call.request or ledger.begin(call.route, now)
            was_awaited = request in ledger.pending
            call.counted_in = ledger.end(request, outcome.ending, now if was_awaited else request.began_at)
        elif outcome.ending is not call.counted_as.ending:
            call.counted_in.endings[call.counted_as.ending] -= 1  # This has no effect if that second was reported.
            ledger.routes[call.route].endings[outcome.ending] += 1
        call.counted_as = outcome
        if not outcome.is_verified:
            ledger.routes[call.route].unverified += 1

    def _remove(self, stream: int) -> _Call:
        self._port.quota.calls += 1
        return self._calls.pop(stream)

    def _forget_calls(self) -> None:
        for stream in list(self._calls):
            if (request := self._remove(stream).request) is not None:
                self._port.requests.forget(request)
