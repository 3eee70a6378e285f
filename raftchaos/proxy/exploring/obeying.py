"""Injects the faults of a search for weak spots at a proxy behind the entry.

The injector reads the trial token of each request, records its trial number for the next report, and applies the fault
that the token names for this proxy to that request only.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import ClassVar

from raftchaos import limits
from raftchaos.core.tickets import AtProxy
from raftchaos.model.parameters.proxied import ProxyParameters
from raftchaos.proxy.calls import Call, Touch
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Ending
from raftchaos.proxy.delayline import NEVER, DelayLine
from raftchaos.proxy.editing import Edit, Head
from raftchaos.proxy.exploring.candidates import PerRequest
from raftchaos.proxy.exploring.member import REWRITTEN, Member
from raftchaos.proxy.heads import whole_response
from raftchaos.proxy.http1_messages import Exchange
from raftchaos.proxy.toxic import Answer, Chunks, Client, Fault, Toxic


class Obeying(Fault):
    """The component of the `explore` fault that runs on a proxy with candidate faults."""

    def __init__(
        self, name: str, faults: Mapping[int, PerRequest], codec: Member, *, strip_tokens: bool, max_trials: int
    ) -> None:
        """Create the injector of one proxy.

        Args:
            name: The proxy's name.
            faults: The faults of this proxy's candidates, by candidate index.
            codec: The codec of the header that carries tokens.
            strip_tokens: Whether to hide the tokens from the upstream, which is a third party.
            max_trials: The most trial numbers in one report. The oldest are dropped.
        """
        super().__init__(ProxyParameters(), 0)
        self._name = name
        self._member = codec
        self._stranger = strip_tokens
        self._faults = {b"%d" % index: request_faults for index, request_faults in faults.items()}
        self._tickets: deque[int] = deque(maxlen=max_trials)
        self._requests = self._rewritten = 0
        self.calls = 0
        """The number of gRPC calls since the last report."""
        self.other = 0
        """The number of calls and connections of other protocols that have ended since the last report."""
        self.other_open = 0
        """The number of such connections that are open. Pooled connections thus count in every report."""
        # Each hook of a toxic slows down every request on its connection, so only those that may be needed are enabled.
        toxics = [
            toxic
            for request_faults in faults.values()
            if (toxic := request_faults.http.toxic(0, Client(""), 0.0)) is not None
        ]
        self.responds = any(toxic.responds for toxic in toxics)
        self.ends = any(toxic.ends or (toxic.responds and toxic.shapes(DOWNSTREAM)) for toxic in toxics)
        self.directions = [
            direction
            for direction in (UPSTREAM, DOWNSTREAM)
            if self.ends or any(toxic.shapes(direction) for toxic in toxics)
        ]

    def report(self) -> AtProxy:
        """Return and reset the counts of the traffic since the last call."""
        other_protocols = self.other + self.other_open
        observation = AtProxy(
            self._name, self._requests, self._rewritten, other_protocols, tuple(self._tickets), self.calls
        )
        self._requests = self._rewritten = self.other = self.calls = 0
        self._tickets.clear()
        return observation

    def drawn(self, request: Exchange | Call) -> PerRequest | None:
        """Record an incoming request, and return the faults that its token names for this proxy, if any."""
        self._requests += 1
        token = self._member.read(request.head)
        if self._stranger:
            request.head = self._member.removed(request.head)
        if token is None:
            return None
        if token is REWRITTEN:
            self._rewritten += 1
            return None
        trial_number, fault_indexes = token
        self._tickets.append(trial_number)
        for index in fault_indexes.split(b"-"):
            if (faults := self._faults.get(index)) is not None:
                request.watcher = request.watcher or faults.tally
                return faults
        return None

    def toxic(self, position: int, client: Client, now: float) -> Toxic:
        return _ObeyingToxic(self, position, client)


class _ObeyingToxic(Toxic):
    """Delegates each hook to the toxic of the fault that a request's token names, for that request only."""

    __slots__ = ("_client", "_ender", "_fault", "_held_until", "_other", "_position", "_toxics", "ends", "responds")

    http: ClassVar[bool] = True
    calls: ClassVar[bool] = True

    def __init__(self, injector: Obeying, position: int, client: Client) -> None:
        super().__init__()
        self._fault = injector
        self._position = position
        self._client = client
        self.ends = injector.ends  # type: ignore[misc]
        self.responds = injector.responds  # type: ignore[misc]
        self._toxics: dict[Fault, Toxic | None] = {}  # Each is created on first use.
        # A toxic that may close the connection keeps its request forever, so there is at most one.
        self._ender: Toxic | None = None
        self._held_until = NEVER
        self._other = False

    def _toxic(self, fault: Fault, now: float) -> Toxic | None:
        if fault not in self._toxics:
            self._toxics[fault] = fault.toxic(self._position, self._client, now)
        return self._toxics[fault]

    def request(self, exchange: Exchange, now: float) -> Answer | None:
        faults = self._fault.drawn(exchange)
        if faults is None or (toxic := self._toxic(faults.http, now)) is None:
            return None
        exchange.drawn = toxic
        if toxic.ends and self._ender is None:
            self._ender = toxic
            self._follow()
        return toxic.request(exchange, now)

    def call(self, call: Call, *, fresh: bool) -> Touch | None:
        if not fresh:
            return None
        if not call.is_grpc:
            self._fault.other += 1
            return None
        self._fault.calls += 1
        faults = self._fault.drawn(call)
        toxic = None if faults is None or faults.grpc is None else self._toxic(faults.grpc, call.began)
        return None if toxic is None else toxic.call(call, fresh=True)

    def edit(self, direction: int, exchange: Exchange, now: float) -> Edit | None:
        toxic = exchange.drawn
        if not isinstance(toxic, Toxic) or toxic.gone:
            return None
        edits_direction = toxic.responds if direction == DOWNSTREAM else toxic.http
        return toxic.edit(direction, exchange, now) if edits_direction else None

    def not_http(self, kind: str, count: int = 1) -> None:
        if not self._other and kind != "skipped_http2":
            self._other = True
            self._fault.other_open += 1

    def shapes(self, direction: int) -> bool:
        return direction in self._fault.directions

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> Chunks:
        toxic = None if exchange is None else exchange.drawn
        if not isinstance(toxic, Toxic) or toxic.gone or not toxic.shapes(direction):
            return [(at, data)]
        chunks = toxic.shape(direction, exchange, at, data)
        if self.ends and chunks and chunks[-1][0] == NEVER:
            self._held_until = min(self._held_until, at + limits.EXPLORE_HELD)
            self._follow()
        return chunks

    def end(self, direction: int, at: float) -> float:
        """Close a held connection when its client does. A long search would otherwise accumulate thousands of them."""
        if direction == UPSTREAM and (self._ender is not None or self._held_until != NEVER):
            self.ending = Ending.HANG_UP
        return at

    def ends_behind(self, direction: int, line: DelayLine) -> None:
        """Add `Connection: close` to a delayed response if the upstream has meanwhile closed the connection as idle.

        Otherwise the client would send its next request before it sees the end of the connection, and that request
        would fail although nothing was down.
        """
        exchange = line.chunks[-1][2]
        if direction == UPSTREAM or exchange is None or exchange.drawn is None:
            return
        index, data = next((index, chunk[1]) for index, chunk in enumerate(line.chunks) if chunk[2] is exchange)
        response = exchange.response  # This is None if the response arrived in one piece.
        starts_with_head = whole_response(data) if response is None else response.plain and data == response.fields
        if starts_with_head:
            head_size = data.index(b"\r\n\r\n") + 4
            head = Head(data[:head_size])
            head.set(b"Connection", b"close")
            line.change(index, head.encode() + data[head_size:])

    def wake(self, now: float) -> None:
        if self._ender is not None and self._ender.wake_at <= now:
            self._ender.wake(now)
        self._follow()
        if self._held_until <= now:
            self.ending = self.ending or Ending.HANG_UP

    def _follow(self) -> None:
        """Adopt the wake-up time and the close mode of the toxic that may close the connection."""
        toxic = self._ender
        self.wake_at = min(self._held_until, NEVER if toxic is None else toxic.wake_at)
        if toxic is not None:
            self.ending = self.ending or toxic.ending or toxic.cut

    def leave(self, now: float) -> None:
        if self._ender is not None:
            self._ender.leave(now)
            self._follow()

    def closed(self) -> None:
        for toxic in filter(None, self._toxics.values()):
            toxic.gone = True
        if self._other:
            self._other = False
            self._fault.other_open -= 1
            self._fault.other += 1
