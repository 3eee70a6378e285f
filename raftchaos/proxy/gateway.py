"""For a service that speaks nothing but HTTP/2: its socket looks like one of HTTP/1.1 to the rest of the proxy, so all
clients reach it, and all faults of HTTP work."""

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
"""Headers that HTTP/2 does without (RFC 9113, 8.2.2)."""
_ACK: Final = 0x1
# settings
_PUSH = 2
_WINDOW = 4
_FIRST_WINDOW: Final = 65_535
_OUR_WINDOW: Final = 1024 * 1024
_HELD: Final = 2 * limits.PROXY_DELAYED
"""Bytes that may wait for either side. A service could ask for answers to pings and never read them, or name a long
header again and again with one byte."""


class Gateway(asyncio.Protocol):
    """The protocol of a socket with HTTP/2, and the transport of a side that speaks HTTP/1.1: one call at a time."""

    def __init__(self, side: asyncio.Protocol, transport: asyncio.Transport) -> None:
        self._side = side
        self._transport = transport
        self._client = h11.Connection(h11.SERVER)
        self._frames = http2.FrameReader()
        self._blocks = http2.BlockReader()
        self._stream = -1
        self._initial = _FIRST_WINDOW
        self._windows = {0: _FIRST_WINDOW}  # bytes that we may send, on the connection and on the open stream
        self._body = b""  # of the request, waiting for them
        self._last = False  # the service takes no further call
        self._full = self._paused = False  # the socket takes no more; the side was told to write no more

    def __getattr__(self, name: str) -> Any:
        """But for `write`, a transport like that of the socket."""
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

    # ---- requests

    def write(self, data: bytes) -> None:
        """Bytes of requests in HTTP/1.1."""
        if data:
            self._client.receive_data(data)
            self._send()

    def _send(self) -> None:
        """Send all of the present request that the service has room for; the client waits while more is there."""
        waits = True
        try:
            while not self._transport.is_closing() and self._sent_body():
                event = self._client.next_event()
                if event is h11.NEED_DATA or event is h11.PAUSED:
                    waits = event is h11.PAUSED or self._full
                    break
                self._request(event)
        except h11.ProtocolError:
            self._transport.abort()
        if waits != self._paused:
            self._paused = waits
            (self._side.pause_writing if waits else self._side.resume_writing)()

    def _request(self, event: object) -> None:
        if isinstance(event, h11.Request):
            self._stream += 2
            self._windows[self._stream] = self._initial
            said = dict(event.headers)
            first = [(b":method", event.method), (b":scheme", b"https"), (b":path", event.target)]
            first.append((b":authority", said.get(b"host", b"")))
            empty = b"transfer-encoding" not in said and not int(said.get(b"content-length", 0))
            fields = first + [field for field in event.headers if field[0] not in _OF_ONE_HOP]
            self._transport.write(http2.headers_frame(self._stream, fields, end=empty))
            if empty:
                del self._windows[self._stream]
        elif isinstance(event, h11.Data):
            self._body = bytes(event.data)
        else:
            if self._windows.pop(self._stream, None) is not None:
                self._transport.write(http2.data_frame(self._stream, b"", end=True))
            self._next()

    def _sent_body(self) -> bool:
        if self._stream not in self._windows:  # the service wants no more of it
            self._body = b""
        elif part := self._body[: max(0, min(self._windows.values()))]:
            self._transport.write(http2.data_frame(self._stream, part))
            self._windows = {stream: left - len(part) for stream, left in self._windows.items()}
            self._body = self._body[len(part) :]
        return not self._body

    def _next(self) -> None:
        """Be ready for the next request, if this one and its response are over."""
        if self._client.our_state is self._client.their_state is h11.DONE and not self._last:
            self._client.start_next_cycle()

    # ---- responses

    def data_received(self, data: bytes) -> None:
        out = bytearray()
        broken = False
        try:
            for frame in self._frames.feed(data):
                out += self._take(frame)
                if len(out) + self._transport.get_write_buffer_size() > _HELD:
                    raise NotHttp2("the service makes much of little")
        except (ValueError, KeyError, struct.error, h11.ProtocolError):  # NotHttp2 is a ValueError
            broken = True
        if out:
            self._side.data_received(bytes(out))
        state = self._client.our_state
        if broken:
            self._transport.abort()
        elif state is h11.MUST_CLOSE or (self._last and state in (h11.IDLE, h11.DONE)):
            self._side.eof_received()
            self._transport.close()
        else:
            self._send()

    def _take(self, frame: Frame) -> bytes:
        """What the client gets for a frame."""
        fields = self._blocks.fields(frame.payload) if frame.kind == http2.HEADERS else []
        if frame.window:  # the socket is not read while the client is behind
            streams = [0] if frame.flags & http2.END_STREAM else [0, frame.stream]
            self._transport.write(b"".join(http2.window_frame(stream, frame.window) for stream in streams))
        if frame.kind == http2.WINDOW_UPDATE and frame.stream in self._windows:
            self._windows[frame.stream] += int.from_bytes(frame.payload)
        elif not frame.stream:
            self._of_connection(frame)
        elif frame.stream == self._stream and frame.kind == http2.RST_STREAM:
            self._windows.pop(self._stream, None)
            if self._client.our_state in (h11.SEND_RESPONSE, h11.SEND_BODY):
                raise NotHttp2("the service has given up the call")
        elif frame.stream == self._stream and frame.kind in (http2.HEADERS, http2.DATA):
            return self._response(frame, fields)
        return b""

    def _response(self, frame: Frame, fields: Fields) -> bytes:
        events: list[h11.Event] = [h11.Data(frame.payload)] if frame.kind == http2.DATA and frame.payload else []
        if frame.kind == http2.HEADERS and self._client.our_state is h11.SEND_RESPONSE:  # else trailers, left out
            status = int(dict(fields)[b":status"])
            kind = h11.Response if status >= 200 else h11.InformationalResponse
            headers = [field for field in fields if field[0][:1] != b":"] + [(b"connection", b"close")] * self._last
            events.append(kind(status_code=status, headers=headers, reason=reason_of(status)))
        out = b"".join(self._client.send(event) or b"" for event in events + [h11.EndOfMessage()] * frame.ends)
        self._next()
        return out

    def _of_connection(self, frame: Frame) -> None:
        if frame.kind == http2.SETTINGS and not frame.flags & _ACK:
            initial = dict(struct.iter_unpack(">HI", frame.payload)).get(_WINDOW, self._initial)
            if self._stream in self._windows:
                self._windows[self._stream] += initial - self._initial
            self._initial = initial
            self._transport.write(http2.frame(http2.SETTINGS, _ACK, 0, b""))
        elif frame.kind == http2.PING and not frame.flags & _ACK:
            self._transport.write(http2.frame(http2.PING, _ACK, 0, frame.payload))
        elif frame.kind == http2.GOAWAY:
            self._last = True
            if int.from_bytes(frame.payload[:4]) < self._stream:
                raise NotHttp2("the service has not taken the call")
