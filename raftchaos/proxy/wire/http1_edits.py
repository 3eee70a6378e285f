"""Editing of HTTP/1.1 messages in transit.

An *edit* is the set of changes that one fault makes to one message. An edit receives the head as a list of lines, and
the body as *content*: the bytes without any chunk framing. Once editing has begun, it continues to the end of the
message, because the recipient expects the framing that the edited head announces.

If an edit needs the decoded content of a compressed body, the message is forwarded uncompressed. Its length is then not
known in advance, so it is sent in chunks.
"""

from collections.abc import Callable, Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.proxy.commands import CloseMode
from raftchaos.proxy.wire.content_coding import (
    ContentDecoder,
    DecodingBudget,
    DecodingError,
    decodable_codings,
    parse_codings,
    restrict_accept_encoding,
)
from raftchaos.proxy.wire.http1 import Body, ChunkedBody, RequestHead, ResponseHead

FAULT_NAME_HEADER = b"Raftchaos-Fault"
"""The response header that names the injected fault. It is added if the fault's parameter `addFaultHeader` is set."""
_LAST_CHUNK = b"0\r\n\r\n"
_PARTIAL_CONTENT: Final = 206
_BODY_SPECIFIC_HEADERS: Final = (
    b"Content-Encoding",
    b"Content-MD5",
    b"Digest",
    b"Content-Digest",
    b"ETag",
    b"Content-Range",
)


class MutableHead:
    """The start line and header fields of a message, in editable form. Field names are case-insensitive."""

    __slots__ = ("_lines", "start_line")

    def __init__(self, raw: bytes) -> None:
        self.start_line, *lines = raw[:-4].split(b"\r\n")
        self._lines: list[tuple[bytes, bytes]] = []  # Pairs of lowercase name and complete line.
        for line in lines:
            if line[:1] in b" \t" and self._lines:  # Line folding is obsolete, but still occurs.
                name, previous_line = self._lines.pop()
                self._lines.append((name, previous_line + b"\r\n" + line))
            else:
                self._lines.append((line.partition(b":")[0].strip().lower(), line))

    def values(self, name: bytes) -> list[bytes]:
        """Return the values of all fields with this name."""
        lower_name = name.lower()
        return [line.partition(b":")[2].strip() for key, line in self._lines if key == lower_name]

    def remove(self, name: bytes) -> bool:
        """Remove all fields with this name, and return whether there were any."""
        lower_name = name.lower()
        previous_count = len(self._lines)
        self._lines = [(key, line) for key, line in self._lines if key != lower_name]
        return len(self._lines) < previous_count

    def set(self, name: bytes, value: bytes) -> None:
        """Replace all fields with this name by a single one."""
        self.remove(name)
        self.add(name, value)

    def add(self, name: bytes, value: bytes) -> None:
        """Append a field, keeping any others with the same name."""
        self._lines.append((name.lower(), name + b": " + value))

    @property
    def chunked(self) -> bool:
        """Whether the body uses the chunked transfer coding."""
        return any(
            value.rpartition(b",")[2].strip().lower() == b"chunked" for value in self.values(b"Transfer-Encoding")
        )

    @property
    def length(self) -> int | None:
        """The Content-Length in bytes, or None if it is absent or the body is chunked."""
        lengths = self.values(b"Content-Length")
        if not lengths or self.chunked:
            return None
        # Some senders repeat the value, as in "2, 2".
        return int(lengths[0].partition(b",")[0])

    def set_length(self, length: int) -> None:
        """Set Content-Length to `length`, and remove the headers that belong to a chunked body."""
        self.remove(b"Transfer-Encoding")
        self.remove(b"Trailer")
        self.set(b"Content-Length", b"%d" % length)

    def set_chunked(self) -> None:
        """Announce a chunked body in place of a Content-Length. The recipient must understand HTTP/1.1."""
        self.remove(b"Content-Length")
        self.set(b"Transfer-Encoding", b"chunked")
        if self.start_line.startswith(b"HTTP/1.0"):  # That version has no chunks, and closes connections by default.
            self.start_line = b"HTTP/1.1" + self.start_line.removeprefix(b"HTTP/1.0")
            if not self.values(b"Connection"):
                self.add(b"Connection", b"close")

    def remove_body_specific_headers(self) -> None:
        """Remove the headers that describe the bytes of the received body, and are wrong for any other."""
        for name in _BODY_SPECIFIC_HEADERS:
            self.remove(name)

    def encode(self) -> bytes:
        """Serialize the head, including its final empty line."""
        return b"\r\n".join([self.start_line, *(line for _, line in self._lines), b"", b""])


def content_codings(head: RequestHead | ResponseHead) -> list[bytes]:
    """Return the codings with which the body of a message is compressed."""
    return parse_codings(value for name, value in head.headers if name.lower() == b"content-encoding")


def can_decode(request: RequestHead, response: ResponseHead | None) -> bool:
    """Return whether edits can get the decoded body of `response` or, if that is None, of `request`."""
    codings = content_codings(response or request)
    if not codings:
        return True
    is_fragment = response is not None and response.status == _PARTIAL_CONTENT
    return len(codings) == 1 and codings[0] in _codings_of_exchange(request) and not is_fragment


def accepting_decodable_codings(request: RequestHead) -> RequestHead:
    """Return a request that accepts only the codings that the proxy can decode. It may be `request` itself."""
    if not request.well_formed or not isinstance(request.fields, bytes):
        return request
    head = MutableHead(request.fields)
    value = restrict_accept_encoding(head.values(b"Accept-Encoding"), _codings_of_exchange(request))
    if value is None:
        return request
    head.set(b"Accept-Encoding", value)
    return replace(request, fields=head.encode())


def _codings_of_exchange(request: RequestHead) -> frozenset[bytes]:
    """Return the codings that can be decoded in an exchange. There are none in HTTP/1.0, which has no chunks."""
    return frozenset() if request.version == "1.0" else decodable_codings()


class Edit:
    """The changes that one fault makes to one message. Subclasses override the hooks that they need."""

    reads_body = False
    """Whether the body hooks are needed. If no edit needs them, the body and its framing pass unchanged."""
    needs_decoding = False
    """Whether the body hooks need a compressed body to be decoded. This requires `reads_body`."""

    def __init__(self) -> None:
        self.discards_rest = False
        """`edit_body` may set this once it drops all further content, which then need not be decoded."""
        self.close_mode: CloseMode | None = None
        """`body_prefix` or `edit_body` may set this to truncate the message and close the connection in this mode."""

    def edit_head(self, head: MutableHead) -> None:
        """Change the head in place."""

    def body_prefix(self) -> bytes:
        """Return content to send before the received body."""
        return b""

    def edit_body(self, data: bytes) -> bytes:
        """Return the content to send in place of this part of the body."""
        return data

    def on_body_end(self) -> None:
        """Handle the end of the received body."""


class DecodingEdit(Edit):
    """Only has the body decoded, for a fault that looks at the content when it delays the message."""

    reads_body = True
    needs_decoding = True


class MessageEditor:
    """Applies the edits of several faults to one message, and frames the result as the edited head specifies."""

    __slots__ = (
        "_budget",
        "_data_spans",
        "_decoder",
        "_edits",
        "_head",
        "_input_body",
        "_on_undecodable",
        "_truncated",
        "close_mode",
    )

    def __init__(
        self, edits: Sequence[Edit], body: Body | None, budget: DecodingBudget, on_undecodable: Callable[[], None]
    ) -> None:
        """Create an editor.

        Args:
            edits: The edits to apply, in order. If any needs decoding, the message must satisfy `can_decode`.
            body: The parser for the received body, or None if there is no body. The editor takes ownership of the
                parser, so the caller must not use it again.
            budget: The limit on decoded content that the messages of the connection share.
            on_undecodable: Called if decoding fails partway. The connection must then be reset, as `close_mode` says.
        """
        self._budget = budget
        self._on_undecodable = on_undecodable
        self._decoder: ContentDecoder | None = None
        self._edits = edits
        self._input_body = body if any(edit.reads_body for edit in self._edits) else None
        # The parser of a chunked body appends the (start, end) offsets of the content to this list.
        self._data_spans: list[tuple[int, int]] = []
        if isinstance(self._input_body, ChunkedBody):
            self._input_body.data_spans = self._data_spans
        self._head = MutableHead(b"\r\n\r\n")
        self._truncated = False
        self.close_mode: CloseMode | None = None
        """If set, the connection must be closed in this mode once the bytes returned so far have been sent."""

    @property
    def is_mid_body(self) -> bool:
        """Whether the editor is processing a body that has not ended yet."""
        return self._input_body is not None and not self._input_body.done

    def start(self, raw_head: bytes) -> bytes:
        """Return the edited head, followed by any part of the body that can be sent immediately."""
        self._head = MutableHead(raw_head)
        # An empty body keeps its framing, because `feed` would never be called to send the last chunk.
        if self.is_mid_body and any(edit.needs_decoding for edit in self._edits):
            self._start_decoding()
        for edit in self._edits:
            edit.edit_head(self._head)
        if self._input_body is None:
            return self._head.encode()
        data = b""
        for edit in self._edits:
            data = edit.body_prefix() + (edit.edit_body(data) if data else b"")
        return self._head.encode() + self._encode_content(data)

    def _start_decoding(self) -> None:
        codings = parse_codings(self._head.values(b"Content-Encoding"))
        if not codings:
            return
        self._decoder = ContentDecoder(codings[0], self._budget)
        self._head.remove_body_specific_headers()
        if self._head.length is not None:
            self._head.set_chunked()

    def feed(self, data: bytes, is_last: bool) -> bytes:
        """Consume raw bytes of the body, and return the bytes to send. `is_last` marks the end of the body."""
        # Pass the data unchanged if no edit reads the body, or if the body has ended (empty lines may follow it).
        if self._input_body is None or self._input_body.done:
            return data
        if self._truncated:
            return b""
        self._input_body.consume(data, 0)
        if isinstance(self._input_body, ChunkedBody):
            data = b"".join(data[start:stop] for start, stop in self._data_spans)
            self._data_spans.clear()
        try:
            content = self._edit_content(data) if self._decoder is None else self._decode(self._decoder, data, is_last)
        except DecodingError:
            self._on_undecodable()
            self.close_mode = CloseMode.RESET
            self._truncated = True
            return b""
        if is_last:
            for edit in self._edits:
                edit.on_body_end()
        output = self._encode_content(content)
        if is_last and self._head.chunked and self.close_mode is None:
            output += _LAST_CHUNK
        return output

    def _edit_content(self, content: bytes) -> bytes:
        for edit in self._edits:
            content = edit.edit_body(content) if content else b""
        return content

    def _decode(self, decoder: ContentDecoder, data: bytes, is_last: bool) -> bytes:
        """Decode and edit as much of a part of the body as the edits need. Raises DecodingError."""
        content = bytearray()
        pieces = decoder.decode(data, is_last=is_last)
        while not any(edit.discards_rest for edit in self._edits) and (piece := next(pieces, None)) is not None:
            content += self._edit_content(piece)
        return bytes(content)

    def _encode_content(self, data: bytes) -> bytes:
        """Record any close that an edit requests, and wrap the content in a chunk if the body is chunked."""
        for edit in self._edits:
            if edit.close_mode is not None:
                self.close_mode = edit.close_mode
                self._truncated = True
        if self._head.chunked and data:
            return b"%x\r\n%s\r\n" % (len(data), data)
        return data
