"""The fast path for faults that only delay bytes, such as `latency` and `bandwidth`.

A toxic's *shape function* decides when data is sent. `fast_path` explains simple exchanges and opaque connections.
"""

from collections.abc import Callable, Sequence
from typing import Final, Protocol

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Command
from raftchaos.proxy.engine.engine import Engine
from raftchaos.proxy.measurement.counters import ProxyCounters
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.toxic import ShapeFunction, TimedChunks
from raftchaos.proxy.wire.http1 import RequestHead, match_complete_request, match_complete_response

MAX_FAST_PATH_BYTES: Final = 16 * 1024
"""Only reads below this size take a fast path. Such a read fits into the buffer of every toxic."""


_PLACEHOLDER_HEAD: Final = RequestHead(
    method="", target=b"", version="1.1", fields=(), upgrade=False, expect_continue=False, chunked=False, length=0
)
_NOTHING_HELD: Final[TimedChunks] = []
"""A sentinel, compared by identity, that means that no part of a message is waiting to be sent."""


class DelayPathOwner(Protocol):
    """The interface that `DelayFastPath` needs from its connection."""

    def execute(self, commands: Sequence[Command]) -> None:
        """Execute commands of the engine."""
        ...

    def send(self, direction: int, data: bytes) -> None:
        """Write data to the destination of `direction`, if that socket is still open."""
        ...

    def set_timer(self, at: float, callback: Callable[[float], None]) -> None:
        """Schedule `callback` for the time `at`, replacing any earlier timer. It receives the current time."""
        ...


class DelayFastPath:
    """Delays one simple exchange at a time, or one small read of an opaque connection, without the engine.

    This class asks the toxic when to send the message, and holds the message until then. If anything else happens on
    the connection, `hand_over` replays the exchange to the engine together with the toxic's decision, so that the toxic
    is not asked twice.

    An exchange passes through these states, and `hand_over` returns to the first from any of them:

        state               shapers   _request   _response   _held_chunks
        not in use          None      empty      empty       _NOTHING_HELD
        idle                set       empty      empty       _NOTHING_HELD
        holding a request   set       set        empty       the request
        awaiting response   set       set        empty       _NOTHING_HELD
        holding a response  set       set        set         the response

    On an opaque connection, either `_request` or `_response` is set, and the path is idle again once that is sent.
    The bytes of a message are counted exactly once: by `_release` when the exchange ends, or else by `hand_over`.
    """

    __slots__ = (
        "_engine",
        "_exchange",
        "_held_chunks",
        "_is_opaque",
        "_owner",
        "_request",
        "_request_line",
        "_requested_at",
        "_responded_at",
        "_response",
        "_skipped_exchanges",
        "_stats",
        "_status",
        "shapers",
    )

    def __init__(self, owner: DelayPathOwner, engine: Engine, stats: ProxyCounters) -> None:
        self._owner = owner
        self._engine = engine
        self._stats = stats
        # One `Exchange` object is reused for all exchanges, because toxics that only delay bytes read nothing but its
        # `number` field.
        self._exchange = Exchange(0, _PLACEHOLDER_HEAD)
        # The number of completed exchanges that the engine does not know about yet.
        self._skipped_exchanges = 0
        self._request = b""
        self._response = b""
        self._request_line = b""
        self._requested_at = 0.0
        self._responded_at = 0.0
        self._status = 0
        self._is_opaque = False  # On an opaque connection, each read is handled on its own.
        self._held_chunks = _NOTHING_HELD  # This is the toxic's output for the latest message, until it is sent.
        self.shapers: tuple[ShapeFunction | None, ShapeFunction | None] | None = None
        """The shape function of each direction (None if it has none), or None while this path is not in use."""

    def try_request(self, data: bytes, now: float) -> bool:
        """Try to handle data from the client, by sending it now or holding it until it is due.

        Return False if the engine must handle the data instead. In that case, call `hand_over` before passing the data
        to the engine.
        """
        if self._request or self._response or len(data) >= MAX_FAST_PATH_BYTES:
            return False
        shapers = self.shapers
        if shapers is None:
            shapers = self.shapers = self._engine.fast_path_shapers()
            if shapers is None:
                return False
            self._exchange.number = self._engine.request_count
            self._is_opaque = self._engine.is_opaque
        if self._is_opaque:
            self._request = data
            self._requested_at = now
            self._shape_and_hold(UPSTREAM, None, data, now)
            return True
        line = match_complete_request(data)
        if line is None:
            return False
        self._request = data
        self._request_line = line
        self._requested_at = now
        if shapers[UPSTREAM] is None:
            self._owner.send(UPSTREAM, data)
        else:
            self._shape_and_hold(UPSTREAM, self._exchange, data, now)
        return True

    def try_response(self, data: bytes, now: float) -> bool:
        """Try to handle data from the service. Return False if the engine must handle it instead."""
        if self.shapers is None or self._held_chunks or len(data) >= MAX_FAST_PATH_BYTES:
            return False
        if not self._is_opaque:
            self._status = match_complete_response(data) if self._request else 0
            if not self._status:
                return False
        self._response = data
        self._responded_at = now
        self._shape_and_hold(DOWNSTREAM, None if self._is_opaque else self._exchange, data, now)
        return True

    def _shape_and_hold(self, direction: int, exchange: Exchange | None, data: bytes, now: float) -> None:
        assert self.shapers is not None
        shape = self.shapers[direction]
        self._held_chunks = chunks = [(now, data)] if shape is None else shape(direction, exchange, now, data)
        if len(chunks) != 1:
            self.hand_over()  # The toxic has split or dropped the message, which needs the engine's queues.
            return
        due_at, shaped_data = chunks[0]
        if len(shaped_data) != len(data):
            self.hand_over()  # The toxic has shortened the message.
            return
        if due_at <= now:
            self._release(now)
        else:
            self._owner.set_timer(due_at, self._release)

    def _release(self, now: float) -> None:
        """Send the held message, unless it was handed over to the engine."""
        held_chunks = self._held_chunks
        self._held_chunks = _NOTHING_HELD
        if not held_chunks:
            return
        request = self._request
        response = self._response
        stats = self._stats
        _, data = held_chunks[0]
        self._owner.send(DOWNSTREAM if response else UPSTREAM, data)
        if self._is_opaque:
            self._engine.record_opaque_data(data, now if response else self._requested_at, is_response=bool(response))
        elif response:
            stats.requests += 1
            stats.current_second.record_request_line(
                self._request_line, self._status, now - self._requested_at, is_affected=True
            )
            self._skipped_exchanges += 1
            self._exchange.number += 1
        else:
            return
        stats.bytes_up += len(request)
        stats.bytes_down += len(response)
        self._request = self._response = b""

    def hand_over(self) -> None:
        """Replay the current exchange to the engine, which then handles all data until `try_request` next succeeds."""
        request = self._request
        response = self._response
        held_chunks = self._held_chunks
        stats = self._stats
        self._request = self._response = b""
        self._held_chunks = _NOTHING_HELD
        self.shapers = None
        self._engine.skip_exchanges(self._skipped_exchanges)
        self._skipped_exchanges = 0
        if request:
            stats.bytes_up += len(request)
            self._replay(UPSTREAM, request, self._requested_at, _NOTHING_HELD if response else held_chunks)
        if response:
            stats.bytes_down += len(response)
            self._replay(DOWNSTREAM, response, self._responded_at, held_chunks)

    def _replay(self, direction: int, data: bytes, at: float, chunks: TimedChunks) -> None:
        if chunks is not _NOTHING_HELD:
            self._stats.unsent_bytes[direction] += len(data)
        self._owner.execute(self._engine.replay_shaped(direction, data, at, chunks))
