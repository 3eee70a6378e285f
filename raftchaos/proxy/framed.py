"""The protocol filter for WebSocket (RFC 6455), which lets toxics act on frames after the opening handshake."""

from __future__ import annotations

from collections.abc import Sequence

from raftchaos.proxy.commands import Command
from raftchaos.proxy.followed import Followed
from raftchaos.proxy.frames import FramePiece, FrameReader
from raftchaos.proxy.http1_messages import Exchange
from raftchaos.proxy.pipes import DIRECTIONS, Pipes
from raftchaos.proxy.toxic import Directed, Toxic


class Framed(Followed):
    """Tracks the frames in both directions of one connection, and applies toxics to them."""

    __slots__ = ("_exchange", "_pipes", "_readers", "_released", "_toxics")

    def __init__(self, handshake: Exchange, pipes: Pipes) -> None:
        """Create the filter for the connection that the HTTP exchange `handshake` has upgraded."""
        self._exchange = handshake
        self._pipes = pipes
        self._readers = (FrameReader(), FrameReader())
        self._released = [0, 0]  # For each direction, how much of the reader's buffer was already relayed.
        self._toxics: list[Toxic] = []

    def follow(self, direction: int, data: bytes, now: float) -> None:
        for _ in self._readers[direction].feed(data):
            pass
        self._released[direction] = len(self._readers[direction].part)

    def data(self, direction: int, data: bytes, now: float, out: list[Command]) -> None:
        for frame_slice in self._readers[direction].feed(data):
            already_sent = min(self._released[direction], len(frame_slice.data))
            self._released[direction] -= already_sent
            # A frame cannot be changed once the receiver has part of it.
            outputs: Directed = (
                [(direction, frame_slice.data[already_sent:])]
                if already_sent
                else self._touched(direction, frame_slice)
            )
            for output_direction, output in outputs:
                self._pipes.emit(output_direction, None, output, now, out)
            if any(toxic.ending is not None for toxic in self._toxics):
                return
            if frame_slice.closes and self.unfinished:
                self._toxics = [toxic for toxic in self._toxics if not toxic.gone or toxic.midway]
        if not self._toxics:
            self.release(direction, now, out)

    def _touched(self, direction: int, frame_slice: FramePiece) -> Directed:
        """Pass a slice through the toxics in order, until one of them drops it, adds to it or redirects it."""
        client_reader, server_reader = self._readers
        for toxic in self._toxics:
            outputs = toxic.frame(direction, frame_slice, (client_reader.between, server_reader.between))
            if len(outputs) != 1 or outputs[0][0] != direction:
                return outputs
            frame_slice = frame_slice._replace(data=outputs[0][1])
        return [(direction, frame_slice.data)]

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        previous_toxics = self._toxics
        frame_toxics = [toxic for toxic in toxics if toxic.frames]
        self._toxics = [toxic for toxic in previous_toxics if toxic.gone and toxic.midway] + frame_toxics
        for toxic in frame_toxics:
            if toxic not in previous_toxics:
                toxic.upgraded(self._exchange)
        if not self._toxics:
            for direction in DIRECTIONS:
                self.release(direction, now, out)

    @property
    def unfinished(self) -> bool:
        # The toxic of a reverted fault may still have to drop the rest of a message.
        return any(toxic.gone for toxic in self._toxics)

    def release(self, direction: int, now: float, out: list[Command]) -> None:
        buffer = self._readers[direction].part
        already_sent = self._released[direction]
        self._released[direction] = len(buffer)
        self._pipes.emit(direction, None, buffer[already_sent:], now, out)


def is_websocket(exchange: Exchange) -> bool:
    """Return whether the request asks for an upgrade to WebSocket (RFC 6455, 4.1)."""
    return any(name.lower() == b"upgrade" and value.lower() == b"websocket" for name, value in exchange.head.headers)
