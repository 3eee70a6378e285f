"""A proxy behind the entry of a search: it notes the ticket of each request, and injects the fault that it names."""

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
    """The part of `explore` on the proxy of some candidates."""

    def __init__(
        self, name: str, faults: Mapping[int, PerRequest], member: Member, *, stranger: bool, noted: int
    ) -> None:
        """`faults` are by their places. `stranger`: its service is not to see the member. `noted`: how many tickets a
        report may have; the oldest are dropped."""
        super().__init__(ProxyParameters(), 0)
        self._name, self._member, self._stranger = name, member, stranger
        self._faults = {b"%d" % place: one for place, one in faults.items()}
        self._tickets: deque[int] = deque(maxlen=noted)
        self._requests = self._rewritten = 0
        self.calls = 0
        """Of gRPC, since the last report."""
        self.other = 0
        """Calls and connections of other protocols that have ended since the last report."""
        self.other_open = 0
        """Such connections that are open: those of a pool count in each report."""
        # Each hook that a toxic has costs every request of its connection, so it has only those that may be needed.
        toxics = [toxic for one in faults.values() if (toxic := one.http.toxic(0, Client(""), 0.0)) is not None]
        self.responds = any(toxic.responds for toxic in toxics)
        self.ends = any(toxic.ends or (toxic.responds and toxic.shapes(DOWNSTREAM)) for toxic in toxics)
        self.directions = [way for way in (UPSTREAM, DOWNSTREAM) if self.ends or any(one.shapes(way) for one in toxics)]

    def report(self) -> AtProxy:
        """What has come since the last call."""
        other = self.other + self.other_open
        told = AtProxy(self._name, self._requests, self._rewritten, other, tuple(self._tickets), self.calls)
        self._requests = self._rewritten = self.other = self.calls = 0
        self._tickets.clear()
        return told

    def drawn(self, request: Exchange | Call) -> PerRequest | None:
        """A request has come, and the service has not seen it yet. Returns what its ticket names for this proxy."""
        self._requests += 1
        ticket = self._member.read(request.head)
        if self._stranger:
            request.head = self._member.removed(request.head)
        if ticket is None:
            return None
        if ticket is REWRITTEN:
            self._rewritten += 1
            return None
        self._tickets.append(ticket[0])
        for place in ticket[1].split(b"-"):
            if (drawn := self._faults.get(place)) is not None:
                request.watcher = request.watcher or drawn.tally
                return drawn
        return None

    def toxic(self, position: int, client: Client, now: float) -> Toxic:
        return _ObeyingToxic(self, position, client)


class _ObeyingToxic(Toxic):
    """Passes each hook on to the toxic of the fault that a request has drawn, and only for that request."""

    __slots__ = ("_client", "_ender", "_fault", "_held_until", "_other", "_position", "_toxics", "ends", "responds")

    http: ClassVar[bool] = True
    calls: ClassVar[bool] = True

    def __init__(self, fault: Obeying, position: int, client: Client) -> None:
        super().__init__()
        self._fault, self._position, self._client = fault, position, client
        self.ends, self.responds = fault.ends, fault.responds  # type: ignore[misc]
        self._toxics: dict[Fault, Toxic | None] = {}  # each made when it is first drawn here
        self._ender: Toxic | None = None  # it has its request for good, so no other follows on this connection
        self._held_until = NEVER
        self._other = False

    def _toxic(self, fault: Fault, now: float) -> Toxic | None:
        if fault not in self._toxics:
            self._toxics[fault] = fault.toxic(self._position, self._client, now)
        return self._toxics[fault]

    def request(self, exchange: Exchange, now: float) -> Answer | None:
        drawn = self._fault.drawn(exchange)
        if drawn is None or (toxic := self._toxic(drawn.http, now)) is None:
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
        drawn = self._fault.drawn(call)
        toxic = None if drawn is None or drawn.grpc is None else self._toxic(drawn.grpc, call.began)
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
        """A search lasts long and hits thousands of requests: their connections must not stay until it ends."""
        if direction == UPSTREAM and (self._ender is not None or self._held_until != NEVER):
            self.ending = Ending.HANG_UP
        return at

    def ends_behind(self, direction: int, line: DelayLine) -> None:
        """The service has closed what it takes for an idle connection. A delayed response has to say so, or the client
        sends its next request before it sees the end, and that fails although nothing was down."""
        last = line.chunks[-1][2]
        if direction == UPSTREAM or last is None or last.drawn is None:
            return
        place, data = next((place, chunk[1]) for place, chunk in enumerate(line.chunks) if chunk[2] is last)
        known = last.response  # None if it came in one piece
        if whole_response(data) if known is None else known.plain and data == known.fields:
            size = data.index(b"\r\n\r\n") + 4
            head = Head(data[:size])
            head.set(b"Connection", b"close")
            line.change(place, head.encode() + data[size:])

    def wake(self, now: float) -> None:
        if self._ender is not None and self._ender.wake_at <= now:
            self._ender.wake(now)
        self._follow()
        if self._held_until <= now:
            self.ending = self.ending or Ending.HANG_UP

    def _follow(self) -> None:
        """Want what the toxic wants that may end the connection."""
        ender = self._ender
        self.wake_at = min(self._held_until, NEVER if ender is None else ender.wake_at)
        if ender is not None:
            self.ending = self.ending or ender.ending or ender.cut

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
