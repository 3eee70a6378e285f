"""The fast path: requests alone on their connection that arrive whole in one read, as do their responses.

While no fault is on a connection, its bytes are relayed whatever they mean. So data that comes in turns, first from the
client, then from the service, is sent on at once and only noted. Many such pairs are parsed in a row, which takes half
the time of parsing each between calls of the kernel. A pair other than one usual request with its one response is
passed to the engine, in order; so is all that was noted, before anything that the engine must see.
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
MANY: Final = 32  # pairs parsed in a row: a tenth of a millisecond


class Owner(shaping.Owner, Protocol):
    """The owner of the sockets of a connection."""

    def abort(self) -> None:
        """End the connection."""
        ...


class Passed:
    """The pairs of all connections of a process that are not parsed yet."""

    __slots__ = ("pairs",)

    def __init__(self) -> None:
        self.pairs: list[tuple[Passing, bytes, float, bytes, float]] = []
        """In their order: request and response, each with the instant at which it came."""

    def look(self) -> None:
        """Parse and count them, and pass unusual ones to their engines."""
        pairs = self.pairs[:]
        self.pairs.clear()
        for passing, request, began, response, at in pairs:
            if passing.rests and (line := whole_request(request)) and (status := whole_response(response)):
                passing.count += 1
                stats = passing.stats
                stats.requests += 1
                stats.bytes_up += len(request)
                stats.bytes_down += len(response)
                stats.counts.answered(line, status, at - began)
            else:
                passing.tell((UPSTREAM, request, began), (DOWNSTREAM, response, at))


class Passing:
    """What passes on one connection."""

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

    def __init__(self, owner: Owner, engine: Engine, stats: Stats, passed: Passed) -> None:
        self._owner = owner
        self._engine = engine
        self._passed = passed
        self._request: bytes | None = None  # it was sent on; its response has not come
        self._began = 0.0
        self._turns: Turns | None = None
        self.stats = stats
        self.shaping = Shaping(owner, engine, stats)
        """What passes while a fault is active."""
        self.count = 0
        """Requests that were answered and that the engine does not know of."""
        self.rests = False
        """Nothing is under way, as far as the engine knows, and the next byte begins a request."""
        self.plain = False
        """Nothing is looked for in these bytes any more."""

    def request(self, data: bytes, now: float) -> bool:
        """Data from the client. True: it is noted, send it on; False: the engine must see it."""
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
        """The same from the service."""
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
        """Pass all that is noted to the engine. It must see everything from now on, until `settle`."""
        if self._passed.pairs:
            self._passed.look()
        if self._request is not None:
            request, self._request = self._request, None
            self.tell((UPSTREAM, request, self._began))
        elif self.count:
            self.tell()
        elif self.shaping.shapes is not None:
            self.shaping.hand_over()
        self.rests = self.plain = False

    def settle(self) -> None:
        """The engine has seen everything: find out whether the next data may pass."""
        self.rests, self.plain, self._turns = self._engine.rests()

    def tell(self, *reads: tuple[int, bytes, float]) -> None:
        """Let the engine track data that was sent on, each part with its direction and instant."""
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
        except Exception:  # a defect on one connection: continue with the others
            log.exception("a connection could not be followed")
            self._owner.abort()
