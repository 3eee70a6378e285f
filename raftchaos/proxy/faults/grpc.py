"""The `grpc` fault, which fails gRPC calls with a status, aborts them after some messages, or delays them.

It needs to read the HTTP/2 traffic, so either the connection must be unencrypted or the proxy must terminate TLS.
"""

from typing import ClassVar

from raftchaos.proxy.calls.call import CallDescription
from raftchaos.proxy.catalog.grpc import DEFAULT_DELAY_MS, GrpcParameters, grpc_status_number
from raftchaos.proxy.faults.base.http import HttpFault
from raftchaos.proxy.results.calls import CallProtocol
from raftchaos.proxy.toxics.hash_random import draw
from raftchaos.proxy.toxics.http2_stream import Http2Stream, StreamAction
from raftchaos.proxy.toxics.toxic import DIRECTIONS, ClientInfo, Toxic
from raftchaos.proxy.wire.http1_edits import FAULT_NAME_HEADER
from raftchaos.proxy.wire.http2 import HeaderList


class GrpcAction(StreamAction):
    """The action of the fault on one call."""

    __slots__ = ("_call_id", "_last_counted_message", "_toxic")

    def __init__(self, toxic: GrpcToxic, call_id: tuple[int, int]) -> None:
        fault = toxic.fault
        replies_immediately = fault.action == "status" and not fault.delays
        # The base class takes the directions whose messages are counted or delayed. An immediate reply needs none.
        super().__init__(() if replies_immediately else fault.directions)
        self._toxic = toxic
        self._call_id = call_id
        # For each direction, the index of the last message that was counted as delayed. This prevents double counting.
        self._last_counted_message = [-1, -1]
        self.replies_locally = fault.action == "status"
        self.delays_messages = fault.delays
        self.truncate_after_messages = fault.after_messages if fault.action == "abort" else 0
        self.trailers = fault.trailers
        self.fault_name_headers = fault.fault_name_headers if self.delays_messages else []

    @property
    def fault_ended(self) -> bool:
        return self._toxic.is_reverted

    def due_time(self, direction: int, message_index: int, now: float) -> float:
        fault = self._toxic.fault
        delay = fault.draw_delay(*self._call_id, direction, message_index)
        if delay and message_index > self._last_counted_message[direction]:
            self._last_counted_message[direction] = message_index
            fault.effect.add_affected("messages")
            fault.effect.add_delay(delay)
        return now + delay

    def on_terminated(self) -> None:
        self._toxic.fault.effect.add_affected("calls")


class GrpcToxic(Toxic):
    """Selects the gRPC calls of one connection."""

    __slots__ = ("_call_number", "_client", "_connection_number", "fault")

    acts_on_streams: ClassVar[bool] = True

    def __init__(self, fault: Grpc, connection_number: int, client: ClientInfo) -> None:
        super().__init__()
        self.fault = fault
        self._connection_number = connection_number
        self._client = client
        self._call_number = -1

    def on_unsupported_traffic(self, kind: str, count: int = 1) -> None:
        if kind != "skipped_http2":  # Other HTTP faults skip HTTP/2, but this fault acts on it.
            self.fault.effect.add(kind, count)

    def on_stream(self, stream: Http2Stream, *, can_intercept: bool) -> StreamAction | None:
        fault = self.fault
        if fault.skips_call(stream.call):
            return None
        if not stream.is_grpc:
            fault.count_unmatched()
            return None
        if fault.action == "status" and not can_intercept:
            return None  # The service has already received the call, so it is too late to reply in its place.
        self._call_number += 1
        if not fault.selects_request(self._connection_number, self._call_number, self._client, stream):
            return None
        return GrpcAction(self, (self._connection_number, self._call_number))


class Grpc(HttpFault):
    """Fails, aborts or delays calls. `probability` is the share of calls that it affects."""

    type: ClassVar[str] = "grpc"

    def __init__(self, parameters: GrpcParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.action = parameters.action
        self.delays = self.action == "delay" or (self.action == "status" and bool(parameters.delay_ms))
        """Whether the fault delays messages. The action "status" does so only if `delay_ms` is set."""
        self.after_messages = parameters.after_messages
        self._delay_seconds = (DEFAULT_DELAY_MS if parameters.delay_ms is None else parameters.delay_ms) / 1000
        self._jitter_seconds = parameters.jitter_ms / 1000
        self.directions = DIRECTIONS[parameters.direction]
        self.fault_name_headers: HeaderList = (
            [(FAULT_NAME_HEADER.lower(), self.type.encode())] if self.sends_name_header else []
        )
        """The response headers that identify this fault. It is empty unless `addFaultHeader` is set."""
        default_status = None if self.action == "abort" else "UNAVAILABLE"
        status = parameters.status or default_status
        self.trailers = None if status is None else self._status_trailers(status, parameters.message)
        """The trailers with which to end a call, or None to reset the call's stream instead."""

    def can_affect(self, call: CallDescription) -> bool:
        return call.protocol is CallProtocol.GRPC

    def _status_trailers(self, status: str | int, message: str) -> HeaderList:
        return [
            (b"grpc-status", b"%d" % grpc_status_number(status)),
            (b"grpc-message", percent_encode(message)),
            *self.fault_name_headers,
        ]

    def draw_delay(self, *decision_id: int) -> float:
        """Return the delay in seconds for the message that `decision_id` identifies. It is never negative."""
        if not self._jitter_seconds:
            return self._delay_seconds
        return max(0.0, self._delay_seconds + self._jitter_seconds * (2 * draw(self.seed, *decision_id) - 1))

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        return GrpcToxic(self, connection_number, client)


def percent_encode(text: str) -> bytes:
    """Encode a `grpc-message` value: UTF-8, with %XX for the percent sign and all bytes outside printable ASCII."""
    return b"".join(
        bytes([byte]) if 0x20 <= byte <= 0x7E and byte != 0x25 else b"%%%02X" % byte for byte in text.encode()
    )
