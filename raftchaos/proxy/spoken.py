"""What connections to databases have in common: a client asks, and a fault may refuse that in the server's words.

Where requests begin is followed from the first byte on, so that a fault may begin on a connection that is hours old.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from typing import Any, ClassVar, NamedTuple, Protocol

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Command, Ending
from raftchaos.proxy.followed import Followed
from raftchaos.proxy.pipes import Pipes
from raftchaos.proxy.timed import Timed
from raftchaos.proxy.toxic import Toxic


class Unreadable(Exception):
    """These bytes are of another protocol, or of a part of it in which requests cannot be told apart."""

    def __init__(self, count: str = "unread_other") -> None:
        """`count` is the name under which faults count the connection, see `model.described`."""
        self.count = count


class Piece(NamedTuple):
    """Bytes from a client that belong to one request."""

    data: bytes
    request: Any = None
    """What is known of it; set for the first piece of each."""


class Requests(Protocol):
    """Cuts what a client sends into pieces of requests."""

    part: bytes
    """What has come of the beginning of a request, or of something in it."""

    def feed(self, data: bytes) -> Iterator[Piece]:
        """Raises Unreadable."""
        ...


class Spoken(Followed, ABC):
    """Both directions of one connection."""

    __slots__ = (
        "_released",
        "_requests",
        "_seen",
        "_swallows",
        "broken",
        "ending",
        "lost",
        "pipes",
        "timed",
        "toxics",
        "unread",
    )

    protocol: ClassVar[str]
    """As toxics name it."""

    def __init__(self, pipes: Pipes, requests: Requests) -> None:
        self.pipes = pipes
        self.timed = pipes.timed = Timed()
        """Is told of each request and each answer."""
        self._requests = requests
        self._released = 0  # how much of the reader's part has been relayed already
        self._seen = 0  # bytes of the present data that have found their way
        self._swallows = False  # the present request goes nowhere
        self.toxics: list[Toxic] = []
        """Those that refuse requests."""
        self.broken = self.lost = False
        self.unread = "unread_other"
        """Why it is broken; see `Unreadable`."""
        self.ending: Ending | None = None

    # ---- what differs

    @abstractmethod
    def overhear(self, direction: int, data: bytes) -> None:
        """Data that is relayed as it is. Raises Unreadable."""

    @abstractmethod
    def take(self, request: Any) -> None:
        """The server gets this request. Raises Unreadable."""

    @abstractmethod
    def exchange(self, request: Any, now: float, out: list[Command]) -> bytes | None:
        """What the server gets in place of a request that a fault refuses, b"" for nothing; None if it is not."""

    @abstractmethod
    def say(self, data: bytes, now: float, out: list[Command]) -> None:
        """The server says this while faults act, or something follows from one. Raises Unreadable."""

    def settled(self, now: float, out: list[Command]) -> None:
        """All that a client has sent so far was looked at."""

    # ---- toxics

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        self.toxics = [toxic for toxic in toxics if toxic.protocol == self.protocol]
        if not self.toxics:
            self.release(UPSTREAM, now, out)

    def refused(self, request: Any) -> bytes | None:
        """The error that a fault gives for this; None if none does."""
        return next((error for toxic in self.toxics if (error := toxic.refuse(request)) is not None), None)

    def amended(self, request: Any) -> Any:
        """See `Toxic.amend`."""
        return next((found for toxic in self.toxics if (found := toxic.amend(request)) is not None), None)

    @property
    def unfinished(self) -> bool:
        return self._swallows

    # ---- data

    def follow(self, direction: int, data: bytes, now: float) -> None:
        self.timed.now = now
        self._overhear(direction, data)
        if direction == DOWNSTREAM:
            self.pipes.answered(data, now)
            self.timed.sent(now, everything=True)
        elif self.pipes.turns is not None:
            self.pipes.turns.asks(data, now)

    def drop(self) -> None:
        self.timed.drop()

    def _overhear(self, direction: int, data: bytes) -> None:
        try:
            self.overhear(direction, data)
        except Unreadable as error:
            self.broken = True
            self.unread = error.count

    def follow_requests(self, data: bytes) -> None:
        """Let the server take them. Raises Unreadable."""
        for piece in self._requests.feed(data):
            if piece.request is not None:
                self.take(piece.request)
        self._released = len(self._requests.part)

    def data(self, direction: int, data: bytes, now: float, out: list[Command]) -> None:
        self.timed.now = now
        if direction == UPSTREAM and self.pipes.turns is not None:
            self.pipes.turns.asks(data, now)
        if not (self.toxics or self.unfinished):  # other faults act on the bytes
            self._overhear(direction, data)
            self.pipes.emit(direction, None, data, now, out)
            return
        held = self.held_back(direction)
        self._seen = 0
        try:
            (self._ask if direction == UPSTREAM else self.say)(data, now, out)
        except Unreadable as error:
            self.unread = error.count
            self.broken, self.lost = True, self.unfinished  # what follows from a fault would go wrong
            self.pipes.emit(direction, None, (held + data)[self._seen :], now, out)

    def held_back(self, direction: int) -> bytes:
        """What has come and was not sent on, as more is needed to understand it."""
        return self._requests.part[self._released :] if direction == UPSTREAM else b""

    def pass_on(
        self, direction: int, data: bytes, now: float, out: list[Command], *, length: int | None = None
    ) -> None:
        """Send this for a piece of the present data; `length`: of that piece, if it is another one."""
        self._seen += len(data) if length is None else length
        self.pipes.emit(direction, None, data, now, out)

    def _ask(self, data: bytes, now: float, out: list[Command]) -> None:
        for piece in self._requests.feed(data):
            known = min(self._released, len(piece.data))
            self._released -= known
            if piece.request is not None:
                # of one that began before the fault the server has seen a part
                other = None if known else self.exchange(piece.request, now, out)
                self._swallows = other is not None
                if other is None:
                    self.take(piece.request)
                else:
                    self.pipes.emit(UPSTREAM, None, other, now, out)
            rest = piece.data[known:]
            self.pass_on(UPSTREAM, b"" if self._swallows else rest, now, out, length=len(rest))
        self.settled(now, out)
        if not self.toxics:
            self.release(UPSTREAM, now, out)

    def release(self, direction: int, now: float, out: list[Command]) -> None:
        if direction == UPSTREAM and not self._swallows:
            part = self._requests.part
            known = self._released
            self._released = len(part)
            self.pipes.emit(UPSTREAM, None, part[known:], now, out)
