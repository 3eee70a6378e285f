"""A sans-I/O encoder and decoder for server-sent events (SSE).

The server writes the bytes that `encode` returns, and the client feeds the bytes that it reads to a `Decoder`. See
https://html.spec.whatwg.org/multipage/server-sent-events.html.
"""

from msgspec import Struct

from raftchaos.common.errors import RaftchaosError

MAX_LINE_BYTES: int = 256 * 1024
"""The longest line that the decoder accepts. The events that raftchaos sends are far shorter."""
JSON_LINES_TYPES = ("ndjson", "ldjson", "jsonl", "jsonlines", "json-lines", "json-seq", "json-stream", "stream+json")
"""The endings of the media types of streams that have one line of JSON for each event, in place of SSE."""


class ServerSentEvent(Struct, frozen=True):
    """An event in a stream. To resume the stream after this event, a client sends `id` in the Last-Event-ID header."""

    event: str
    data: str
    id: str = ""


def encode(message: ServerSentEvent) -> bytes:
    """Return an event in its wire format."""
    lines = [f"event: {message.event}"]
    if message.id:
        lines.append(f"id: {message.id}")
    lines.extend(f"data: {line}" for line in message.data.split("\n"))
    return ("\n".join(lines) + "\n\n").encode()


def heartbeat(last_event_id: str) -> bytes:
    """Return a keep-alive comment, followed by the ID of the latest event.

    The server writes heartbeats to detect dead connections. A heartbeat produces no event on the client, but the client
    resumes from its ID if the connection breaks.
    """
    return f": still here\nid: {last_event_id}\n\n".encode()


class Decoder:
    """An incremental parser, which accepts a stream in chunks of any size."""

    def __init__(self) -> None:
        self._partial_line = b""
        self._event = ""
        self._id = ""
        self._data: list[str] = []

    @property
    def last_event_id(self) -> str:
        """The ID from which to resume the stream, or "" if none has been received."""
        return self._id

    def feed(self, chunk: bytes) -> list[ServerSentEvent]:
        """Return the events that this chunk completes.

        Raises:
            RaftchaosError: A line is longer than `MAX_LINE_BYTES`.
        """
        *lines, self._partial_line = (self._partial_line + chunk).split(b"\n")
        if len(self._partial_line) > MAX_LINE_BYTES or any(len(line) > MAX_LINE_BYTES for line in lines):
            raise RaftchaosError(
                f"the event stream has a line of more than {MAX_LINE_BYTES} bytes",
                hint="check that the address belongs to a raftchaos peer",
            )
        messages = []
        for line in lines:
            message = self._process_line(line.rstrip(b"\r").decode("utf-8", "replace"))
            if message is not None:
                messages.append(message)
        return messages

    def _process_line(self, line: str) -> ServerSentEvent | None:
        if not line:
            message = ServerSentEvent(self._event or "message", "\n".join(self._data), self._id) if self._data else None
            self._event = ""
            self._data = []
            return message
        field, _, value = line.partition(":")
        value = value.removeprefix(" ")
        if field == "event":
            self._event = value
        elif field == "data":
            self._data.append(value)
        elif field == "id":
            self._id = value
        return None
