"""The base filter for request-response protocols: Redis, PostgreSQL, MySQL and Kafka.

A fault can reject a request with an error in the server's own format. The filter tracks request boundaries from the
first byte, even without a fault, so that a fault can start on a connection that has been open for hours.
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
    """The bytes belong to another protocol, or to a mode of this one in which requests cannot be delimited."""

    def __init__(self, counter: str = "unread_other") -> None:
        """Record the name of the counter under which faults report the connection (see `raftchaos.model.described`)."""
        self.count = counter


class Piece(NamedTuple):
    """Consecutive bytes from a client that belong to a single request."""

    data: bytes
    request: Any = None
    """The parsed request on the first fragment of each request, and None on all others."""


class Requests(Protocol):
    """An incremental parser that splits a client's byte stream into request fragments."""

    part: bytes
    """The bytes of an incomplete header or element, which cannot be parsed yet."""

    def feed(self, data: bytes) -> Iterator[Piece]:
        """Yield the fragments that `data` completes.

        Raises:
            ProtocolError: The stream cannot be parsed.
        """
        ...


class Spoken(Followed, ABC):
    """A protocol filter that lets toxics reject or replace requests. Subclasses supply the protocol."""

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
    """The protocol's name, as it appears in `Toxic.protocol`."""

    def __init__(self, pipes: Pipes, requests: Requests) -> None:
        self.pipes = pipes
        self.timed = pipes.timed = Timed()
        """Measures the time from each request to its response."""
        self._requests = requests
        self._released = 0  # The length of the prefix of the parser's buffer that was already relayed.
        self._seen = 0  # The number of bytes of the current read that have been handled.
        self._swallows = False  # Whether the current request is withheld from the server.
        self.toxics: list[Toxic] = []
        """The active toxics that act on this protocol."""
        self.broken = self.lost = False
        self.unread = "unread_other"
        """The counter that explains why parsing failed. See `ProtocolError`."""
        self.ending: Ending | None = None

    # ---- Protocol-specific hooks

    @abstractmethod
    def overhear(self, direction: int, data: bytes) -> None:
        """Update the protocol state from data that is relayed unchanged.

        Raises:
            ProtocolError: The data cannot be parsed.
        """

    @abstractmethod
    def take(self, request: Any) -> None:
        """Record that the server receives this request.

        Raises:
            ProtocolError: The connection cannot be parsed after this request.
        """

    @abstractmethod
    def exchange(self, request: Any, now: float, out: list[Command]) -> bytes | None:
        """Apply the toxics to a request.

        Returns:
            The bytes that the server receives instead, which may be empty, or None to forward the request unchanged.
        """

    @abstractmethod
    def say(self, data: bytes, now: float, out: list[Command]) -> None:
        """Parse and forward data from the server while a toxic is active or its effects are still pending.

        Raises:
            ProtocolError: The data cannot be parsed.
        """

    def settled(self, now: float, out: list[Command]) -> None:
        """Do any work that has to wait until a whole read from the client has been processed."""

    # ---- Toxics

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        self.toxics = [toxic for toxic in toxics if toxic.protocol == self.protocol]
        if not self.toxics:
            self.release(UPSTREAM, now, out)

    def refused(self, request: Any) -> bytes | None:
        """Return the error with which the first matching toxic rejects the request, or None."""
        return next((error for toxic in self.toxics if (error := toxic.refuse(request)) is not None), None)

    def amended(self, request: Any) -> Any:
        """Return the server state that a toxic wants reported in response to the request, or None for the real one."""
        return next((state for toxic in self.toxics if (state := toxic.amend(request)) is not None), None)

    @property
    def unfinished(self) -> bool:
        return self._swallows

    # ---- Data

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
        """Parse client data that is relayed unchanged, and record its requests.

        Raises:
            ProtocolError: The data cannot be parsed.
        """
        for fragment in self._requests.feed(data):
            if fragment.request is not None:
                self.take(fragment.request)
        self._released = len(self._requests.part)

    def data(self, direction: int, data: bytes, now: float, out: list[Command]) -> None:
        self.timed.now = now
        if direction == UPSTREAM and self.pipes.turns is not None:
            self.pipes.turns.asks(data, now)
        if not (self.toxics or self.unfinished):  # Any active toxics act only on bytes.
            self._overhear(direction, data)
            self.pipes.emit(direction, None, data, now, out)
            return
        unsent = self.held_back(direction)
        self._seen = 0
        try:
            if direction == UPSTREAM:
                self._ask(data, now, out)
            else:
                self.say(data, now, out)
        except Unreadable as error:
            self.unread = error.count
            self.broken = True
            # The pending effects of a fault cannot be completed on an opaque stream.
            self.lost = self.unfinished
            self.pipes.emit(direction, None, (unsent + data)[self._seen :], now, out)

    def held_back(self, direction: int) -> bytes:
        """Return the bytes that were received but not forwarded, because they cannot be parsed yet."""
        return self._requests.part[self._released :] if direction == UPSTREAM else b""

    def pass_on(
        self, direction: int, data: bytes, now: float, out: list[Command], *, length: int | None = None
    ) -> None:
        """Send `data` for the next fragment of the current read.

        Args:
            length: The original length of the fragment, if `data` replaces it.
        """
        self._seen += len(data) if length is None else length
        self.pipes.emit(direction, None, data, now, out)

    def _ask(self, data: bytes, now: float, out: list[Command]) -> None:
        for fragment in self._requests.feed(data):
            already_sent = min(self._released, len(fragment.data))
            self._released -= already_sent
            if fragment.request is not None:
                # A request cannot be intercepted once the server has received part of it.
                replacement = None if already_sent else self.exchange(fragment.request, now, out)
                self._swallows = replacement is not None
                if replacement is None:
                    self.take(fragment.request)
                else:
                    self.pipes.emit(UPSTREAM, None, replacement, now, out)
            remainder = fragment.data[already_sent:]
            self.pass_on(UPSTREAM, b"" if self._swallows else remainder, now, out, length=len(remainder))
        self.settled(now, out)
        if not self.toxics:
            self.release(UPSTREAM, now, out)

    def release(self, direction: int, now: float, out: list[Command]) -> None:
        if direction == UPSTREAM and not self._swallows:
            buffer = self._requests.part
            already_sent = self._released
            self._released = len(buffer)
            self.pipes.emit(UPSTREAM, None, buffer[already_sent:], now, out)
