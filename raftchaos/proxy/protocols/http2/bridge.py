"""A bridge from HTTP/1.1 to an upstream server that speaks only HTTP/2 (RFC 9113, 8).

The bridge sits between the upstream socket and the proxy's endpoint, which would otherwise use that socket directly.
The endpoint and the rest of the proxy see an HTTP/1.1 connection. HTTP/1.1 clients can therefore reach the server, and
all HTTP faults apply.
"""

import asyncio
import struct
from typing import Any, Final, cast

import h11

from raftchaos.common import limits
from raftchaos.proxy.wire import http2 as http2_codec
from raftchaos.proxy.wire.http1 import reason_phrase
from raftchaos.proxy.wire.http2 import Frame, HeaderList, Http2ParseError

_CONNECTION_SPECIFIC_HEADERS: Final = frozenset(
    b"connection host http2-settings keep-alive proxy-connection te transfer-encoding upgrade".split()
)
"""The header fields that are not forwarded over HTTP/2 (RFC 9113, 8.2.2)."""
_ACK: Final = 0x1
_SETTINGS_ENABLE_PUSH = 2
_SETTINGS_INITIAL_WINDOW_SIZE = 4
_DEFAULT_WINDOW_BYTES: Final = 65_535
_RECEIVE_WINDOW_BYTES: Final = 1024 * 1024
_MAX_BUFFERED_BYTES: Final = 2 * limits.MAX_DELAYED_BYTES
"""The limit on the total size of the data buffered for the client and for the server.

Without this limit, a server could exhaust the proxy's memory. It could send pings and never read the acknowledgments,
or send many one-byte HPACK table references that each decode to a long header field.
"""


class Http2Bridge(asyncio.Protocol):
    """Translates one request at a time from HTTP/1.1 to HTTP/2, and its response back.

    The bridge is both the asyncio protocol of the HTTP/2 socket and the transport of the HTTP/1.1 endpoint.
    """

    def __init__(self, endpoint: asyncio.Protocol, transport: asyncio.Transport) -> None:
        self._endpoint = endpoint
        self._transport = transport
        # In h11's terms, the bridge is the server: `our_state` describes the response, and `their_state` the request.
        self._http1 = h11.Connection(h11.SERVER)
        self._frame_reader = http2_codec.FrameReader()
        self._header_decoder = http2_codec.HeaderBlockDecoder()
        # The ID of the current stream. Each request adds 2, so the first ID is 1.
        self._stream_id = -1
        self._initial_window = _DEFAULT_WINDOW_BYTES
        # The flow-control windows for sending, by stream ID. ID 0 is the window of the whole connection.
        self._send_windows = {0: _DEFAULT_WINDOW_BYTES}
        self._unsent_body = b""  # The part of the request body that does not fit into the windows yet.
        self._goaway_received = False
        self._socket_full = False
        self._endpoint_paused = False

    def __getattr__(self, name: str) -> Any:
        """Delegate all other transport methods to the socket's transport."""
        return getattr(self._transport, name)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        settings = http2_codec.encode_frame(
            http2_codec.SETTINGS,
            0,
            0,
            struct.pack(">HIHI", _SETTINGS_ENABLE_PUSH, 0, _SETTINGS_INITIAL_WINDOW_SIZE, _RECEIVE_WINDOW_BYTES),
        )
        self._transport.write(
            http2_codec.PREFACE + settings + http2_codec.window_update_frame(0, _RECEIVE_WINDOW_BYTES)
        )
        self._endpoint.connection_made(cast(asyncio.Transport, self))

    def connection_lost(self, exc: Exception | None) -> None:
        self._endpoint.connection_lost(exc)

    def eof_received(self) -> None:
        self._endpoint.eof_received()

    def pause_writing(self) -> None:
        self._socket_full = True

    def resume_writing(self) -> None:
        self._socket_full = False
        self._send_request()

    # ---- Requests

    def write(self, data: bytes) -> None:
        """Accept HTTP/1.1 request bytes from the endpoint."""
        if data:
            self._http1.receive_data(data)
            self._send_request()

    def _send_request(self) -> None:
        """Send as much of the current request as flow control allows. Pause the endpoint while no more can be sent."""
        must_pause = True
        try:
            while not self._transport.is_closing() and self._flush_body():
                event = self._http1.next_event()
                if event is h11.NEED_DATA or event is h11.PAUSED:
                    must_pause = event is h11.PAUSED or self._socket_full
                    break
                self._translate_request_event(event)
        except h11.ProtocolError:
            self._transport.abort()
        if must_pause != self._endpoint_paused:
            self._endpoint_paused = must_pause
            if must_pause:
                self._endpoint.pause_writing()
            else:
                self._endpoint.resume_writing()

    def _translate_request_event(self, event: object) -> None:
        if isinstance(event, h11.Request):
            # Streams that a client opens have odd IDs.
            self._stream_id += 2
            self._send_windows[self._stream_id] = self._initial_window
            headers = dict(event.headers)
            pseudo_headers = [(b":method", event.method), (b":scheme", b"https"), (b":path", event.target)]
            pseudo_headers.append((b":authority", headers.get(b"host", b"")))
            has_no_body = b"transfer-encoding" not in headers and not int(headers.get(b"content-length", 0))
            fields = pseudo_headers + [
                (name, value) for name, value in event.headers if name not in _CONNECTION_SPECIFIC_HEADERS
            ]
            self._transport.write(http2_codec.encode_header_block(self._stream_id, fields, end=has_no_body))
            if has_no_body:
                del self._send_windows[self._stream_id]
        elif isinstance(event, h11.Data):
            self._unsent_body = bytes(event.data)
        else:
            # The event is the end of the request.
            if self._send_windows.pop(self._stream_id, None) is not None:
                self._transport.write(http2_codec.encode_data_frames(self._stream_id, b"", end=True))
            self._start_next_cycle()

    def _flush_body(self) -> bool:
        """Send as much of the buffered body as the windows allow, and return whether all of it has been sent."""
        if self._stream_id not in self._send_windows:  # The stream is closed for sending.
            self._unsent_body = b""
        elif part := self._unsent_body[: max(0, min(self._send_windows.values()))]:
            self._transport.write(http2_codec.encode_data_frames(self._stream_id, part))
            self._send_windows = {stream_id: window - len(part) for stream_id, window in self._send_windows.items()}
            self._unsent_body = self._unsent_body[len(part) :]
        return not self._unsent_body

    def _start_next_cycle(self) -> None:
        """Prepare for the next request if the current request and its response are both complete."""
        if self._http1.our_state is self._http1.their_state is h11.DONE and not self._goaway_received:
            self._http1.start_next_cycle()

    # ---- Responses

    def data_received(self, data: bytes) -> None:
        output = bytearray()
        has_failed = False
        try:
            for frame in self._frame_reader.feed(data):
                output += self._handle_frame(frame)
                if len(output) + self._transport.get_write_buffer_size() > _MAX_BUFFERED_BYTES:
                    raise Http2ParseError("the service's response is too large after decoding")
        # ValueError also covers its subclass Http2ParseError.
        except ValueError, KeyError, struct.error, h11.ProtocolError:
            has_failed = True
        if output:
            self._endpoint.data_received(bytes(output))
        state = self._http1.our_state
        if has_failed:
            self._transport.abort()
        elif state is h11.MUST_CLOSE or (self._goaway_received and state in (h11.IDLE, h11.DONE)):
            self._endpoint.eof_received()
            self._transport.close()
        else:
            self._send_request()

    def _handle_frame(self, frame: Frame) -> bytes:
        """Process a frame from the server, and return the HTTP/1.1 bytes that it produces for the client."""
        fields = self._header_decoder.decode(frame.payload) if frame.kind == http2_codec.HEADERS else []
        if frame.window_bytes:
            # Return flow-control credit to the server at once. A slow client still slows the server down, because the
            # proxy stops reading from the socket until the client catches up.
            stream_ids = [0] if frame.flags & http2_codec.END_STREAM else [0, frame.stream_id]
            self._transport.write(
                b"".join(http2_codec.window_update_frame(stream_id, frame.window_bytes) for stream_id in stream_ids)
            )
        if frame.kind == http2_codec.WINDOW_UPDATE and frame.stream_id in self._send_windows:
            self._send_windows[frame.stream_id] += int.from_bytes(frame.payload)
        elif not frame.stream_id:
            self._handle_connection_frame(frame)
        elif frame.stream_id == self._stream_id and frame.kind == http2_codec.RST_STREAM:
            self._send_windows.pop(self._stream_id, None)
            if self._http1.our_state in (h11.SEND_RESPONSE, h11.SEND_BODY):
                raise Http2ParseError("the service reset the stream")
        elif frame.stream_id == self._stream_id and frame.kind in (http2_codec.HEADERS, http2_codec.DATA):
            return self._translate_response(frame, fields)
        return b""

    def _translate_response(self, frame: Frame, fields: HeaderList) -> bytes:
        events: list[h11.Event] = [h11.Data(frame.payload)] if frame.kind == http2_codec.DATA and frame.payload else []
        # Header blocks that arrive after the response has started are trailers, and are dropped.
        if frame.kind == http2_codec.HEADERS and self._http1.our_state is h11.SEND_RESPONSE:
            status = int(dict(fields)[b":status"])
            response_class = h11.Response if status >= 200 else h11.InformationalResponse
            headers = [(name, value) for name, value in fields if not name.startswith(b":")]
            if self._goaway_received:
                headers.append((b"connection", b"close"))
            events.append(response_class(status_code=status, headers=headers, reason=reason_phrase(status)))
        if frame.ends_stream:
            events.append(h11.EndOfMessage())
        output = b"".join(self._http1.send(event) or b"" for event in events)
        self._start_next_cycle()
        return output

    def _handle_connection_frame(self, frame: Frame) -> None:
        if frame.kind == http2_codec.SETTINGS and not frame.flags & _ACK:
            initial_window = dict(struct.iter_unpack(">HI", frame.payload)).get(
                _SETTINGS_INITIAL_WINDOW_SIZE, self._initial_window
            )
            if self._stream_id in self._send_windows:
                self._send_windows[self._stream_id] += initial_window - self._initial_window
            self._initial_window = initial_window
            self._transport.write(http2_codec.encode_frame(http2_codec.SETTINGS, _ACK, 0, b""))
        elif frame.kind == http2_codec.PING and not frame.flags & _ACK:
            self._transport.write(http2_codec.encode_frame(http2_codec.PING, _ACK, 0, frame.payload))
        elif frame.kind == http2_codec.GOAWAY:
            self._goaway_received = True
            last_stream_id = int.from_bytes(frame.payload[:4])
            if last_stream_id < self._stream_id:
                raise Http2ParseError("the service sent GOAWAY without processing the request")
