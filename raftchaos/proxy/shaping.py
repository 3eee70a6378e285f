"""The fast path under faults that only decide when bytes continue, such as `latency` and `bandwidth`.

A usual request alone on its connection, and its usual response, need no queue and no following: the toxic is asked when
the message continues, and the message waits here until then. Before anything else happens on the connection the engine
gets what is under way, with what the toxic has said, and so knows exactly what it would have known. So it is
with small reads of a protocol that nobody follows, one at a time.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, Protocol

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Command
from raftchaos.proxy.engine import Engine
from raftchaos.proxy.heads import RequestHead, whole_request, whole_response
from raftchaos.proxy.http1_messages import Exchange
from raftchaos.proxy.stats import Stats
from raftchaos.proxy.toxic import Chunks, Shape

SMALL: Final = 16 * 1024  # bytes; larger reads take no fast path. No toxic has a smaller window.
_UNREAD: Final = RequestHead("", b"", "1.1", (), False, False, False, 0)
_SENT: Final[Chunks] = []


class Owner(Protocol):
    """The owner of the sockets of a connection."""

    def run(self, commands: Sequence[Command]) -> None:
        """Carry out commands of the engine."""
        ...

    def send(self, direction: int, data: bytes) -> None:
        """Write data to where `direction` leads, if that is still there."""
        ...

    def remind(self, at: float, wake: Callable[[float], None]) -> None:
        """Call `wake` at this instant or a little later, with the time, instead of an earlier reminder."""
        ...


class Shaping:
    """The one exchange of a connection that is under way without the engine."""

    __slots__ = (
        "_began",
        "_count",
        "_engine",
        "_exchange",
        "_held",
        "_line",
        "_owner",
        "_plain",
        "_request",
        "_responded",
        "_response",
        "_stats",
        "_status",
        "shapes",
    )

    def __init__(self, owner: Owner, engine: Engine, stats: Stats) -> None:
        self._owner = owner
        self._engine = engine
        self._stats = stats
        self._exchange = Exchange(0, _UNREAD)  # for all of them: toxics that act on bytes know one only by its number
        self._count = 0  # exchanges that are over, and that the engine does not know of
        self._request = self._response = self._line = b""
        self._began = self._responded = 0.0
        self._status = 0
        self._plain = False  # the bytes are no HTTP: each read is on its own
        self._held = _SENT  # what the toxic made of the newest message, until that is sent
        self.shapes: tuple[Shape | None, Shape | None] | None = None
        """By direction; None while the engine sees everything."""

    def request(self, data: bytes, now: float) -> bool:
        """Data from the client. True: it is sent or held here; False: the engine must see it, after `hand_over`."""
        if self._request or self._response or len(data) >= SMALL:
            return False
        shapes = self.shapes
        if shapes is None:
            shapes = self.shapes = self._engine.shapes()
            if shapes is None:
                return False
            self._exchange.number, self._plain = self._engine.requests, self._engine.plain
        if self._plain:
            self._request, self._began = data, now
            self._hold(UPSTREAM, None, data, now)
            return True
        line = whole_request(data)
        if line is None:
            return False
        self._request, self._line, self._began = data, line, now
        if shapes[UPSTREAM] is None:
            self._owner.send(UPSTREAM, data)
        else:
            self._hold(UPSTREAM, self._exchange, data, now)
        return True

    def response(self, data: bytes, now: float) -> bool:
        """The same from the service."""
        if self.shapes is None or self._held or len(data) >= SMALL:
            return False
        if not self._plain:
            self._status = whole_response(data) if self._request else 0
            if not self._status:
                return False
        self._response, self._responded = data, now
        self._hold(DOWNSTREAM, None if self._plain else self._exchange, data, now)
        return True

    def _hold(self, direction: int, exchange: Exchange | None, data: bytes, now: float) -> None:
        assert self.shapes is not None
        shape = self.shapes[direction]
        self._held = chunks = [(now, data)] if shape is None else shape(direction, exchange, now, data)
        if len(chunks) != 1 or len(chunks[0][1]) != len(data):
            self.hand_over()
        elif chunks[0][0] <= now:
            self._release(now)
        else:
            self._owner.remind(chunks[0][0], self._release)

    def _release(self, now: float) -> None:
        """Send what is held, unless the engine has taken it over."""
        held, self._held = self._held, _SENT
        if not held:
            return
        request, response, stats = self._request, self._response, self._stats
        self._owner.send(DOWNSTREAM if response else UPSTREAM, held[0][1])
        if self._plain:
            self._engine.turn(held[0][1], now if response else self._began, answer=bool(response))
        elif response:
            stats.requests += 1
            stats.counts.answered(self._line, self._status, now - self._began, touched=True)
            self._count += 1
            self._exchange.number += 1
        else:
            return
        stats.bytes_up += len(request)
        stats.bytes_down += len(response)
        self._request = self._response = b""

    def hand_over(self) -> None:
        """Tell the engine all that it has not seen. It sees everything from now on, until the next usual request."""
        request, response, held, stats = self._request, self._response, self._held, self._stats
        self._request = self._response = b""
        self._held, self.shapes = _SENT, None
        self._engine.skip(self._count)
        self._count = 0
        if request:
            stats.bytes_up += len(request)
            self._tell(UPSTREAM, request, self._began, _SENT if response else held)
        if response:
            stats.bytes_down += len(response)
            self._tell(DOWNSTREAM, response, self._responded, held)

    def _tell(self, direction: int, data: bytes, at: float, chunks: Chunks) -> None:
        if chunks is not _SENT:
            self._stats.unsent[direction] += len(data)
        self._owner.run(self._engine.shaped(direction, data, at, chunks))
