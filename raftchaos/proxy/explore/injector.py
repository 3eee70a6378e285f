"""Injects the faults of an exploration at a proxy on the path from a service to one of its dependencies.

An *exploration* is the automatic search for faults that break a service. The faults that it may try are its
*candidates*, and a *trial* is one request with a chosen set of candidates. The proxy in front of the service attaches a
*trial token* to such a request. The token holds the trial's number and the indexes of its candidates.

The injector reads the token of each request, and records the trial number for the next report to the leader of the
raftchaos cluster. If the token names a candidate of this proxy, the injector applies that fault to this request only. A
*toxic* is the state and behavior of one fault on one connection.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import ClassVar

from raftchaos import limits
from raftchaos.core.explore.messages import ProxyObservation
from raftchaos.model.faults.proxy_base import ProxyParameters
from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM, CloseMode
from raftchaos.proxy.engine.delay_queue import NEVER, DelayQueue
from raftchaos.proxy.engine.toxic import ClientInfo, FaultResponse, TimedChunks, Toxic, TrafficFault
from raftchaos.proxy.explore.baggage import ALTERED_TOKEN, TrialHeaderCodec
from raftchaos.proxy.explore.candidates import RequestFaults
from raftchaos.proxy.protocols.http1.framing import Exchange
from raftchaos.proxy.protocols.http1.rewrite import Edit, MutableHead
from raftchaos.proxy.protocols.http2.stream import Http2Stream, StreamAction


class TrialInjector(TrafficFault):
    """The component of the `explore` fault that runs on a proxy with candidate faults."""

    def __init__(
        self,
        name: str,
        faults: Mapping[int, RequestFaults],
        codec: TrialHeaderCodec,
        *,
        strip_tokens: bool,
        max_trials: int,
    ) -> None:
        """Create the injector of one proxy.

        Args:
            name: The proxy's name.
            faults: The faults of this proxy's candidates, by candidate index.
            codec: The codec of the header that carries tokens.
            strip_tokens: Whether to remove the tokens before forwarding, because the upstream is a third party.
            max_trials: The maximum number of trial numbers in one report. Beyond that, the oldest are dropped.
        """
        super().__init__(ProxyParameters(), 0)
        self._name = name
        self._codec = codec
        self._strip_tokens = strip_tokens
        self._faults = {b"%d" % index: request_faults for index, request_faults in faults.items()}
        self._trial_numbers: deque[int] = deque(maxlen=max_trials)
        self._requests = self._altered_tokens = 0
        self.grpc_calls = 0
        """The number of gRPC calls since the last report."""
        self.other_protocols = 0
        """The amount of finished traffic since the last report that was neither HTTP/1.1 nor gRPC.

        Each non-gRPC HTTP/2 call counts as 1, and so does each closed connection of another protocol.
        """
        self.open_other_protocols = 0
        """The number of open connections that carry neither HTTP/1.1 nor HTTP/2.

        Every report counts them, because a connection pool may never close them.
        """
        # Each enabled hook slows down every request on a connection. To enable only the necessary hooks, create a
        # throwaway toxic for each fault and check which hooks it uses.
        throwaway_toxics = [
            toxic
            for request_faults in faults.values()
            if (toxic := request_faults.http.create_toxic(0, ClientInfo(""), 0.0)) is not None
        ]
        self.acts_on_responses = any(toxic.acts_on_responses for toxic in throwaway_toxics)
        self.may_close = any(
            toxic.may_close or (toxic.acts_on_responses and toxic.shapes(DOWNSTREAM)) for toxic in throwaway_toxics
        )
        self.directions = [
            direction
            for direction in (UPSTREAM, DOWNSTREAM)
            if self.may_close or any(toxic.shapes(direction) for toxic in throwaway_toxics)
        ]

    def take_observation(self) -> ProxyObservation:
        """Return and reset the counts of the traffic since the last call."""
        other_protocols = self.other_protocols + self.open_other_protocols
        observation = ProxyObservation(
            self._name,
            self._requests,
            self._altered_tokens,
            other_protocols,
            tuple(self._trial_numbers),
            self.grpc_calls,
        )
        self._requests = self._altered_tokens = self.other_protocols = self.grpc_calls = 0
        self._trial_numbers.clear()
        return observation

    def faults_for(self, request: Exchange | Http2Stream, now: float) -> RequestFaults | None:
        """Record an incoming request, and return the faults that its token names for this proxy, if any."""
        self._requests += 1
        token = self._codec.read(request.head, now)
        if self._strip_tokens:
            request.head = self._codec.remove_tokens(request.head)
        if token is None:
            return None
        if token is ALTERED_TOKEN:
            self._altered_tokens += 1
            return None
        trial_number, fault_indexes = token
        self._trial_numbers.append(trial_number)
        for index in fault_indexes.split(b"-"):
            if (faults := self._faults.get(index)) is not None:
                request.observer = request.observer or faults.effect
                return faults
        return None

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic:
        return _TrialInjectorToxic(self, connection_number, client)


class _TrialInjectorToxic(Toxic):
    """Delegates each hook to the toxic of the fault that a request's token names, for that request only."""

    __slots__ = (
        "_client",
        "_closing_toxic",
        "_connection_number",
        "_held_until",
        "_injector",
        "_is_other_protocol",
        "_toxics",
        "acts_on_responses",
        "may_close",
    )

    acts_on_requests: ClassVar[bool] = True
    acts_on_streams: ClassVar[bool] = True

    def __init__(self, injector: TrialInjector, connection_number: int, client: ClientInfo) -> None:
        super().__init__()
        self._injector = injector
        self._connection_number = connection_number
        self._client = client
        self.may_close = injector.may_close  # type: ignore[misc]
        self.acts_on_responses = injector.acts_on_responses  # type: ignore[misc]
        self._toxics: dict[TrafficFault, Toxic | None] = {}  # Each is created on first use.
        # The toxic that may close the connection. One is enough, because the request that it affects never completes.
        self._closing_toxic: Toxic | None = None
        self._held_until = NEVER  # The deadline for closing the connection if data is being withheld.
        self._is_other_protocol = False

    def _toxic_for(self, fault: TrafficFault, now: float) -> Toxic | None:
        if fault not in self._toxics:
            self._toxics[fault] = fault.create_toxic(self._connection_number, self._client, now)
        return self._toxics[fault]

    def on_request(self, exchange: Exchange, now: float) -> FaultResponse | None:
        faults = self._injector.faults_for(exchange, now)
        if faults is None or (toxic := self._toxic_for(faults.http, now)) is None:
            return None
        exchange.trial_toxic = toxic
        if toxic.may_close and self._closing_toxic is None:
            self._closing_toxic = toxic
            self._sync_with_closing_toxic()
        return toxic.on_request(exchange, now)

    def on_stream(self, stream: Http2Stream, *, can_intercept: bool) -> StreamAction | None:
        if not can_intercept:
            return None
        if not stream.is_grpc:
            self._injector.other_protocols += 1
            return None
        self._injector.grpc_calls += 1
        faults = self._injector.faults_for(stream, stream.started_at)
        toxic = None if faults is None or faults.grpc is None else self._toxic_for(faults.grpc, stream.started_at)
        return None if toxic is None else toxic.on_stream(stream, can_intercept=True)

    def edit(self, direction: int, exchange: Exchange, now: float) -> Edit | None:
        toxic = exchange.trial_toxic
        if not isinstance(toxic, Toxic) or toxic.is_reverted:
            return None
        edits_direction = toxic.acts_on_responses if direction == DOWNSTREAM else toxic.acts_on_requests
        return toxic.edit(direction, exchange, now) if edits_direction else None

    def on_unsupported_traffic(self, kind: str, count: int = 1) -> None:
        if not self._is_other_protocol and kind != "skipped_http2":
            self._is_other_protocol = True
            self._injector.open_other_protocols += 1

    def shapes(self, direction: int) -> bool:
        return direction in self._injector.directions

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        toxic = None if exchange is None else exchange.trial_toxic
        if not isinstance(toxic, Toxic) or toxic.is_reverted or not toxic.shapes(direction):
            return [(at, data)]
        chunks = toxic.shape(direction, exchange, at, data)
        # Each chunk is a pair of due time and data. A last chunk that is never due means that data is withheld.
        if self.may_close and chunks and chunks[-1][0] == NEVER:
            self._held_until = min(self._held_until, at + limits.MAX_TRIAL_HANG_SECONDS)
            self._sync_with_closing_toxic()
        return chunks

    def eof_due_at(self, direction: int, at: float) -> float:
        """Return `at`, so that the EOF is not delayed.

        As a side effect, close a stalled connection when its client closes. Otherwise, thousands of stalled connections
        could accumulate.
        """
        if direction == UPSTREAM and (self._closing_toxic is not None or self._held_until != NEVER):
            self.close_mode = CloseMode.DISCARD_AND_CLOSE
        return at

    def on_eof_queued(self, direction: int, queue: DelayQueue) -> None:
        """Add `Connection: close` to a delayed response if the upstream closed the idle connection during the delay.

        Otherwise, the client would send its next request before it sees the end of the connection. That request would
        fail even though the upstream is available.
        """
        _, _, exchange, _ = queue.chunks[-1]
        if direction == UPSTREAM or exchange is None or exchange.trial_toxic is None:
            return
        index, data = next(
            (index, data)
            for index, (_, data, chunk_exchange, _) in enumerate(queue.chunks)
            if chunk_exchange is exchange
        )
        response = exchange.response
        if response is not None and response.well_formed and data[: len(response.fields)] == response.fields:
            head_size = data.index(b"\r\n\r\n") + 4
            head = MutableHead(data[:head_size])
            head.set(b"Connection", b"close")
            queue.replace_chunk(index, head.encode() + data[head_size:])

    def on_wake(self, now: float) -> None:
        if self._closing_toxic is not None and self._closing_toxic.wake_at <= now:
            self._closing_toxic.on_wake(now)
        self._sync_with_closing_toxic()
        if self._held_until <= now:
            self.close_mode = self.close_mode or CloseMode.DISCARD_AND_CLOSE

    def _sync_with_closing_toxic(self) -> None:
        """Adopt the wake-up time and the close mode of the toxic that may close the connection."""
        toxic = self._closing_toxic
        self.wake_at = min(self._held_until, NEVER if toxic is None else toxic.wake_at)
        if toxic is not None:
            self.close_mode = self.close_mode or toxic.close_mode or toxic.cut_mode

    def on_revert(self, now: float) -> None:
        if self._closing_toxic is not None:
            self._closing_toxic.on_revert(now)
            self._sync_with_closing_toxic()

    def on_close(self) -> None:
        for toxic in filter(None, self._toxics.values()):
            toxic.is_reverted = True
        if self._is_other_protocol:
            self._is_other_protocol = False
            self._injector.open_other_protocols -= 1
            self._injector.other_protocols += 1
