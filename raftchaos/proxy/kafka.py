"""A connection to a broker of Kafka: which answer belongs to which request, and what faults make of both.

Brokers answer in the order of the requests, so the answer of a fault waits until all earlier ones are through.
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

_NAMED: Final = 128 * 1024  # bytes of Metadata that are read for the names of topics: 3000 partitions
_TOPICS: Final = 10_000

TOPICS: Final[dict[int, bytes]] = {}
"""Names of topics by their ids, which newer requests have in their place. Clients learn them on any connection, to any
proxy of a cluster, and no two topics in the world have the same: so there is one table for the process."""

Amend = Callable[[bytes, float], bytes]
"""What the client gets for the answer of a broker, or for the beginning of one to Fetch, that comes at this instant.
Raises Unreadable."""


class Change(NamedTuple):
    """What a fault makes of a request."""

    request: bytes = b""
    """What the broker gets; b"": nothing, and the client gets `answer`."""
    answer: bytes = b""
    amend: Amend | None = None


class KafkaToxic(Toxic):
    """A fault on a connection to a broker."""

    __slots__ = ()

    protocol = "kafka"

    def wants(self, key: int) -> bool:
        """Whether it may change requests of this kind, so that they have to be held until they are whole."""
        return False

    def change(self, request: Request, frame: bytes) -> Change | None:
        """What it makes of a whole request that it wants. Raises Unreadable."""
        return None


class _Due(NamedTuple):
    """An answer that the client still gets."""

    request: Request
    own: bytes = b""
    """That of a fault; b"": the broker's."""
    amends: tuple[Amend, ...] = ()
    size: int = 0
    """Bytes of the request, if a fault has changed it or its answer: what is kept for that grows with them."""


class _Requests:
    """See `spoken.Requests`."""

    __slots__ = ("frames", "part")

    def __init__(self, frames: Frames) -> None:
        self.frames = frames
        self.part = b""

    def feed(self, data: bytes) -> Iterator[Piece]:
        self.part = b""
        for piece, first in self.frames.feed(data):
            yield Piece(piece, (kafka.request_of(piece), piece) if first else None)
        self.part = self.frames.part


class Kafka(Spoken):
    """Both directions of one connection."""

    __slots__ = ("_answering", "_answers", "_changed", "_due", "_frames", "_told")

    protocol: ClassVar[str] = "kafka"

    def __init__(self, pipes: Pipes) -> None:
        self._frames = Frames(self._of_request)
        super().__init__(pipes, _Requests(self._frames))
        self._answers = Frames(self._of_answer)
        self._due: deque[_Due] = deque()
        self._changed = 0  # their sizes together; 0: all are simply the broker's
        self._answering = False  # the present frame of the broker is the first of them
        self._told = 0  # how much of the beginning of an answer has been relayed already

    @property
    def unfinished(self) -> bool:
        return self._swallows or self._changed > 0

    def full(self, direction: int) -> bool:
        return direction == UPSTREAM and (
            len(self._due) >= limits.PROXY_PIPELINE or self._changed > limits.PROXY_BUFFER
        )

    def untouched(self, direction: int) -> int:
        return (self._frames if direction == UPSTREAM else self._answers).left - 1

    def passed(self, direction: int, count: int) -> None:
        (self._frames if direction == UPSTREAM else self._answers).left -= count

    def _wanting(self, key: int) -> list[KafkaToxic]:
        return [toxic for toxic in self.toxics if isinstance(toxic, KafkaToxic) and toxic.wants(key)]

    def _of_request(self, head: bytes, size: int) -> int:
        whole = self.toxics and size <= limits.PROXY_REWRITTEN and self._wanting(int.from_bytes(head[4:6]))
        return size if whole else kafka.HEAD

    def _of_answer(self, head: bytes, size: int) -> int:
        if (due := self._due_of(head)) is None:
            return 0
        if due.amends:
            return kafka.HEAD if due.request.api is kafka.FETCH or size > limits.PROXY_REWRITTEN else size
        return size if size <= (_NAMED if due.request.api is kafka.METADATA else kafka.HEAD) else 0

    def _due_of(self, answer: bytes) -> _Due | None:
        """Whose answer begins so; None for a token of SASL."""
        due = self._due[0] if self._due else None
        return due if due and not due.own and due.request.number == int.from_bytes(answer[4:8], signed=True) else None

    # ---- requests

    def overhear(self, direction: int, data: bytes) -> None:
        if direction == UPSTREAM:
            if self._frames.single(data):
                self.take((kafka.request_of(data), data))
            else:
                self.follow_requests(data)
        elif self._answers.single(data):
            self._hear(data, first=True)
        else:
            for piece, first in self._answers.feed(data):
                self._hear(piece, first=first)
            self._told = len(self._answers.part)

    def take(self, request: tuple[Request | None, bytes]) -> None:
        if request[0] is not None and request[0].answered:
            self._owe(_Due(request[0]))

    def _owe(self, due: _Due) -> None:
        if len(self._due) >= 32 * limits.PROXY_PIPELINE:  # more than one read can add while `full` pauses the client
            raise Unreadable
        self._due.append(due)
        self.timed.asked(kafka.name_of(due.request.key))

    def exchange(self, request: tuple[Request | None, bytes], now: float, out: list[Command]) -> bytes | None:
        asked, frame = request
        if asked is None:
            return None
        change = Change(frame)
        amends = []
        for toxic in self._wanting(asked.key):
            try:
                if asked.api is None or self._frames.left:
                    raise Unreadable
                if (made := toxic.change(asked, change.request)) is None:
                    continue
            except Unreadable:
                toxic.not_http("unfollowed_kafka")
                continue
            change = made
            amends += [change.amend] if change.amend else []
            if not change.request:
                break
        if change.request is frame and not amends:
            return None
        if asked.answered:
            self._owe(_Due(asked, change.answer, tuple(reversed(amends)), len(frame)))
            self._changed += len(frame)
        else:  # a broker has no other way to tell a producer that wants no answer
            self.ending = Ending.CLOSE
        return change.request

    # ---- answers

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
        for piece, first in self._answers.feed(data):
            due = self._due_of(piece) if first else None
            known = self._told
            self._told = 0
            said = piece[known:] if due is None or known else self._amended(due, piece, now)
            self._hear(piece, first=first, amended=said)
            self.pass_on(DOWNSTREAM, said + self._own(now), now, out, length=len(piece) - known)
        if not (self._due and self._due[0].amends):
            self.release(DOWNSTREAM, now, out)

    def _amended(self, due: _Due, answer: bytes, now: float) -> bytes:
        try:
            for amend in due.amends:
                answer = amend(answer, now)
        except Unreadable:
            for toxic in self._wanting(due.request.key):
                toxic.not_http("unfollowed_kafka")
        return answer

    def _own(self, now: float) -> bytes:
        """The answers of faults whose turn it is."""
        found = []
        while self._due and self._due[0].own and not (self._answers.left or self._answers.part):
            found.append(self._amended(self._due[0], self._due[0].own, now))
            self._answered(failed=True)
        return b"".join(found)

    def _hear(self, piece: bytes, *, first: bool, amended: bytes = b"") -> None:
        """The broker says this; the client gets it `amended`, if at all otherwise."""
        failed = False
        if first:
            due = self._due_of(piece)
            self._answering = due is not None
            if due is None and self._due:  # a request has got no answer, or was none
                raise Unreadable
            if due is not None and due.request.api is kafka.METADATA and len(piece) <= _NAMED:
                _learn_topics(due.request, piece)
            failed = due is not None and due.request.failed(amended if due.amends else piece)
        if self._answering and not self._answers.left:
            self._answered(failed=failed)

    def _answered(self, *, failed: bool) -> None:
        self.timed.answered(failed=failed)
        due = self._due.popleft()
        self._changed -= due.size


def _learn_topics(request: Request, answer: bytes) -> None:
    if request.version < 10:
        return
    with contextlib.suppress(Unreadable):
        for topic in request.read_answer(answer, kafka.METADATA.answer).fields["topics"] or ():
            if topic["id"] and topic["name"]:
                TOPICS.pop(topic["id"], None)
                TOPICS[topic["id"]] = topic["name"][:249]
    while len(TOPICS) > _TOPICS:
        del TOPICS[next(iter(TOPICS))]
