"""A bridge from HTTP/1.1 to an upstream server that speaks only HTTP/2 (RFC 9113, 8).

The bridge sits between the upstream socket and the rest of the proxy, which sees an HTTP/1.1 connection. HTTP/1.1
clients can therefore reach the server, and all HTTP faults apply.
"""

from __future__ import annotations

import asyncio
import struct
from typing import Any, Final, cast

import h11

from raftchaos import limits
from raftchaos.proxy import http2
from raftchaos.proxy.http2 import Fields, Frame, NotHttp2
from raftchaos.proxy.http_fault import reason_of

_OF_ONE_HOP: Final = frozenset(
    b"connection host http2-settings keep-alive proxy-connection te transfer-encoding upgrade".split()
)
"""The header fields that are not forwarded over HTTP/2 (RFC 9113, 8.2.2)."""
_ACK: Final = 0x1
_PUSH = 2
_WINDOW = 4
_FIRST_WINDOW: Final = 65_535
_OUR_WINDOW: Final = 1024 * 1024
_HELD: Final = 2 * limits.PROXY_DELAYED
"""The limit on data that is buffered for the client and the server together.

Without it, a server could send pings and never read the acknowledgments, or repeat a long header field by its one-byte
index.
"""


class Gateway(asyncio.Protocol):
    """Translates one request at a time from HTTP/1.1 to HTTP/2, and its response back.

    The bridge is both the asyncio protocol of the HTTP/2 socket and the transport of the HTTP/1.1 endpoint.
    """

    def __init__(self, endpoint: asyncio.Protocol, transport: asyncio.Transport) -> None:
        self._side = endpoint
        self._transport = transport
        self._client = h11.Connection(h11.SERVER)
        self._frames = http2.FrameReader()
        self._blocks = http2.BlockReader()
        self._stream = -1
        self._initial = _FIRST_WINDOW
        self._windows = {0: _FIRST_WINDOW}  # By stream ID, where 0 is the connection.
        self._body = b""  # Request content that waits for flow-control credit.
        self._last = False
        self._full = False
        self._paused = False

    def __getattr__(self, name: str) -> Any:
        """Delegate all other transport methods to the socket's transport."""
        return getattr(self._transport, name)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        settings = http2.frame(http2.SETTINGS, 0, 0, struct.pack(">HIHI", _PUSH, 0, _WINDOW, _OUR_WINDOW))
        self._transport.write(http2.PREFACE + settings + http2.window_frame(0, _OUR_WINDOW))
        self._side.connection_made(cast(asyncio.Transport, self))

    def connection_lost(self, exc: Exception | None) -> None:
        self._side.connection_lost(exc)

    def eof_received(self) -> None:
        self._side.eof_received()

    def pause_writing(self) -> None:
        self._full = True

    def resume_writing(self) -> None:
        self._full = False
        self._send()

    # ---- Requests

    def write(self, data: bytes) -> None:
        """Accept HTTP/1.1 request bytes from the endpoint."""
        if data:
            self._client.receive_data(data)
            self._send()

    def _send(self) -> None:
        """Send as much of the current request as flow control allows, and pause the endpoint if data is left."""
        must_pause = True
        try:
            while not self._transport.is_closing() and self._sent_body():
                event = self._client.next_event()
                if event is h11.NEED_DATA or event is h11.PAUSED:
                    must_pause = event is h11.PAUSED or self._full
                    break
                self._request(event)
        except h11.ProtocolError:
            self._transport.abort()
        if must_pause != self._paused:
            self._paused = must_pause
            if must_pause:
                self._side.pause_writing()
            else:
                self._side.resume_writing()

    def _request(self, event: object) -> None:
        if isinstance(event, h11.Request):
            # Streams that a client opens have odd IDs.
            self._stream += 2
            self._windows[self._stream] = self._initial
            headers = dict(event.headers)
            pseudo_headers = [(b":method", event.method), (b":scheme", b"https"), (b":path", event.target)]
            pseudo_headers.append((b":authority", headers.get(b"host", b"")))
            has_no_body = b"transfer-encoding" not in headers and not int(headers.get(b"content-length", 0))
            fields = pseudo_headers + [field for field in event.headers if field[0] not in _OF_ONE_HOP]
            self._transport.write(http2.headers_frame(self._stream, fields, end=has_no_body))
            if has_no_body:
                del self._windows[self._stream]
        elif isinstance(event, h11.Data):
            self._body = bytes(event.data)
        else:
            if self._windows.pop(self._stream, None) is not None:
                self._transport.write(http2.data_frame(self._stream, b"", end=True))
            self._next()

    def _sent_body(self) -> bool:
        """Send as much buffered content as the windows allow, and return whether none is left."""
        if self._stream not in self._windows:  # The stream is closed for sending.
            self._body = b""
        elif part := self._body[: max(0, min(self._windows.values()))]:
            self._transport.write(http2.data_frame(self._stream, part))
            self._windows = {stream_id: window - len(part) for stream_id, window in self._windows.items()}
            self._body = self._body[len(part) :]
        return not self._body

    def _next(self) -> None:
        """Prepare for the next request if the current request and its response are both complete."""
        if self._client.our_state is self._client.their_state is h11.DONE and not self._last:
            self._client.start_next_cycle()

    # ---- Responses

    def data_received(self, data: bytes) -> None:
        output = bytearray()
        failed = False
        try:
            for frame in self._frames.feed(data):
                output += self._take(frame)
                if len(output) + self._transport.get_write_buffer_size() > _HELD:
                    raise NotHttp2("the service's response expands too much")
        # Http2ParseError is a ValueError.
        except (ValueError, KeyError, struct.error, h11.ProtocolError):
            failed = True
        if output:
            self._side.data_received(bytes(output))
        state = self._client.our_state
        if failed:
            self._transport.abort()
        elif state is h11.MUST_CLOSE or (self._last and state in (h11.IDLE, h11.DONE)):
            self._side.eof_received()
            self._transport.close()
        else:
            self._send()

    def _take(self, frame: Frame) -> bytes:
        """Process a frame from the server, and return the HTTP/1.1 bytes that it produces for the client."""
        fields = self._blocks.fields(frame.payload) if frame.kind == http2.HEADERS else []
        if frame.window:
            # Credit can be returned at once, because the socket is not read while the client is behind.
            stream_ids = [0] if frame.flags & http2.END_STREAM else [0, frame.stream]
            self._transport.write(b"".join(http2.window_frame(stream_id, frame.window) for stream_id in stream_ids))
        if frame.kind == http2.WINDOW_UPDATE and frame.stream in self._windows:
            self._windows[frame.stream] += int.from_bytes(frame.payload)
        elif not frame.stream:
            self._of_connection(frame)
        elif frame.stream == self._stream and frame.kind == http2.RST_STREAM:
            self._windows.pop(self._stream, None)
            if self._client.our_state in (h11.SEND_RESPONSE, h11.SEND_BODY):
                raise NotHttp2("the service has cancelled the call")
        elif frame.stream == self._stream and frame.kind in (http2.HEADERS, http2.DATA):
            return self._response(frame, fields)
        return b""

    def _response(self, frame: Frame, fields: Fields) -> bytes:
        events: list[h11.Event] = [h11.Data(frame.payload)] if frame.kind == http2.DATA and frame.payload else []
        # A header block in any other state holds trailers, which are dropped.
        if frame.kind == http2.HEADERS and self._client.our_state is h11.SEND_RESPONSE:
            status = int(dict(fields)[b":status"])
            response_class = h11.Response if status >= 200 else h11.InformationalResponse
            headers = [field for field in fields if field[0][:1] != b":"]
            if self._last:
                headers.append((b"connection", b"close"))
            events.append(response_class(status_code=status, headers=headers, reason=reason_of(status)))
        if frame.ends:
            events.append(h11.EndOfMessage())
        output = b"".join(self._client.send(event) or b"" for event in events)
        self._next()
        return output

    def _of_connection(self, frame: Frame) -> None:
        if frame.kind == http2.SETTINGS and not frame.flags & _ACK:
            initial_window = dict(struct.iter_unpack(">HI", frame.payload)).get(_WINDOW, self._initial)
            if self._stream in self._windows:
                self._windows[self._stream] += initial_window - self._initial
            self._initial = initial_window
            self._transport.write(http2.frame(http2.SETTINGS, _ACK, 0, b""))
        elif frame.kind == http2.PING and not frame.flags & _ACK:
            self._transport.write(http2.frame(http2.PING, _ACK, 0, frame.payload))
        elif frame.kind == http2.GOAWAY:
            self._last = True
            last_stream_id = int.from_bytes(frame.payload[:4])
            if last_stream_id < self._stream:
                raise NotHttp2("the service has not accepted the call")
