"""latency: data arrives later, in order and with its throughput kept.

If its matcher or sample needs HTTP, it delays matching requests and responses; otherwise all data of connections.
"""

from __future__ import annotations

import math
from typing import ClassVar

from raftchaos import limits
from raftchaos.core.measures.cells import SHAPED
from raftchaos.model.proxy_faults.latency import LatencyParameters
from raftchaos.proxy.chance import draw
from raftchaos.proxy.commands import DOWNSTREAM
from raftchaos.proxy.editing import Edit, Head
from raftchaos.proxy.events import Events
from raftchaos.proxy.http1 import is_stream
from raftchaos.proxy.http1_messages import Exchange
from raftchaos.proxy.http_fault import HttpFault, HttpToxic
from raftchaos.proxy.toxic import DIRECTIONS, Chunks, Client, Toxic

_PARETO_SHAPE = 3.0  # the smallest integer with a finite standard deviation
_PARETO_MEAN = _PARETO_SHAPE / (_PARETO_SHAPE - 1)
_PARETO_DEVIATION = math.sqrt(_PARETO_SHAPE / (_PARETO_SHAPE - 2)) / (_PARETO_SHAPE - 1)


class LatencyToxic(HttpToxic["Latency"]):
    """Delays one connection. In HTTP all parts of a message get the same delay, otherwise each burst its own."""

    __slots__ = ("_bursts", "_delays", "_due", "_event", "_stream", "_touched")

    http: ClassVar[bool] = False

    def __init__(self, fault: Latency, position: int, client: Client) -> None:
        super().__init__(fault, position, client)
        self._bursts = 0
        self._touched = -1  # the newest request that was counted
        self._stream = -1  # the request that is answered by a stream of events
        self._event, self._due = Events(1), 0.0  # its present one, and when that is sent
        self._delays: list[tuple[int, float]] = [(-1, 0.0), (-1, 0.0)]  # by direction: (request, its delay)

    def not_http(self, kind: str, count: int = 1) -> None:
        pass  # it delays that, too

    def shapes(self, direction: int) -> bool:
        return direction in self.fault.directions

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> Chunks:
        if exchange is None:
            delay = self.fault.constant or self.fault.delay(self._position, "burst", self._bursts)
            self._bursts += 1
            if delay:
                self.fault.effect.delay(delay, "bursts")
        else:
            known, delay = self._delays[direction]
            if known != exchange.number:
                delay = self._delay(direction, exchange)
                self._delays[direction] = (exchange.number, delay)
        if not delay:
            return [(at, data)]
        self.fault.effect.add("bytes", len(data))
        answer = exchange.response if exchange is not None and self.fault.every_event else None
        if exchange is not None and answer is not None and direction == DOWNSTREAM and is_stream(answer):
            return self._by_events(exchange.number, at, data, delay)
        return [(at + delay, data)]

    def _by_events(self, number: int, at: float, data: bytes, delay: float) -> Chunks:
        """Each event waits for the one before. The head of the response, which ends like an event, does not."""
        if number != self._stream:
            self._stream, self._event = number, Events(1)
        chunks: Chunks = []
        self._due = max(self._due, at)
        while data:
            over = self._event.over
            size = len(data) - len(data.lstrip(b"\r\n")) if over else 0  # of a chunk's end, or clients do not read it
            if over and not size:
                self._event = Events(1)
                self._due += delay
            size = size or self._event.take(data)
            chunks.append((self._due, data[:size]))
            data = data[size:]
        return chunks

    def _delay(self, direction: int, exchange: Exchange) -> float:
        exchange.touched = True
        fault, number = self.fault, exchange.number
        delay = fault.constant or fault.delay(self._position, direction, number)
        # a request that is delayed both ways is one request; the oldest open one is never behind by more
        new = number > self._touched
        if new:
            self._touched = number
        if delay:
            fault.effect.delay(delay, "requests" if new else "")
        return delay


class EventLatencyToxic(LatencyToxic):
    """Has to see whether a response is a stream of events."""

    __slots__ = ()

    responds: ClassVar[bool] = True


class PickyLatencyToxic(LatencyToxic):
    """Delays those requests and responses of one connection that match."""

    __slots__ = ("_picked",)

    http: ClassVar[bool] = True
    responds: ClassVar[bool] = True

    def __init__(self, fault: Latency, position: int, client: Client) -> None:
        super().__init__(fault, position, client)
        self._picked: dict[int, bool] = {}  # by the number of the request, once it is known; the open ones

    def not_http(self, kind: str, count: int = 1) -> None:
        self.fault.effect.add(kind, count)

    def edit(self, direction: int, exchange: Exchange, now: float) -> Edit | None:
        if direction == DOWNSTREAM and self.fault.names_itself and self._touches(exchange):
            return Mark(self.fault)
        return None

    def _delay(self, direction: int, exchange: Exchange) -> float:
        if direction == DOWNSTREAM:
            for number_ in [known for known in self._picked if known < exchange.number]:
                del self._picked[number_]
        return super()._delay(direction, exchange) if self._touches(exchange) else 0.0

    def _touches(self, exchange: Exchange) -> bool:
        if exchange.number not in self._picked:
            self._picked[exchange.number] = self._may_touch(exchange) and self.picks(exchange)
        return self._picked[exchange.number]

    def _may_touch(self, exchange: Exchange) -> bool:
        match, response = self.fault.match, exchange.response
        matches = not match.statuses or (response is not None and match.response(response.status))
        return matches or self.fault.unmatched()

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> Chunks:
        if exchange is None or (self.fault.match.statuses and exchange.response is None):
            return [(at, data)]  # not HTTP, or not yet known whether it matches
        return super().shape(direction, exchange, at, data)


class Mark(Edit):
    """Names the fault in a response."""

    def __init__(self, fault: Latency) -> None:
        super().__init__()
        self._fault = fault

    def head(self, head: Head) -> None:
        self._fault.mark(head)


class Latency(HttpFault):
    """`latencyMs`, `jitterMs`, `distribution`, or `quantiles`; `direction`.

    `probability` is the part of the connections that are touched, or of the requests if it matches requests.
    """

    type: ClassVar[str] = "latency"
    seen_as: ClassVar[str] = SHAPED

    def __init__(self, parameters: LatencyParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self._latency = parameters.latency_ms / 1000
        self._jitter = parameters.jitter_ms / 1000
        self._distribution = parameters.distribution
        self._quantiles = [(point.percent / 100, point.latency_ms / 1000) for point in parameters.quantiles or []]
        self.constant = 0.0 if self._jitter or self._quantiles else self._latency
        """The delay in seconds if it is the same at every position; otherwise 0."""
        self.directions = DIRECTIONS[parameters.direction]
        self.every_event = parameters.every_event
        self._by_request = parameters.asks_for_http()

    def delay(self, *position: int | str) -> float:
        """The delay at this position, in seconds, never below 0."""
        if self._quantiles:
            return _between(self._quantiles, draw(self.seed, *position))
        if not self._jitter:
            return self._latency
        delay = self._latency + self._jitter * self._deviation(*position)
        return min(max(0.0, delay), limits.FAULT_DELAY_MS / 1000)

    def _deviation(self, *position: int | str) -> float:
        """How far from the mean, in units of the jitter."""
        chance = draw(self.seed, *position)
        if self._distribution == "uniform":
            return 2 * chance - 1
        if self._distribution == "normal":  # Box and Muller
            angle = 2 * math.pi * draw(self.seed, *position, "angle")
            return math.sqrt(-2 * math.log(1 - chance)) * math.cos(angle)
        return (math.pow(1 - chance, -1 / _PARETO_SHAPE) - _PARETO_MEAN) / _PARETO_DEVIATION

    def toxic(self, position: int, client: Client, now: float) -> Toxic | None:
        if self._by_request:
            return PickyLatencyToxic(self, position, client)
        if not self.picks_connection(position, client):
            return None
        self.effect.add("connections")
        return (EventLatencyToxic if self.every_event else LatencyToxic)(self, position, client)


Points = list[tuple[float, float]]
"""Part of the draws, and the delay in seconds that this many are at most."""


def _between(points: Points, chance: float) -> float:
    """The delay at this quantile of a distribution given by these points; interpolates between two of them."""
    before, low = points[0]
    for part, delay in points:
        if chance <= part:
            return delay if part == before else low + (delay - low) * (chance - before) / (part - before)
        before, low = part, delay
    return low
