"""Follows an HTTP/1 response to its end, by the framing of RFC 9112, section 6.3. It performs no I/O.

Only the beginning of each segment is known. That is enough for a body with a length, which the sequence numbers
measure. The end of a chunked body shows only if its last segment is short.
"""

import re
from enum import Enum, auto
from typing import Final

_END_OF_HEAD: Final = b"\r\n\r\n"
_LAST_CHUNK: Final = b"\n0\r\n\r\n"
_MAX_HEAD_BYTES: Final = 8192
_CONTENT_LENGTH: Final = re.compile(rb"\ncontent-length:[ \t]*([0-9]{1,18})[ \t]*\r", re.IGNORECASE)
_CHUNKED: Final = re.compile(rb"\ntransfer-encoding:[^\r]{0,64}chunked", re.IGNORECASE)


class Completeness(Enum):
    """Whether a response has been sent in full."""

    COMPLETE = auto()
    BROKEN_OFF = auto()
    UNKNOWN = auto()


class Response:
    """The part of a response with a body that the service has sent so far."""

    __slots__ = ("_head", "_is_head_closed", "_sent_bytes", "_tail")

    def __init__(self) -> None:
        self._head = b""
        """The first bytes, without a gap. They may reach into the body."""
        self._is_head_closed = False
        self._sent_bytes = 0
        self._tail = b""
        """The last bytes, as far as they are known."""

    def add(self, new_bytes: int, size: int, data: bytes) -> None:
        """Add a segment of `size` bytes that begins with `data`. `new_bytes` also counts unseen segments before it."""
        follows_previous = new_bytes == size
        is_whole = len(data) == size
        self._sent_bytes += new_bytes
        if follows_previous and not self._is_head_closed:
            self._head += data
        if not (follows_previous and is_whole) or _END_OF_HEAD in self._head or len(self._head) > _MAX_HEAD_BYTES:
            self._is_head_closed = True
        known_bytes = self._tail + data if follows_previous else data
        self._tail = known_bytes[-len(_LAST_CHUNK) :] if is_whole else b""

    @property
    def sent_body_bytes(self) -> int:
        """The size of the body so far, with the framing of its chunks. A head whose end was not seen counts too."""
        head_end = self._head.find(_END_OF_HEAD)
        return self._sent_bytes if head_end < 0 else self._sent_bytes - head_end - len(_END_OF_HEAD)

    def final_body_bytes(self) -> int | None:
        """Return the size of the whole body, or None if neither the head nor a last chunk has shown it."""
        head_end = self._head.find(_END_OF_HEAD)
        fields_end = len(self._head) if head_end < 0 else head_end + len(_END_OF_HEAD)
        if length := _CONTENT_LENGTH.search(self._head, 0, fields_end):
            return int(length[1])
        has_ended = self._tail == _LAST_CHUNK and _CHUNKED.search(self._head, 0, fields_end)
        return self.sent_body_bytes if has_ended else None

    def completeness(self, *, is_reset: bool) -> Completeness:
        """Return what the client has got if the connection ends now, with a reset or in the orderly way."""
        head, end_of_head, _ = self._head.partition(_END_OF_HEAD)
        if not end_of_head:
            return Completeness.UNKNOWN
        head += end_of_head
        if _CHUNKED.search(head):
            if self._tail == _LAST_CHUNK:
                return Completeness.COMPLETE
            # Trailers end with an empty line too.
            may_have_ended = _END_OF_HEAD.endswith(self._tail[-len(_END_OF_HEAD) :])
            is_only_head = self._sent_bytes == len(head)
            return Completeness.UNKNOWN if may_have_ended and not is_only_head else Completeness.BROKEN_OFF
        if length := _CONTENT_LENGTH.search(head):
            is_complete = self._sent_bytes >= len(head) + int(length[1])
            return Completeness.COMPLETE if is_complete else Completeness.BROKEN_OFF
        return Completeness.UNKNOWN if is_reset else Completeness.COMPLETE
