"""`DelayFastPath` is the counterpart for faults that only delay bytes, such as `latency` and `bandwidth`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, Protocol

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Command
from raftchaos.proxy.engine import Engine
from raftchaos.proxy.heads import RequestHead, whole_request, whole_response
from raftchaos.proxy.http1_messages import Exchange
from raftchaos.proxy.stats import Stats
from raftchaos.proxy.toxic import Chunks, Shape

SMALL: Final = 16 * 1024
"""Only reads below this size take a fast path. No toxic has a smaller buffer limit."""
_UNREAD: Final = RequestHead("", b"", "1.1", (), False, False, False, 0)
_SENT: Final[Chunks] = []
"""The marker for a message of which nothing is left to send. It is compared by identity."""


class Owner(Protocol):
    """The interface that `DelayFastPath` needs from its connection."""

    def run(self, commands: Sequence[Command]) -> None:
        """Execute commands of the engine."""
        ...

    def send(self, direction: int, data: bytes) -> None:
        """Write data to the destination of `direction`, if that socket is still open."""
        ...

    def remind(self, at: float, callback: Callable[[float], None]) -> None:
        """Call `callback` with the current time at `at` or slightly later. This replaces the previous timer."""
        ...


class Shaping:
    """Delays one simple exchange at a time, or one small read of an opaque connection, without the engine.

    It asks the toxic when to send the message, and holds the message until then. If anything else happens on the
    connection, `hand_over` replays the exchange to the engine together with the toxic's decision, so that the toxic is
    not asked twice.
    """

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
        # One object serves all exchanges, because toxics that act on bytes look only at its number.
        self._exchange = Exchange(0, _UNREAD)
        self._count = 0  # The engine has not been informed of these completed exchanges.
        self._request = b""
        self._response = b""
        self._line = b""
        self._began = 0.0
        self._responded = 0.0
        self._status = 0
        self._plain = False  # On an opaque connection, each read is handled on its own.
        self._held = _SENT  # This is the toxic's output for the latest message, until it is sent.
        self.shapes: tuple[Shape | None, Shape | None] | None = None
        """The shape function of each direction, or None while the engine sees all data."""

    def request(self, data: bytes, now: float) -> bool:
        """Send or hold data from the client and return True, or return False if the engine must see it.

        After False, call `hand_over` before passing the data to the engine.
        """
        if self._request or self._response or len(data) >= SMALL:
            return False
        shapers = self.shapes
        if shapers is None:
            shapers = self.shapes = self._engine.shapes()
            if shapers is None:
                return False
            self._exchange.number = self._engine.requests
            self._plain = self._engine.plain
        if self._plain:
            self._request = data
            self._began = now
            self._hold(UPSTREAM, None, data, now)
            return True
        line = whole_request(data)
        if line is None:
            return False
        self._request = data
        self._line = line
        self._began = now
        if shapers[UPSTREAM] is None:
            self._owner.send(UPSTREAM, data)
        else:
            self._hold(UPSTREAM, self._exchange, data, now)
        return True

    def response(self, data: bytes, now: float) -> bool:
        """Send or hold data from the service and return True, or return False if the engine must see it."""
        if self.shapes is None or self._held or len(data) >= SMALL:
            return False
        if not self._plain:
            self._status = whole_response(data) if self._request else 0
            if not self._status:
                return False
        self._response = data
        self._responded = now
        self._hold(DOWNSTREAM, None if self._plain else self._exchange, data, now)
        return True

    def _hold(self, direction: int, exchange: Exchange | None, data: bytes, now: float) -> None:
        assert self.shapes is not None
        shape = self.shapes[direction]
        self._held = chunks = [(now, data)] if shape is None else shape(direction, exchange, now, data)
        if len(chunks) != 1 or len(chunks[0][1]) != len(data):
            self.hand_over()  # The toxic has split or shortened the message, which needs the engine's queues.
            return
        due_at = chunks[0][0]
        if due_at <= now:
            self._release(now)
        else:
            self._owner.remind(due_at, self._release)

    def _release(self, now: float) -> None:
        """Send the held message, unless it was handed over to the engine."""
        held = self._held
        self._held = _SENT
        if not held:
            return
        request = self._request
        response = self._response
        stats = self._stats
        data = held[0][1]
        self._owner.send(DOWNSTREAM if response else UPSTREAM, data)
        if self._plain:
            self._engine.turn(data, now if response else self._began, is_response=bool(response))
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
        """Replay everything that the engine has not seen. It then sees all data until the next simple request."""
        request = self._request
        response = self._response
        held = self._held
        stats = self._stats
        self._request = self._response = b""
        self._held = _SENT
        self.shapes = None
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
