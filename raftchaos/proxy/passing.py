"""The fast paths, which relay small messages without calling the engine for each of them.

A *simple exchange* is a single HTTP/1.1 request that arrives complete in one read, followed by its response in one
read. Nearly all traffic consists of these. A connection is *opaque* if its bytes are not parsed at all.

Without faults, `FastPath` forwards data at once and only notes each pair of a client read and a service read.
`ExchangeBatch` later parses many pairs in a row, which takes half as long as parsing each between system calls. Simple
exchanges are only counted, and other pairs are replayed to the engine in order.

Before any other event, the fast path *catches up*: it replays everything that it has noted. The engine has no clock, so
it ends up in the same state as if it had seen the data on arrival.
"""

from __future__ import annotations

import logging
from typing import Final, Protocol

from raftchaos.proxy import shaping
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.engine import Engine
from raftchaos.proxy.heads import whole_request, whole_response
from raftchaos.proxy.shaping import SMALL, Shaping
from raftchaos.proxy.stats import Stats
from raftchaos.proxy.turns import Turns

log = logging.getLogger("raftchaos.proxy")
MANY: Final = 32  # Parsing a batch of this size takes about 0.1 ms.


class Owner(shaping.Owner, Protocol):
    """The interface that `FastPath` needs from its connection."""

    def abort(self) -> None:
        """Close the connection immediately."""
        ...


class Passed:
    """The forwarded but unparsed pairs of reads from all connections of the process."""

    __slots__ = ("pairs",)

    def __init__(self) -> None:
        self.pairs: list[tuple[Passing, bytes, float, bytes, float]] = []
        """The pairs in order of arrival: the fast path, the request and its time, and the response and its time."""

    def look(self) -> None:
        """Count the simple exchanges, and replay the other pairs to their engines."""
        pairs = self.pairs[:]
        self.pairs.clear()
        for fast_path, request, requested_at, response, responded_at in pairs:
            if fast_path.rests and (line := whole_request(request)) and (status := whole_response(response)):
                fast_path.count += 1
                stats = fast_path.stats
                stats.requests += 1
                stats.bytes_up += len(request)
                stats.bytes_down += len(response)
                stats.counts.answered(line, status, responded_at - requested_at)
            else:
                fast_path.tell((UPSTREAM, request, requested_at), (DOWNSTREAM, response, responded_at))


class Passing:
    """The fast path of one connection while it has no faults."""

    __slots__ = (
        "_began",
        "_engine",
        "_owner",
        "_passed",
        "_request",
        "_turns",
        "count",
        "plain",
        "rests",
        "shaping",
        "stats",
    )

    def __init__(self, owner: Owner, engine: Engine, stats: Stats, batch: Passed) -> None:
        self._owner = owner
        self._engine = engine
        self._passed = batch
        self._request: bytes | None = None  # It was forwarded, and its response has not arrived.
        self._began = 0.0
        self._turns: Turns | None = None
        self.stats = stats
        self.shaping = Shaping(owner, engine, stats)
        """The fast path that takes over while faults only delay data."""
        self.count = 0
        """The number of completed exchanges that the engine has not been informed of."""
        self.rests = False
        """Whether the engine is between exchanges, so that the client's next byte starts a request."""
        self.plain = False
        """Whether the bytes of the connection are no longer parsed."""

    def request(self, data: bytes, now: float) -> bool:
        """Note data from the client and return True to have it forwarded, or False if the engine must see it."""
        if len(data) >= SMALL:
            return False
        if self.rests and self._request is None:
            self._request = data
            self._began = now
            return True
        if self.plain:
            self.stats.bytes_up += len(data)
            if self._turns is not None:
                self._turns.asks(data, now)
        return self.plain

    def response(self, data: bytes, now: float) -> bool:
        """Note data from the service and return True to have it forwarded, or False if the engine must see it."""
        if len(data) >= SMALL:
            return False
        request = self._request
        if request is not None:
            self._request = None
            pairs = self._passed.pairs
            pairs.append((self, request, self._began, data, now))
            if len(pairs) >= MANY:
                self._passed.look()
            return True
        if self.plain:
            self.stats.bytes_down += len(data)
            if self._turns is not None:
                self._turns.answers(data, now)
        return self.plain

    def catch_up(self) -> None:
        """Replay all noted data to the engine, and disable the fast path until the next `refresh`."""
        if self._passed.pairs:
            self._passed.look()
        if self._request is not None:
            request = self._request
            self._request = None
            self.tell((UPSTREAM, request, self._began))
        elif self.count:
            self.tell()
        elif self.shaping.shapes is not None:
            self.shaping.hand_over()
        self.rests = False
        self.plain = False

    def settle(self) -> None:
        """Ask the engine, which must be up to date, whether the next data may take the fast path."""
        self.rests, self.plain, self._turns = self._engine.rests()

    def tell(self, *reads: tuple[int, bytes, float]) -> None:
        """Show already forwarded reads to the engine. Each is a direction, the data and its arrival time."""
        self._engine.skip(self.count)
        self.count = 0
        try:
            for direction, data, at in reads:
                if direction == UPSTREAM:
                    self.stats.bytes_up += len(data)
                else:
                    self.stats.bytes_down += len(data)
                self._owner.run(self._engine.relayed(direction, data, at))
            self.settle()
        except Exception:  # A bug on one connection must not stop the rest of the batch.
            log.exception("a connection could not be followed")
            self._owner.abort()
