"""Typed messages between the main process and its children.

Each message is a record (a typed msgspec struct), sent in one length-prefixed frame (see
`raftchaos.common.records.wire`).
"""

from collections.abc import Callable

from raftchaos.common.records.record import Record, pack, unpack
from raftchaos.common.records.wire import FrameDecoder, FrameError, frame


def encode_frame(message: Record) -> bytes:
    """Encode a record as a length-prefixed frame."""
    return frame(pack(message))


def frame_receiver[T](
    message_type: type[T], on_message: Callable[[T], None], max_bytes: int
) -> Callable[[bytes], None]:
    """Return a function that consumes a byte stream and calls `on_message` for each complete message.

    The returned function raises `FrameError` if a message is not a valid `message_type` or exceeds `max_bytes`.
    """
    decoder = FrameDecoder(max_bytes)

    def on_data(data: bytes) -> None:
        decoder.feed(data)
        while (body := decoder.next_frame()) is not None:
            try:
                message = unpack(body, message_type)
            except ValueError as error:
                raise FrameError(f"invalid message: {error}") from None
            on_message(message)

    return on_data
