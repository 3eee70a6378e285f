"""Writes one direction of an AMQP connection: forwards or drops each method with its content, and inserts frames.

Nothing may be inserted into a frame, and no method may come between a method and the end of its content on the same
channel (AMQP 0-9-1, 4.2.6). An inserted frame therefore waits for the next position at which it is allowed.
"""

from dataclasses import dataclass
from typing import Final, NamedTuple

from pamqp import constants, frame
from pamqp.commands import Basic

from raftchaos.proxy.calls.call import ActiveCall
from raftchaos.proxy.commands import UPSTREAM, Command
from raftchaos.proxy.protocols.amqp.channel import MAX_CHANNELS
from raftchaos.proxy.protocols.amqp.codec import Fragment, FrameReader
from raftchaos.proxy.protocols.request_response import ProtocolError
from raftchaos.proxy.toxics.pipeline import Pipeline

_METHODS_WITH_CONTENT: Final = (Basic.Publish, Basic.Deliver, Basic.GetOk, Basic.Return)


@dataclass(slots=True)
class Disposition:
    """The treatment of a method and its content, or of a heartbeat."""

    call: ActiveCall | None = None
    completes_call: bool = False
    """Whether the call is complete once all frames have been written."""
    is_dropped: bool = False
    missing_body_bytes: int | None = 0
    """The number of bytes of content that have yet to begin, or None while the content header is missing."""


class _InsertedFrame(NamedTuple):
    channel: int
    data: bytes
    call: ActiveCall | None


class FrameWriter:
    """The output of one direction. If `out` is None in any method, the caller relays the data itself."""

    __slots__ = (
        "_current",
        "_direction",
        "_inserted",
        "_is_within_frame",
        "_pipeline",
        "_reader",
        "_unfinished",
    )

    def __init__(self, pipeline: Pipeline, direction: int, reader: FrameReader) -> None:
        self._pipeline = pipeline
        self._direction = direction
        self._reader = reader
        self._current = Disposition()
        self._is_within_frame = False
        self._unfinished: dict[int, Disposition] = {}  # By channel, the methods whose content has not ended.
        self._inserted: list[_InsertedFrame] = []

    @property
    def waiting_count(self) -> int:
        """The number of inserted frames that have not been written yet."""
        return len(self._inserted)

    @property
    def has_pending_work(self) -> bool:
        """Whether an inserted frame is waiting, or the rest of a dropped frame or message has yet to arrive."""
        return (
            bool(self._inserted)
            or (self._is_within_frame and self._current.is_dropped)
            or any(disposition.is_dropped for disposition in self._unfinished.values())
        )

    def start(self, fragment: Fragment, disposition: Disposition) -> None:
        """Set the disposition of the frame that `fragment` starts, which is not content, and of its content.

        Raises:
            ProtocolError: The content of the channel's previous method has not ended.
        """
        self._current = disposition
        if fragment.frame_type != constants.FRAME_METHOD:
            return
        if fragment.channel in self._unfinished or len(self._unfinished) >= MAX_CHANNELS:
            raise ProtocolError
        if fragment.method_class in _METHODS_WITH_CONTENT:
            disposition.missing_body_bytes = None
            self._unfinished[fragment.channel] = disposition

    def start_content(self, fragment: Fragment) -> None:
        """Assign the content frame that `fragment` starts to its method.

        Raises:
            ProtocolError: No such frame is expected.
        """
        disposition = self._unfinished.get(fragment.channel)
        is_header = fragment.frame_type == constants.FRAME_HEADER
        if disposition is None or is_header != (disposition.missing_body_bytes is None):
            raise ProtocolError
        if disposition.missing_body_bytes is None:
            disposition.missing_body_bytes = fragment.body_size
        elif fragment.payload_size <= disposition.missing_body_bytes:
            disposition.missing_body_bytes -= fragment.payload_size
        else:
            raise ProtocolError
        self._current = disposition

    def write(self, fragment: Fragment, now: float, out: list[Command] | None) -> None:
        """Forward or drop a fragment of the current frame."""
        disposition = self._current
        call = disposition.call
        self._is_within_frame = not fragment.is_last
        if call is not None and self._direction == UPSTREAM:
            # The channel is left out, because a repetition may use another one.
            call.add_content(fragment.data[constants.FRAME_HEADER_SIZE if fragment.is_first else 0 :])
        if out is not None and not disposition.is_dropped:
            self._emit(fragment.data[fragment.relayed_bytes :], call, now, out)
        if fragment.is_last and disposition.missing_body_bytes == 0:
            if self._unfinished.get(fragment.channel) is disposition:
                del self._unfinished[fragment.channel]
            if disposition.completes_call:
                self._pipeline.calls.complete(call, now)

    def write_unparsed(self, data: bytes, now: float, out: list[Command]) -> None:
        """Forward bytes that are not, or not yet, known to be a frame."""
        self._emit(data, None, now, out)

    def insert(self, channel: int, content: frame.FrameTypes, call: ActiveCall | None = None) -> None:
        """Queue a frame for `write_inserted`. If it is the reply to a call, writing it completes that call."""
        self._inserted.append(_InsertedFrame(channel, frame.marshal(content, channel), call))

    def write_inserted(self, now: float, out: list[Command]) -> None:
        """Write the inserted frames that are allowed at the current position."""
        if not self._inserted or self._is_within_frame or self._reader.relayed_bytes:
            return
        inserted_frames = self._inserted
        self._inserted = []
        for inserted in inserted_frames:
            # A method of the connection concerns all channels.
            if inserted.channel in self._unfinished or (inserted.channel == 0 and self._unfinished):
                self._inserted.append(inserted)
            else:
                self._emit(inserted.data, inserted.call, now, out)
                self._pipeline.calls.complete(inserted.call, now)

    def _emit(self, data: bytes, call: ActiveCall | None, now: float, out: list[Command]) -> None:
        self._pipeline.calls.current[self._direction] = call
        self._pipeline.emit(self._direction, None, data, now, out)
