"""The fast path, which relays small messages without calling the engine for each of them.

A *simple exchange* is a single HTTP/1.1 request that arrives complete in one read, followed by its response in one
read. Nearly all traffic consists of these.

Without faults, `FastPath` forwards data at once and only records it, as pairs of one read from the client and one from
the service. `ExchangeBatch` later parses many pairs in a row, which takes half as long as parsing each pair on arrival,
between system calls. Simple exchanges are only counted, and other pairs are replayed to the engine in order.

Before the engine handles any other event of the connection, the fast path *catches up*: it replays everything that it
has recorded, with the original arrival times. The engine never reads a clock, so it ends up in the same state as if it
had seen the data on arrival.

`delay_path` is the counterpart for faults that only delay bytes, such as `latency` and `bandwidth`.
"""

import logging
from typing import Final, Protocol

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.engine.engine import Engine
from raftchaos.proxy.measurement.counters import ProxyCounters
from raftchaos.proxy.measurement.opaque_timer import OpaqueExchangeTimer
from raftchaos.proxy.runtime.delay_path import MAX_FAST_PATH_BYTES, DelayFastPath, DelayPathOwner
from raftchaos.proxy.wire.http1 import match_complete_request, match_complete_response

MAX_BATCH_PAIRS: Final = 32  # Parsing a batch of this size takes about 0.1 ms.

log = logging.getLogger("raftchaos.proxy")


class FastPathOwner(DelayPathOwner, Protocol):
    """The interface that `FastPath` needs from its connection."""

    def abort(self) -> None:
        """Close the connection immediately."""
        ...


class ExchangeBatch:
    """The forwarded but unparsed pairs of reads from all connections of the process."""

    __slots__ = ("pairs",)

    def __init__(self) -> None:
        self.pairs: list[tuple[FastPath, bytes, float, bytes, float]] = []
        """The pairs in order of arrival: the fast path, the request and its time, and the response and its time."""

    def flush(self) -> None:
        """Count the simple exchanges, and replay the other pairs to their engines."""
        pairs = self.pairs[:]
        self.pairs.clear()
        for fast_path, request, requested_at, response, responded_at in pairs:
            if (
                fast_path.is_idle
                and (line := match_complete_request(request))
                and (status := match_complete_response(response))
            ):
                fast_path.skipped_exchanges += 1
                stats = fast_path.stats
                stats.requests += 1
                stats.bytes_up += len(request)
                stats.bytes_down += len(response)
                stats.current_second.record_request_line(line, status, responded_at - requested_at)
            else:
                fast_path.replay((UPSTREAM, request, requested_at), (DOWNSTREAM, response, responded_at))
                fast_path.refresh()


class FastPath:
    """The fast path of one connection while it has no faults.

    The engine lags behind by `skipped_exchanges`, this connection's pairs in the batch, and `_pending_request`, in this
    order. All of that data has already been forwarded. The owner calls `catch_up` before it uses the engine, and
    `refresh` afterward. While `delay_path` is in use, this class has nothing recorded.
    """

    __slots__ = (
        "_batch",
        "_engine",
        "_opaque_timer",
        "_owner",
        "_pending_request",
        "_requested_at",
        "delay_path",
        "is_idle",
        "is_opaque",
        "skipped_exchanges",
        "stats",
    )

    def __init__(self, owner: FastPathOwner, engine: Engine, stats: ProxyCounters, batch: ExchangeBatch) -> None:
        self._owner = owner
        self._engine = engine
        self._batch = batch
        self._pending_request: bytes | None = None  # A forwarded request whose response has not arrived.
        self._requested_at = 0.0
        self._opaque_timer: OpaqueExchangeTimer | None = None
        self.stats = stats
        self.delay_path = DelayFastPath(owner, engine, stats)
        """The fast path that takes over while faults only delay data."""
        self.skipped_exchanges = 0
        """The number of completed exchanges that the engine does not know about yet."""
        self.is_idle = False
        """Whether the engine is between exchanges, so that the client's next byte starts a request."""
        self.is_opaque = False
        """Whether the bytes of the connection are no longer parsed."""

    def try_request(self, data: bytes, now: float) -> bool:
        """Record client data and return True if the caller may forward it. Return False if the engine must see it."""
        if len(data) >= MAX_FAST_PATH_BYTES:
            return False
        if self.is_idle and self._pending_request is None:
            self._pending_request = data
            self._requested_at = now
            return True
        if self.is_opaque:
            self.stats.bytes_up += len(data)
            if self._opaque_timer is not None:
                self._opaque_timer.on_client_data(data, now)
        return self.is_opaque

    def try_response(self, data: bytes, now: float) -> bool:
        """Record service data and return True if the caller may forward it. Return False if the engine must see it."""
        if len(data) >= MAX_FAST_PATH_BYTES:
            return False
        request = self._pending_request
        if request is not None:
            self._pending_request = None
            pairs = self._batch.pairs
            pairs.append((self, request, self._requested_at, data, now))
            if len(pairs) >= MAX_BATCH_PAIRS:
                self._batch.flush()
            return True
        if self.is_opaque:
            self.stats.bytes_down += len(data)
            if self._opaque_timer is not None:
                self._opaque_timer.on_server_data(data, now)
        return self.is_opaque

    def catch_up(self) -> None:
        """Replay all recorded data to the engine, and disable the fast path until the next `refresh`."""
        if self._batch.pairs:
            self._batch.flush()
        if self._pending_request is not None:
            request = self._pending_request
            self._pending_request = None
            self.replay((UPSTREAM, request, self._requested_at))
        elif self.skipped_exchanges:
            self.replay()
        elif self.delay_path.shapers is not None:
            self.delay_path.hand_over()
        self.is_idle = False
        self.is_opaque = False

    def refresh(self) -> None:
        """Ask the engine whether the next data may take the fast path. The engine must have seen all earlier data."""
        self.is_idle, self.is_opaque, self._opaque_timer = self._engine.fast_path_state()

    def replay(self, *reads: tuple[int, bytes, float]) -> None:
        """Pass already forwarded data to the engine. Each read is a tuple of direction, data and arrival time."""
        if self.skipped_exchanges:
            self._engine.skip_exchanges(self.skipped_exchanges)
            self.skipped_exchanges = 0
        try:
            for direction, data, at in reads:
                if direction == UPSTREAM:
                    self.stats.bytes_up += len(data)
                else:
                    self.stats.bytes_down += len(data)
                if commands := self._engine.replay_forwarded(direction, data, at):
                    self._owner.execute(commands)
        except Exception:  # A bug on one connection must not stop the rest of the batch.
            log.exception("closing a connection after an error while parsing its traffic")
            self._owner.abort()
