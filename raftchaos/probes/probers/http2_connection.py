"""The client's side of an HTTP/2 connection (RFC 9113), for one request at a time."""

import asyncio
import struct
from dataclasses import dataclass, field
from typing import Final

from raftchaos.common import limits
from raftchaos.measurements.probe_failures import (
    ClosedWithoutResponse,
    ConnectionBroken,
    InvalidHttpResponse,
    NetworkFailure,
)
from raftchaos.probes.http.service_client import ServiceUnreachableError
from raftchaos.proxy.wire import http2

_ACK: Final = 0x1
_SETTING: Final = struct.Struct(">HI")
_ENABLE_PUSH: Final = 2
_INITIAL_WINDOW_SIZE: Final = 4
_DEFAULT_WINDOW_BYTES: Final = 65_535
_MAX_STREAM_ID: Final = 2**31 - 1
_READ_BYTES: Final = 64 * 1024


@dataclass
class Http2Response:
    """A response, with at most `MAX_PROBE_BODY_BYTES` of its body."""

    fields: dict[bytes, bytes] = field(default_factory=dict)
    """Its headers and trailers."""
    body: bytes = b""


@dataclass
class _Stream:
    """The request that is in progress."""

    id: int
    unsent: bytes
    window_bytes: int
    """How much of the request the server is ready to receive."""
    response: Http2Response = field(default_factory=Http2Response)
    failure: NetworkFailure | None = None
    has_ended: asyncio.Event = field(default_factory=asyncio.Event)


class Http2Connection:
    """An open connection. It goes on reading between requests, because servers close it if a PING gets no reply."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writer = writer
        self._decoder = http2.HeaderBlockDecoder()
        self._next_stream_id = 1
        self._stream: _Stream | None = None
        self._window_bytes = _DEFAULT_WINDOW_BYTES
        self._initial_window_bytes = _DEFAULT_WINDOW_BYTES
        self._is_going_away = False
        writer.write(http2.PREFACE + http2.encode_frame(http2.SETTINGS, 0, 0, _SETTING.pack(_ENABLE_PUSH, 0)))
        self._reading = asyncio.create_task(self._read(reader))

    @property
    def is_usable(self) -> bool:
        """Whether the connection takes a further request."""
        return not (self._reading.done() or self._is_going_away) and self._next_stream_id <= _MAX_STREAM_ID

    async def request(self, headers: http2.HeaderList, body: bytes) -> Http2Response:
        """Send a request whose body is not empty. Cancelling this resets its stream, and keeps the connection.

        Raises:
            ServiceUnreachableError: The stream or the connection has ended without a complete response.
        """
        stream = self._stream = _Stream(self._next_stream_id, body, self._initial_window_bytes)
        self._next_stream_id += 2
        self._writer.write(http2.encode_header_block(stream.id, headers))
        self._send_body()
        try:
            await stream.has_ended.wait()
        finally:
            self._stream = None
            if (stream.unsent or not stream.has_ended.is_set()) and not self._writer.is_closing():
                self._writer.write(http2.rst_stream_frame(stream.id, http2.CANCEL))
        if stream.failure is not None:
            raise ServiceUnreachableError(stream.failure)
        return stream.response

    def close(self) -> None:
        """Close the connection without waiting for the server."""
        self._reading.cancel()
        self._writer.transport.abort()

    def _send_body(self) -> None:
        """Send as much of the request as flow control allows."""
        if (stream := self._stream) is None:
            return
        size = min(len(stream.unsent), stream.window_bytes, self._window_bytes)
        if size > 0:
            self._writer.write(
                http2.encode_data_frames(stream.id, stream.unsent[:size], end=size == len(stream.unsent))
            )
            stream.unsent = stream.unsent[size:]
            stream.window_bytes -= size
            self._window_bytes -= size

    async def _read(self, reader: asyncio.StreamReader) -> None:
        frames = http2.FrameReader()
        failure: NetworkFailure = ClosedWithoutResponse()
        try:
            while data := await reader.read(_READ_BYTES):
                for frame in frames.feed(data):
                    self._on_frame(frame)
                self._send_body()
                await self._writer.drain()  # A server that pings without reading must not fill the memory.
        except http2.Http2ParseError, struct.error:
            failure = InvalidHttpResponse()
        except OSError as error:
            failure = ConnectionBroken(type(error).__name__)
        self._writer.transport.abort()
        self._end_stream(failure)

    def _on_frame(self, frame: http2.Frame) -> None:
        stream = self._stream if self._stream is not None and self._stream.id == frame.stream_id else None
        match frame.kind:
            case http2.HEADERS | http2.DATA:
                self._on_response_frame(frame, stream)
            case http2.RST_STREAM if stream is not None:
                self._end_stream(ClosedWithoutResponse())
            case http2.SETTINGS if not frame.flags & _ACK:
                self._apply_settings(frame.payload)
            case http2.PING if not frame.flags & _ACK:
                self._writer.write(http2.encode_frame(http2.PING, _ACK, 0, frame.payload))
            case http2.GOAWAY:
                self._is_going_away = True
                if self._stream is not None and self._stream.id > int.from_bytes(frame.payload[:4]):
                    self._end_stream(ClosedWithoutResponse())
            case http2.WINDOW_UPDATE if frame.stream_id == 0:
                self._window_bytes += int.from_bytes(frame.payload)
            case http2.WINDOW_UPDATE if stream is not None:
                stream.window_bytes += int.from_bytes(frame.payload)

    def _on_response_frame(self, frame: http2.Frame, stream: _Stream | None) -> None:
        """Take in a frame. That of a stream which was reset still counts for HPACK and for flow control."""
        fields = self._decoder.decode(frame.payload) if frame.kind == http2.HEADERS else []
        if frame.window_bytes:
            self._writer.write(http2.window_update_frame(0, frame.window_bytes))
        if stream is None:
            return
        response = stream.response
        if frame.kind == http2.DATA:
            response.body += frame.payload[: limits.MAX_PROBE_BODY_BYTES - len(response.body)]
        elif not response.fields or frame.ends_stream:
            response.fields.update(fields)
        if frame.ends_stream:
            self._end_stream(None)
        elif frame.window_bytes and not frame.flags & http2.END_STREAM:
            self._writer.write(http2.window_update_frame(stream.id, frame.window_bytes))

    def _apply_settings(self, payload: bytes) -> None:
        for identifier, value in _SETTING.iter_unpack(payload):
            if identifier == _INITIAL_WINDOW_SIZE:
                if self._stream is not None:
                    self._stream.window_bytes += value - self._initial_window_bytes
                self._initial_window_bytes = value
        self._writer.write(http2.encode_frame(http2.SETTINGS, _ACK, 0, b""))

    def _end_stream(self, failure: NetworkFailure | None) -> None:
        if (stream := self._stream) is not None:
            self._stream = None
            stream.failure = failure
            stream.has_ended.set()
