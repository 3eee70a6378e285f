"""The protocol filter for WebSocket (RFC 6455), which lets toxics act on frames after the opening handshake.

A *slice* is a sequence of consecutive bytes of one frame. Methods do no I/O: they append commands, such as "send these
bytes", to the list `out`.
"""

from collections.abc import Sequence

from raftchaos.proxy.commands import Command
from raftchaos.proxy.protocols.base import ProtocolFilter
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.pipeline import DIRECTIONS, Pipeline
from raftchaos.proxy.toxics.toxic import DirectedChunks, Toxic
from raftchaos.proxy.wire.websocket import FrameReader, FrameSlice


class WebSocketFilter(ProtocolFilter):
    """Tracks the frames in both directions of one connection, and applies toxics to them."""

    __slots__ = ("_flushed_bytes", "_handshake", "_pipeline", "_readers", "_toxics")

    def __init__(self, handshake: Exchange, pipeline: Pipeline) -> None:
        """Create the filter for the connection that the HTTP exchange `handshake` has upgraded."""
        self._handshake = handshake
        self._pipeline = pipeline
        self._readers = (FrameReader(), FrameReader())
        self._flushed_bytes = [0, 0]  # For each direction, how much of the reader's buffer was already relayed.
        self._toxics: list[Toxic] = []

    def observe(self, direction: int, data: bytes, now: float) -> None:
        """Track the frame boundaries in data that the caller relays unchanged while no toxic is active."""
        for _ in self._readers[direction].feed(data):
            pass
        # The caller also relays any incomplete header that the reader has buffered.
        self._flushed_bytes[direction] = len(self._readers[direction].buffer)

    def on_data(self, direction: int, data: bytes, now: float, out: list[Command]) -> None:
        """Split data into slices, apply the toxics to each slice, and send the results."""
        for frame_slice in self._readers[direction].feed(data):
            already_sent = min(self._flushed_bytes[direction], len(frame_slice.data))
            self._flushed_bytes[direction] -= already_sent
            # A frame cannot be changed once the receiver has part of it.
            outputs: DirectedChunks = (
                [(direction, frame_slice.data[already_sent:])]
                if already_sent
                else self._apply_toxics(direction, frame_slice)
            )
            for output_direction, output in outputs:
                self._pipeline.emit(output_direction, None, output, now, out)
            if any(toxic.close_mode is not None for toxic in self._toxics):
                return
            if frame_slice.ends_message and self.has_pending_work:
                self._toxics = [toxic for toxic in self._toxics if not toxic.is_reverted or toxic.is_dropping_message]
        if not self._toxics:
            self.flush_partial(direction, now, out)

    def _apply_toxics(self, direction: int, frame_slice: FrameSlice) -> DirectedChunks:
        """Pass a slice through the toxics in order, and return the chunks to send.

        The remaining toxics are skipped as soon as one returns anything other than a single chunk in the same
        direction.
        """
        client_reader, server_reader = self._readers
        for toxic in self._toxics:
            outputs = toxic.on_frame(
                direction, frame_slice, (client_reader.at_frame_boundary, server_reader.at_frame_boundary)
            )
            if len(outputs) != 1:
                return outputs
            output_direction, output = outputs[0]
            if output_direction != direction:
                return outputs
            frame_slice = frame_slice._replace(data=output)
        return [(direction, frame_slice.data)]

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        """Replace the toxics. The toxic of a reverted fault stays until it finishes dropping its current message."""
        previous_toxics = self._toxics
        frame_toxics = [toxic for toxic in toxics if toxic.acts_on_frames]
        self._toxics = [
            toxic for toxic in previous_toxics if toxic.is_reverted and toxic.is_dropping_message
        ] + frame_toxics
        for toxic in frame_toxics:
            if toxic not in previous_toxics:
                toxic.on_upgrade(self._handshake)
        if not self._toxics:
            for direction in DIRECTIONS:
                self.flush_partial(direction, now, out)

    @property
    def has_pending_work(self) -> bool:
        # The toxic of a reverted fault may still have to drop the rest of a message.
        return any(toxic.is_reverted for toxic in self._toxics)

    def flush_partial(self, direction: int, now: float, out: list[Command]) -> None:
        """Send the bytes of an incomplete frame header that are buffered and have not been relayed yet."""
        buffer = self._readers[direction].buffer
        already_sent = self._flushed_bytes[direction]
        self._flushed_bytes[direction] = len(buffer)
        self._pipeline.emit(direction, None, buffer[already_sent:], now, out)


def is_websocket_upgrade(exchange: Exchange) -> bool:
    """Return whether the request asks for an upgrade to WebSocket (RFC 6455, 4.1)."""
    return any(name.lower() == b"upgrade" and value.lower() == b"websocket" for name, value in exchange.head.headers)
