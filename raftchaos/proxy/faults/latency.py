"""The `latency` fault, which delays data while preserving its order and throughput.

The parameter `match` selects traffic by its properties, and `sample` selects a share of the clients. If either refers
to properties of HTTP requests, only the selected requests and responses are delayed. Otherwise, all data of the
selected connections is delayed. With `call`, each selected call is delayed once, however its data is split.
"""

import itertools
import math
from typing import ClassVar, Final

from raftchaos.common import limits
from raftchaos.measurements.traffic_bucket import SHAPED
from raftchaos.proxy.calls.call import CallDescription
from raftchaos.proxy.catalog.latency import LatencyParameters
from raftchaos.proxy.commands import DOWNSTREAM
from raftchaos.proxy.faults.base.connection import limit_to_calls
from raftchaos.proxy.faults.base.http import HttpFault, HttpToxic
from raftchaos.proxy.protocols.http1.events import ResponseScanner, has_events
from raftchaos.proxy.results.coverage import MissCause
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.hash_random import draw
from raftchaos.proxy.toxics.toxic import DIRECTIONS, ClientInfo, FaultResponse, TimedChunks, Toxic
from raftchaos.proxy.wire.http1_edits import DecodingEdit, Edit, MutableHead, content_codings

MAX_DELAYED_EVENTS: Final = 10_000
"""The most server-sent events of one read that are delayed separately. Any further ones arrive with the last."""
_PARETO_SHAPE = 3.0  # The smallest integer shape with a finite standard deviation.
_PARETO_MEAN = _PARETO_SHAPE / (_PARETO_SHAPE - 1)
_PARETO_DEVIATION = math.sqrt(_PARETO_SHAPE / (_PARETO_SHAPE - 2)) / (_PARETO_SHAPE - 1)

QuantilePoints = list[tuple[float, float]]
"""Points of a cumulative distribution: pairs of a quantile (0 to 1) and its delay in seconds."""


class LatencyToxic(HttpToxic["Latency"]):
    """Delays the data of one connection.

    All parts of an HTTP message get the same delay. In other protocols, a delay is drawn for each *burst*, which is the
    data of one socket read.
    """

    __slots__ = (
        "_burst_count",
        "_delays",
        "_event_due_at",
        "_has_event_ended",
        "_last_counted_exchange",
        "_scanner",
        "_stream_exchange",
    )

    acts_on_requests: ClassVar[bool] = False

    def __init__(self, fault: Latency, connection_number: int, client: ClientInfo) -> None:
        super().__init__(fault, connection_number, client)
        self._burst_count = 0
        self._last_counted_exchange = -1
        # The number of the exchange whose response is a stream of events.
        self._stream_exchange = -1
        self._scanner: ResponseScanner | None = None
        self._has_event_ended = False
        self._event_due_at = 0.0
        # For each direction, the number of the current exchange and its delay.
        self._delays: list[tuple[int, float]] = [(-1, 0.0), (-1, 0.0)]

    def on_unsupported_traffic(self, kind: str, count: int = 1) -> None:
        if kind == MissCause.CONTENT_CODING:  # Traffic that is not HTTP is delayed too, so nothing else is skipped.
            self.fault.effect.add(kind, count)

    def on_request(self, exchange: Exchange, now: float) -> FaultResponse | None:
        if self.fault.every_event:
            self.request_decodable_response(exchange)
        return None

    def _has_compressed_events(self, direction: int, exchange: Exchange) -> bool:
        """Return whether the message is a stream that has to be decoded in order to delay each of its events."""
        response = exchange.response
        if not self.fault.every_event or direction != DOWNSTREAM or response is None:
            return False
        return has_events(response) and bool(content_codings(response))

    def shapes(self, direction: int) -> bool:
        return direction in self.fault.directions

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        if exchange is None:
            delay = self.fault.constant_delay or self.fault.draw_delay(
                self._connection_number, "burst", self._burst_count
            )
            self._burst_count += 1
            if delay:
                self.fault.effect.add_delay(delay, "bursts")
        else:
            exchange_number, delay = self._delays[direction]
            if exchange_number != exchange.number:
                delay = self._exchange_delay(direction, exchange)
                self._delays[direction] = (exchange.number, delay)
        if not delay:
            return [(at, data)]
        self.fault.effect.add("bytes", len(data))
        response = exchange.response if exchange is not None and self.fault.every_event else None
        if exchange is not None and response is not None and direction == DOWNSTREAM and has_events(response):
            if self._scanner is None or exchange.number != self._stream_exchange:
                self._stream_exchange = exchange.number
                self._scanner = ResponseScanner(response)
                self._has_event_ended = False
            return self._delay_events(self._scanner, at, data, delay)
        return [(at + delay, data)]

    def _delay_events(self, scanner: ResponseScanner, at: float, data: bytes, delay: float) -> TimedChunks:
        """Send each event `delay` seconds after the previous one. The response head is not delayed."""
        chunks: TimedChunks = []
        self._event_due_at = max(self._event_due_at, at)
        ends = list(itertools.islice(scanner.event_ends(data), MAX_DELAYED_EVENTS))
        for index, (start, end) in enumerate(itertools.pairwise([0, *ends, len(data)])):
            piece = data[start:end]
            if self._has_event_ended:
                # In a chunked response, a line break follows the event to end the HTTP chunk. Send that line break
                # together with the event, because clients do not read the event until its chunk is complete.
                piece = piece.lstrip(b"\r\n")
                if line_break := data[start : end - len(piece)]:
                    chunks.append((self._event_due_at, line_break))
                if piece:
                    self._event_due_at += delay
            if piece:
                chunks.append((self._event_due_at, piece))
                self._has_event_ended = index < len(ends)
        return chunks

    def _exchange_delay(self, direction: int, exchange: Exchange) -> float:
        """Draw the delay for one direction of an exchange, and record it in the effect counters."""
        exchange.is_affected = True
        fault = self.fault
        number = exchange.number
        delay = fault.constant_delay or fault.draw_delay(self._connection_number, direction, number)
        # An exchange that is delayed in both directions counts once. Exchanges are numbered in order, so it is enough
        # to remember the highest number.
        is_new_exchange = number > self._last_counted_exchange
        if is_new_exchange:
            self._last_counted_exchange = number
        if delay:
            fault.effect.add_delay(delay, "requests" if is_new_exchange else "")
        return delay


class EventLatencyToxic(LatencyToxic):
    """A latency toxic for the parameter `everyEvent`, which delays each event of a stream separately.

    The toxic needs to see response heads in order to recognize event streams, and request heads because they determine
    how a stream is compressed.
    """

    __slots__ = ()

    acts_on_requests: ClassVar[bool] = True
    acts_on_responses: ClassVar[bool] = True

    def edit(self, direction: int, exchange: Exchange, now: float) -> Edit | None:
        return DecodingEdit() if self._has_compressed_events(direction, exchange) else None


class RequestLatencyToxic(LatencyToxic):
    """Delays only the matching requests and responses of one connection."""

    __slots__ = ("_selected_by_exchange",)

    acts_on_requests: ClassVar[bool] = True
    acts_on_responses: ClassVar[bool] = True

    def __init__(self, fault: Latency, connection_number: int, client: ClientInfo) -> None:
        super().__init__(fault, connection_number, client)
        # Whether each open exchange is selected, by exchange number.
        self._selected_by_exchange: dict[int, bool] = {}

    def on_unsupported_traffic(self, kind: str, count: int = 1) -> None:
        self.fault.effect.add(kind, count)

    def edit(self, direction: int, exchange: Exchange, now: float) -> Edit | None:
        """Name the fault in a selected response, and have its events decoded, if the parameters require that."""
        needs_decoding = self._has_compressed_events(direction, exchange)
        if direction == DOWNSTREAM and (self.fault.sends_name_header or needs_decoding) and self._is_selected(exchange):
            return DelayedResponseEdit(self.fault, needs_decoding=needs_decoding)
        return None

    def _exchange_delay(self, direction: int, exchange: Exchange) -> float:
        if direction == DOWNSTREAM:
            for finished_number in [number for number in self._selected_by_exchange if number < exchange.number]:
                del self._selected_by_exchange[finished_number]
        return super()._exchange_delay(direction, exchange) if self._is_selected(exchange) else 0.0

    def _is_selected(self, exchange: Exchange) -> bool:
        if exchange.number not in self._selected_by_exchange:
            self._selected_by_exchange[exchange.number] = self._status_matches(exchange) and self.selects(exchange)
        return self._selected_by_exchange[exchange.number]

    def _status_matches(self, exchange: Exchange) -> bool:
        match = self.fault.match
        response = exchange.response
        matches = not match.needs_response or (response is not None and match.matches_response(response.status))
        return matches or self.fault.count_unmatched()

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        if exchange is None or (self.fault.match.needs_response and exchange.response is None):
            return [(at, data)]  # This is not HTTP, or `match` depends on a status that has not arrived yet.
        return super().shape(direction, exchange, at, data)


class CallLatencyToxic(Toxic):
    """Delays all data of one call by the same amount."""

    __slots__ = ("_call_number", "_delays", "_fault")

    def __init__(self, fault: Latency, call_number: int) -> None:
        super().__init__()
        self._fault = fault
        self._call_number = call_number
        self._delays: dict[int, float] = {}  # The delay of each direction is drawn at its first data.

    def shapes(self, direction: int) -> bool:
        return direction in self._fault.directions

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        if direction not in self._delays:
            self._delays[direction] = self._fault.draw_delay("call", self._call_number, direction)
            self._fault.effect.add_delay(self._delays[direction])
        self._fault.effect.add("bytes", len(data))
        return [(at + self._delays[direction], data)]


class DelayedResponseEdit(Edit):
    """Adds the response header that names the fault, if it has one, and optionally has the body decoded."""

    def __init__(self, fault: Latency, *, needs_decoding: bool) -> None:
        super().__init__()
        self.reads_body = needs_decoding
        self.needs_decoding = needs_decoding
        self._fault = fault

    def edit_head(self, head: MutableHead) -> None:
        self._fault.add_name_header(head)


class Latency(HttpFault):
    """Draws delays from a parametric distribution or from measured quantiles.

    `probability` is the share of connections that are affected, or the share of requests if the fault selects requests.
    """

    type: ClassVar[str] = "latency"
    event_type: ClassVar[str] = SHAPED

    def __init__(self, parameters: LatencyParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self._latency_seconds = parameters.latency_ms / 1000
        self._jitter_seconds = parameters.jitter_ms / 1000
        self._distribution = parameters.distribution
        self._quantiles = [(point.percent / 100, point.latency_ms / 1000) for point in parameters.quantiles or []]
        self.constant_delay = 0.0 if self._jitter_seconds or self._quantiles else self._latency_seconds
        """The delay in seconds if it has no random part; otherwise 0."""
        self.directions = DIRECTIONS[parameters.direction]
        self.every_event = parameters.every_event
        has_call_selector = self.call_selector is not None
        self._selects_requests = parameters.needs_http() or (has_call_selector and self.every_event)
        self.effect.counts_calls = has_call_selector and not self._selects_requests

    def can_affect(self, call: CallDescription) -> bool:
        return not self._selects_requests or super().can_affect(call)

    def draw_delay(self, *decision_id: int | str) -> float:
        """Return a random delay in seconds, which is never negative. The same `decision_id` gives the same delay."""
        if self._quantiles:
            return _interpolate_quantile(self._quantiles, draw(self.seed, *decision_id))
        if not self._jitter_seconds:
            return self._latency_seconds
        delay = self._latency_seconds + self._jitter_seconds * self._draw_deviation(*decision_id)
        return min(max(0.0, delay), limits.MAX_FAULT_DELAY_MS / 1000)

    def _draw_deviation(self, *decision_id: int | str) -> float:
        """Return a random signed offset from the mean latency, as a multiple of the jitter."""
        uniform = draw(self.seed, *decision_id)
        if self._distribution == "uniform":
            return 2 * uniform - 1
        if self._distribution == "normal":  # The Box-Muller transform.
            angle = 2 * math.pi * draw(self.seed, *decision_id, "angle")
            return math.sqrt(-2 * math.log(1 - uniform)) * math.cos(angle)
        # Draw from a Pareto distribution, and standardize the result to mean 0 and standard deviation 1.
        return (math.pow(1 - uniform, -1 / _PARETO_SHAPE) - _PARETO_MEAN) / _PARETO_DEVIATION

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        if self._selects_requests:
            return RequestLatencyToxic(self, connection_number, client)
        if self.call_selector is not None:
            return limit_to_calls(
                self,
                connection_number,
                client,
                lambda call_number, _: CallLatencyToxic(self, call_number),
                limits.MAX_DELAYED_BYTES,
            )
        if not self.selects_connection(connection_number, client):
            return None
        self.effect.add("connections")
        toxic_class = EventLatencyToxic if self.every_event else LatencyToxic
        return toxic_class(self, connection_number, client)


def _interpolate_quantile(points: QuantilePoints, quantile: float) -> float:
    """Return the delay at a quantile between 0 and 1, interpolating linearly between the points."""
    previous_point_quantile, previous_delay = points[0]
    for point_quantile, delay in points:
        if quantile <= point_quantile:
            if point_quantile == previous_point_quantile:
                return delay
            rise = (delay - previous_delay) * (quantile - previous_point_quantile)
            return previous_delay + rise / (point_quantile - previous_point_quantile)
        previous_point_quantile = point_quantile
        previous_delay = delay
    return previous_delay
