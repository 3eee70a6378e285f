"""A gRPC client and server that exchange bytes through a proxy engine, without sockets."""

import contextlib
from collections.abc import Sequence
from typing import Any

import h2.events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.exceptions import StreamClosedError
from h2.settings import SettingCodes, Settings

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.toxics.toxic import TrafficFault
from tests.support.protocols.http_wire import split_at
from tests.support.proxy.engine_driver import EngineDriver


def message(data: bytes) -> bytes:
    """Return a gRPC message with its length prefix."""
    return b"\0" + len(data).to_bytes(4, "big") + data


class ReceivedCall:
    """The headers, data and trailers that one side of a call has received."""

    def __init__(self) -> None:
        self.head: dict[str, str] = {}
        self.trailers: dict[str, str] = {}
        self.data = b""
        self.ended = False
        self.reset: int | None = None

    @property
    def messages(self) -> list[bytes]:
        messages = []
        data = self.data
        while len(data) >= 5:
            size = int.from_bytes(data[1:5], "big")
            messages.append(data[5 : 5 + size])
            data = data[5 + size :]
        assert not data
        return messages


class GrpcDriver:
    """An h2 client and server with a proxy between them. Their bytes are split at `split_offsets`."""

    def __init__(
        self, *faults: TrafficFault, split_offsets: Sequence[int] = (), header_table_size: int | None = None
    ) -> None:
        self.driver = EngineDriver(list(faults))
        options = {"header_encoding": "utf-8", "validate_inbound_headers": True}
        self.client = H2Connection(H2Configuration(client_side=True, **options))
        self.service = H2Connection(H2Configuration(client_side=False, **options))
        if header_table_size is not None:
            self.client.local_settings = Settings(
                client=True, initial_values={SettingCodes.HEADER_TABLE_SIZE: header_table_size}
            )
        self.split_offsets = list(split_offsets)
        self.at_client: dict[int, ReceivedCall] = {}
        self.at_service: dict[int, ReceivedCall] = {}
        self._delivered_bytes = [0, 0]
        self.client.initiate_connection()
        self.service.initiate_connection()
        self.pump()

    def pump(self) -> None:
        """Transfer data in both directions until neither side has more to send."""
        while True:
            has_sent = False
            for direction, end in ((UPSTREAM, self.client), (DOWNSTREAM, self.service)):
                data = end.data_to_send()
                for piece in split_at(data, self.split_offsets):
                    self.driver.data(direction, piece)
                has_sent = has_sent or bool(data)
            if not self.deliver() and not has_sent:
                return

    def deliver(self) -> bool:
        """Deliver the proxy's output to both sides, and return whether there was any."""
        has_delivered = False
        for direction, end in ((UPSTREAM, self.service), (DOWNSTREAM, self.client)):
            data = self.driver.sent[direction][self._delivered_bytes[direction] :]
            self._delivered_bytes[direction] += len(data)
            has_delivered = has_delivered or bool(data)
            for event in end.receive_data(data) if data else ():
                self._record_event(end, self.at_service if direction == UPSTREAM else self.at_client, event)
        return has_delivered

    def _record_event(self, end: H2Connection, calls: dict[int, ReceivedCall], event: Any) -> None:
        stream = getattr(event, "stream_id", None)
        if not stream:
            return
        call = calls.setdefault(stream, ReceivedCall())
        if isinstance(event, (h2.events.RequestReceived, h2.events.ResponseReceived)):
            call.head = dict(event.headers)
        elif isinstance(event, h2.events.TrailersReceived):
            call.trailers = dict(event.headers)
        elif isinstance(event, h2.events.DataReceived):
            call.data += event.data
            if event.flow_controlled_length:
                end.increment_flow_control_window(event.flow_controlled_length)
                with contextlib.suppress(StreamClosedError):
                    end.increment_flow_control_window(event.flow_controlled_length, stream)
        elif isinstance(event, h2.events.StreamEnded):
            call.ended = True
        elif isinstance(event, h2.events.StreamReset):
            call.reset = event.error_code

    def begin(self, path: str = "/shop.Cart/Add", **metadata: str) -> int:
        stream = self.client.get_next_available_stream_id()
        head = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", "shop")]
        head += [("content-type", "application/grpc"), ("te", "trailers"), *metadata.items()]
        self.client.send_headers(stream, head)
        self.pump()
        return stream

    def send_messages(
        self, end: H2Connection, stream: int, *messages: bytes, last: bool = False, padding: int = 0
    ) -> None:
        for data in messages:
            remaining = message(data)
            while remaining:
                size = min(end.local_flow_control_window(stream) - padding - 1, end.max_outbound_frame_size - 300)
                assert size > 0, "the window stays shut"
                end.send_data(stream, remaining[:size], pad_length=padding or None)
                remaining = remaining[size:]
                self.pump()
        if last:
            end.end_stream(stream)
        self.pump()

    def respond(self, stream: int, *messages: bytes, status: str = "0") -> None:
        self.service.send_headers(stream, [(":status", "200"), ("content-type", "application/grpc"), ("x-n", "1")])
        self.send_messages(self.service, stream, *messages)
        self.service.send_headers(stream, [("grpc-status", status), ("x-end", "y")], end_stream=True)
        self.pump()

    def unary(self, path: str = "/shop.Cart/Add", data: bytes = b"q", **metadata: str) -> ReceivedCall:
        """Make a unary call that the server echoes, and return what the client received."""
        stream = self.begin(path, **metadata)
        client_call = self.at_client.setdefault(stream, ReceivedCall())
        if not client_call.ended:
            self.send_messages(self.client, stream, data, last=True)
        else:
            self.client.reset_stream(stream)
            self.pump()
        server_call = self.at_service.get(stream)
        if server_call is not None and server_call.ended:
            assert server_call.messages == [data]
            self.respond(stream, data)
        return client_call


def is_intact_echo(call: ReceivedCall, data: bytes) -> bool:
    return call.messages == [data] and call.trailers == {"grpc-status": "0", "x-end": "y"} and call.head["x-n"] == "1"
