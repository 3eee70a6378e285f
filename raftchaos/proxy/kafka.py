"""The protocol filter for Kafka, which pairs responses with requests and lets toxics change both.

Brokers respond in the order of the requests (https://kafka.apache.org/protocol#protocol_network). A response that a
fault supplies is therefore sent only after the responses to all earlier requests.
"""

from __future__ import annotations

import contextlib
from collections import deque
from collections.abc import Callable, Iterator
from typing import ClassVar, Final, NamedTuple

from raftchaos import limits
from raftchaos.proxy import kafka_messages as kafka
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Command, Ending
from raftchaos.proxy.kafka_messages import Request
from raftchaos.proxy.kafka_wire import Frames
from raftchaos.proxy.pipes import Pipes
from raftchaos.proxy.spoken import Piece, Spoken, Unreadable
from raftchaos.proxy.toxic import Toxic

_NAMED: Final = 128 * 1024
"""The largest Metadata response from which topic names are read. It holds about 3,000 partitions."""
_TOPICS: Final = 10_000
_MAX_TOPIC_NAME_BYTES: Final = 249
_FIRST_METADATA_VERSION_WITH_IDS: Final = 10
_MAX_PENDING_RESPONSES_FACTOR: Final = 32
"""The multiple of `limits.PROXY_PIPELINE` at which parsing stops. One read cannot add that many before the pause."""

TOPICS: Final[dict[int, bytes]] = {}
"""Topic names by topic ID, for the newer requests that carry only IDs.

Clients learn the IDs on any connection to any proxy of a cluster. Since IDs are globally unique, the whole process
shares one table.
"""

Amend = Callable[[bytes, float], bytes]
"""Takes a broker's response and its arrival time, and returns the bytes for the client, or raises `ProtocolError`.

For Fetch, it receives only the first part of the response.
"""


class Change(NamedTuple):
    """A fault's decision about one request."""

    request: bytes = b""
    """The frame for the broker. If it is empty, the broker gets nothing and the client gets `local_response`."""
    answer: bytes = b""
    amend: Amend | None = None


class KafkaToxic(Toxic):
    """The base class of toxics that act on Kafka requests."""

    __slots__ = ()

    protocol = "kafka"

    def wants(self, key: int) -> bool:
        """Return whether the toxic may change requests with this API key, which are then buffered until complete."""
        return False

    def change(self, request: Request, frame: bytes) -> Change | None:
        """Return the change to a complete request, or None to leave it as it is.

        Raises:
            ProtocolError: The request cannot be decoded.
        """
        return None


class _Due(NamedTuple):
    """A response that the client is waiting for."""

    request: Request
    own: bytes = b""
    """The response that a fault supplies, or b"" if the broker responds."""
    amends: tuple[Amend, ...] = ()
    size: int = 0
    """The size of the request if a fault changed it or its response, as an estimate of the memory retained."""


class _Requests:
    """Adapts a `FrameSplitter` to the `RequestParser` interface. Each request is a pair of header and bytes."""

    __slots__ = ("frames", "part")

    def __init__(self, splitter: Frames) -> None:
        self.frames = splitter
        self.part = b""

    def feed(self, data: bytes) -> Iterator[Piece]:
        self.part = b""
        for fragment, is_first in self.frames.feed(data):
            yield Piece(fragment, (kafka.request_of(fragment), fragment) if is_first else None)
        self.part = self.frames.part


class Kafka(Spoken):
    """Tracks the requests and responses of one connection to a broker."""

    __slots__ = ("_answering", "_answers", "_changed", "_due", "_frames", "_told")

    protocol: ClassVar[str] = "kafka"

    def __init__(self, pipes: Pipes) -> None:
        self._frames = Frames(self._of_request)
        super().__init__(pipes, _Requests(self._frames))
        self._answers = Frames(self._of_answer)
        self._due: deque[_Due] = deque()
        self._changed = 0  # The sum of `request_size` over all pending responses.
        self._answering = False  # Whether the broker's current frame is the oldest pending response.
        self._told = 0  # How much of the buffered start of a response was already relayed.

    @property
    def unfinished(self) -> bool:
        return self._swallows or self._changed > 0

    def full(self, direction: int) -> bool:
        return direction == UPSTREAM and (
            len(self._due) >= limits.PROXY_PIPELINE or self._changed > limits.PROXY_BUFFER
        )

    def untouched(self, direction: int) -> int:
        splitter = self._frames if direction == UPSTREAM else self._answers
        return splitter.left - 1

    def passed(self, direction: int, count: int) -> None:
        splitter = self._frames if direction == UPSTREAM else self._answers
        splitter.left -= count

    def _wanting(self, key: int) -> list[KafkaToxic]:
        return [toxic for toxic in self.toxics if isinstance(toxic, KafkaToxic) and toxic.wants(key)]

    def _of_request(self, prefix: bytes, size: int) -> int:
        """Return how many bytes of a request to buffer: all of them if a toxic may change it."""
        may_change = self.toxics and size <= limits.PROXY_REWRITTEN and self._wanting(int.from_bytes(prefix[4:6]))
        return size if may_change else kafka.HEAD

    def _of_answer(self, prefix: bytes, size: int) -> int:
        """Return how many bytes of a response to buffer, in order to rewrite it or to inspect it."""
        if (pending := self._due_of(prefix)) is None:
            return 0
        if pending.amends:
            return kafka.HEAD if pending.request.api is kafka.FETCH or size > limits.PROXY_REWRITTEN else size
        limit = _NAMED if pending.request.api is kafka.METADATA else kafka.HEAD
        return size if size <= limit else 0

    def _due_of(self, response: bytes) -> _Due | None:
        """Return the oldest pending response if the frame has its correlation ID, and otherwise None (a SASL token)."""
        if not self._due:
            return None
        pending = self._due[0]
        if pending.own or pending.request.number != int.from_bytes(response[4:8], signed=True):
            return None
        return pending

    # ---- Requests

    def overhear(self, direction: int, data: bytes) -> None:
        if direction == UPSTREAM:
            if self._frames.single(data):
                self.take((kafka.request_of(data), data))
            else:
                self.follow_requests(data)
        elif self._answers.single(data):
            self._hear(data, is_first=True)
        else:
            for fragment, is_first in self._answers.feed(data):
                self._hear(fragment, is_first=is_first)
            self._told = len(self._answers.part)

    def take(self, request: tuple[Request | None, bytes]) -> None:
        header = request[0]
        if header is not None and header.answered:
            self._owe(_Due(header))

    def _owe(self, pending: _Due) -> None:
        if len(self._due) >= _MAX_PENDING_RESPONSES_FACTOR * limits.PROXY_PIPELINE:
            raise Unreadable
        self._due.append(pending)
        self.timed.asked(kafka.name_of(pending.request.key))

    def exchange(self, request: tuple[Request | None, bytes], now: float, out: list[Command]) -> bytes | None:
        header, frame = request
        if header is None:
            return None
        change = Change(frame)
        rewrites = []
        for toxic in self._wanting(header.key):
            try:
                if header.api is None or self._frames.left:
                    raise Unreadable
                if (next_change := toxic.change(header, change.request)) is None:
                    continue
            except Unreadable:
                toxic.not_http("unfollowed_kafka")
                continue
            change = next_change
            if change.amend:
                rewrites.append(change.amend)
            if not change.request:
                break
        if change.request is frame and not rewrites:
            return None
        if header.answered:
            self._owe(_Due(header, change.answer, tuple(reversed(rewrites)), len(frame)))
            self._changed += len(frame)
        else:
            # Closing the connection is the only way for a broker to report an error to a producer with acks=0.
            self.ending = Ending.CLOSE
        return change.request

    # ---- Responses

    def settled(self, now: float, out: list[Command]) -> None:
        self.pipes.emit(DOWNSTREAM, None, self._own(now), now, out)

    def held_back(self, direction: int) -> bytes:
        return super().held_back(direction) if direction == UPSTREAM else self._answers.part[self._told :]

    def release(self, direction: int, now: float, out: list[Command]) -> None:
        if direction == UPSTREAM:
            super().release(direction, now, out)
        else:
            self.pass_on(DOWNSTREAM, self.held_back(DOWNSTREAM), now, out)
            self._told = len(self._answers.part)

    def say(self, data: bytes, now: float, out: list[Command]) -> None:
        for fragment, is_first in self._answers.feed(data):
            pending = self._due_of(fragment) if is_first else None
            already_sent = self._told
            self._told = 0
            if pending is None or already_sent:
                output = fragment[already_sent:]
            else:
                output = self._amended(pending, fragment, now)
            self._hear(fragment, is_first=is_first, rewritten=output)
            self.pass_on(DOWNSTREAM, output + self._own(now), now, out, length=len(fragment) - already_sent)
        if not (self._due and self._due[0].amends):
            self.release(DOWNSTREAM, now, out)

    def _amended(self, pending: _Due, response: bytes, now: float) -> bytes:
        try:
            for rewrite in pending.amends:
                response = rewrite(response, now)
        except Unreadable:
            for toxic in self._wanting(pending.request.key):
                toxic.not_http("unfollowed_kafka")
        return response

    def _own(self, now: float) -> bytes:
        """Remove and return the local responses at the front of the queue, unless a broker's frame is in progress."""
        responses = []
        while self._due and self._due[0].own and not (self._answers.left or self._answers.part):
            responses.append(self._amended(self._due[0], self._due[0].own, now))
            self._answered(failed=True)
        return b"".join(responses)

    def _hear(self, fragment: bytes, *, is_first: bool, rewritten: bytes = b"") -> None:
        """Track a fragment from the broker. If a fault rewrites it, `rewritten` is what the client receives."""
        failed = False
        if is_first:
            pending = self._due_of(fragment)
            self._answering = pending is not None
            if pending is None and self._due:
                # The broker skipped a request, or the filter mistook other bytes for one.
                raise Unreadable
            if pending is not None and pending.request.api is kafka.METADATA and len(fragment) <= _NAMED:
                _learn_topics(pending.request, fragment)
            failed = pending is not None and pending.request.failed(rewritten if pending.amends else fragment)
        if self._answering and not self._answers.left:
            self._answered(failed=failed)

    def _answered(self, *, failed: bool) -> None:
        self.timed.answered(failed=failed)
        pending = self._due.popleft()
        self._changed -= pending.size


def _learn_topics(request: Request, response: bytes) -> None:
    """Add the topics of a Metadata response to `TOPIC_NAMES`, and evict the oldest entries beyond its limit."""
    if request.version < _FIRST_METADATA_VERSION_WITH_IDS:
        return
    with contextlib.suppress(Unreadable):
        for topic in request.read_answer(response, kafka.METADATA.answer).fields["topics"] or ():
            if topic["id"] and topic["name"]:
                TOPICS.pop(topic["id"], None)
                TOPICS[topic["id"]] = topic["name"][:_MAX_TOPIC_NAME_BYTES]
    while len(TOPICS) > _TOPICS:
        del TOPICS[next(iter(TOPICS))]
