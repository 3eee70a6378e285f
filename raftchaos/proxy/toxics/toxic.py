"""The base classes of all proxy faults: `TrafficFault` and `Toxic`.

A `TrafficFault` is one fault on one proxy. It selects connections and creates a `Toxic` for each of them. The engine
calls the toxic's hooks as traffic passes.

Both classes are sans-I/O: they receive events and return decisions. All times are CLOCK_BOOTTIME seconds. When a fault
is injected, it starts numbering the connections, and the requests on each connection. Random decisions are hashes of
these numbers and the fault's seed. The same seed therefore selects the same connections and requests.

UPSTREAM is the direction from the client to the service, and DOWNSTREAM the opposite. Each toxic that shapes a
direction is one stage of the connection's pipeline. A fault's `sample` selects a share of the clients, and the other
clients form the control group.
"""

from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Any, ClassVar, Final, NamedTuple, Protocol, Self

from msgspec import Struct, convert

from raftchaos.common import limits
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.proxy.calls.call import ActiveCall, CallDescription
from raftchaos.proxy.calls.selector import CallSelector
from raftchaos.proxy.catalog import proxy_fault_type
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, CloseMode
from raftchaos.proxy.results.calls import CONNECT_CALL, OPAQUE_CALL, TLS_HANDSHAKE_CALL, CallKind, CallProtocol
from raftchaos.proxy.results.coverage import CALL_COUNTERS, UNMATCHED_COUNTER, MissCause
from raftchaos.proxy.spec.fault_parameters import ProxyParameters
from raftchaos.proxy.spec.kubelet_probes import KubeletProbe
from raftchaos.proxy.toxics.delay_queue import NEVER
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.hash_random import draw
from raftchaos.proxy.toxics.http2_stream import Http2Stream, StreamAction
from raftchaos.proxy.toxics.matcher import ClientSampler, Matcher
from raftchaos.proxy.wire.http1_edits import Edit
from raftchaos.proxy.wire.websocket import FrameSlice

DIRECTIONS: Final = {"downstream": (DOWNSTREAM,), "upstream": (UPSTREAM,), "both": (UPSTREAM, DOWNSTREAM)}
"""The directions that each value of the parameter `direction` stands for."""

FAULTS: Final[dict[str, type[TrafficFault]]] = {}
"""All proxy fault classes, by their `type` attribute."""

_MISS_BY_OPAQUE_PROTOCOL: Final = {CallProtocol.TLS: MissCause.TLS, CallProtocol.TCP: MissCause.UNKNOWN_BYTES}

DirectedChunks = list[tuple[int, bytes]]
"""Pieces of data, each with the direction in which to send it."""

TimedChunks = list[tuple[float, bytes]]
"""Pieces of data, each with the earliest time at which it may be sent."""

ShapeFunction = Callable[[int, Exchange | None, float, bytes], TimedChunks]
"""The signature of `Toxic.shape`."""


class ConnectionCalls(Protocol):
    """The part of a connection's `CallTracker` that faults use."""

    connection: int
    """The number of the connection in the trace."""
    current: list[ActiveCall | None]
    """For each direction, the call to which the data that is emitted now belongs."""

    def mark_affected(self, call: ActiveCall | None, toxic: Toxic) -> None:
        """Record that a toxic has acted on a call."""


class ClientInfo(NamedTuple):
    """The properties of a connection by which a fault selects it."""

    address: str | None
    """The IP address of the client, or None if it has disconnected or uses a Unix socket."""
    is_new: bool = True
    """Whether the connection is just opening. It is false if the connection was open before the fault's injection."""
    host: str | None = None
    """The server name that the client sent in its TLS handshake (SNI), if any."""
    in_sample_by_fault: dict[TrafficFault, bool] | None = None
    """An output parameter: each fault with a `sample` records here whether this connection is in its sample."""
    calls: ConnectionCalls | None = None
    """The calls of the connection, or None if it has not been accepted yet."""

    @property
    def current_call(self) -> ActiveCall | None:
        """The call whose request is being read, or None if calls are not tracked."""
        return None if self.calls is None else self.calls.current[UPSTREAM]


class FaultResponse(Struct, frozen=True):
    """A response that a fault sends in place of the service."""

    data: bytes
    at: float = 0.0
    """The earliest time to send it, or 0 for immediately. Later requests on the connection wait as well."""


class EffectCounters:
    """The named counters of what a fault has done, together called its *effect*.

    Every fault has the counter `affected`: the number of connections, requests or bytes that it actually affected. Any
    other counter is a miss, unless `raftchaos.proxy.results.coverage` declares it to be something else.
    """

    __slots__ = ("_counts", "connections_seen", "counts_calls", "delays", "on_call_affected")

    def __init__(self) -> None:
        self._counts: defaultdict[str, float] = defaultdict(int, affected=0)
        self.connections_seen = 0
        """The number of connections seen. If all counters are 0, `report` adds it to show that there was traffic."""
        self.counts_calls = False
        """Whether `affected` is the counter `calls`, because a fault that acts on bytes is limited to single calls."""
        self.delays = LogHistogram()
        """The injected delays in milliseconds. When the fault is injected, a shared histogram replaces this one."""
        self.on_call_affected: Callable[[], None] = lambda: None
        """Called whenever the fault affects an individual call. It is set when the fault is injected."""

    def add_delay(self, seconds: float, counter: str = "") -> None:
        """Record a delay. If `counter` is given, also increment that counter and `affected`."""
        counts = self._counts
        counts["delayedMs"] += seconds * 1000
        self.delays.add(seconds * 1000)
        if counter:
            counts["affected"] += 1
            counts[counter] += 1
            if counter in CALL_COUNTERS:
                self.on_call_affected()

    def add(self, name: str, amount: float = 1) -> None:
        """Add `amount` to a counter."""
        self._counts[name] += amount

    def add_affected(self, name: str, amount: float = 1) -> None:
        """Add `amount` to a counter and to `affected`. Use this for traffic that the fault has affected."""
        self._counts["affected"] += amount
        self._counts[name] += amount
        if name in CALL_COUNTERS:
            self.on_call_affected()

    def report(self) -> dict[str, int]:
        """Return all counters, rounded to integers."""
        counts = {str(name): round(amount) for name, amount in self._counts.items()}
        if self.counts_calls:
            counts["affected"] = counts.get("calls", 0)
        if self.connections_seen and not any(counts.values()):
            return {**counts, "connections": self.connections_seen}
        return counts


class Toxic:
    """The state and behavior of one fault on one connection.

    The default hooks leave the traffic unchanged. A subclass overrides the hooks that it needs, and sets the class
    attributes that make the engine call them.
    """

    __slots__ = ("close_mode", "cut_mode", "is_reverted", "wake_at")

    acts_on_frames: ClassVar[bool] = False
    """Whether the toxic acts on WebSocket messages, through `on_frame`."""
    acts_on_streams: ClassVar[bool] = False
    """Whether the toxic acts on HTTP/2 streams, through `on_stream`."""
    protocol: str = ""
    """The name of a protocol, such as "redis". If set, `refuse` is called for each request in that protocol."""
    may_close: ClassVar[bool] = False
    """Whether the toxic may set `wake_at`, `close_mode` or `cut_mode`."""
    acts_on_requests: ClassVar[bool] = False
    """Whether the toxic acts on HTTP requests. If so, the engine buffers a request head until it is complete."""
    acts_on_responses: ClassVar[bool] = False
    """Whether the toxic acts on HTTP responses. If so, the engine buffers a response head until it is complete."""

    def __init__(self) -> None:
        self.wake_at = NEVER
        """The time at which the engine should call `on_wake`."""
        self.close_mode: CloseMode | None = None
        """Any hook may set this to end the connection."""
        self.cut_mode: CloseMode | None = None
        """Any hook of a shaping toxic may set this to end the streams at the toxic's own stage of the pipeline.

        Later stages delay the resulting EOF as usual. When the EOF leaves the pipeline, the connection ends in this
        mode.
        """
        self.is_reverted = False
        """Whether the fault was reverted. If so, an edit in progress finishes its message without further damage."""

    @property
    def acts_on_bytes_only(self) -> bool:
        """Whether the toxic treats the connection as a byte stream, regardless of its protocol."""
        return not (
            self.acts_on_requests
            or self.acts_on_responses
            or self.acts_on_frames
            or self.acts_on_streams
            or self.protocol
        )

    def on_request(self, exchange: Exchange, now: float) -> FaultResponse | None:
        """Handle a complete request head. Return a response to send in place of the service, or None.

        The toxic may replace `exchange.head`, provided that the new head does not change how the body is delimited.
        """
        return None

    def edit(self, direction: int, exchange: Exchange, now: float) -> Edit | None:
        """Return the edit to apply to an HTTP message whose head is complete, or None.

        The message is the request if `direction` is UPSTREAM, and otherwise the final response, `exchange.response`.
        """
        return None

    def on_upgrade(self, exchange: Exchange) -> None:
        """Handle the request that upgraded the connection to a WebSocket. Called once, if `acts_on_frames` is set."""

    def on_frame(self, direction: int, piece: FrameSlice, at_frame_boundary: tuple[bool, bool]) -> DirectedChunks:
        """Return the data to send in place of a piece of a WebSocket frame.

        `at_frame_boundary` says for each direction whether a frame may be inserted at this point.
        """
        return [(direction, piece.data)]

    def on_stream(self, stream: Http2Stream, *, can_intercept: bool) -> StreamAction | None:
        """Return the action to apply to an HTTP/2 stream, or None. Called once for each stream.

        If `can_intercept` is true, the stream has not been forwarded yet, so the toxic may answer it.
        """
        return None

    def on_call_selected(self, call: ActiveCall, now: float) -> None:
        """Handle the start of a call that the fault's parameter `call` selects, before any of it is forwarded."""

    def on_reply_complete(self, call: ActiveCall, now: float) -> None:
        """Handle the end of the reply to a call in whose `toxics` this toxic is, which may precede its last `shape`."""

    def on_call_end(self, call: ActiveCall) -> None:
        """Handle the end of a call in whose `toxics` this toxic is: its reply was delivered, or never will be."""

    def refuse(self, request: Any) -> bytes | None:
        """Return an error reply to send in place of the service, or None to forward the request."""
        return None

    @property
    def read_only_effect(self) -> EffectCounters | None:
        """The counters of the fault if it makes SQL transactions read-only, and otherwise None.

        The server then decides which statements fail, so the protocol filter has to count them.
        """
        return None

    def override_state_query(self, request: Any) -> Any:
        """Override the answer to a state query, such as Redis' INFO, to match the errors that `refuse` returns.

        Return None to keep the server's real answer. Otherwise, return the protocol-specific data from which the engine
        builds a different answer.
        """
        return None

    @property
    def is_dropping_message(self) -> bool:
        """Whether the toxic is partway through dropping a WebSocket message.

        If so, the toxic receives the rest of the message even after its fault was reverted.
        """
        return False

    def on_unsupported_traffic(self, kind: str, count: int = 1) -> None:
        """Handle traffic that an HTTP toxic cannot affect.

        There are two cases. Either the connection does not carry HTTP/1.1 (or no longer does), or `count` requests
        could not be parsed because the end of an earlier message was ambiguous. `kind` is the name of an effect
        counter, such as "skipped_http2", and identifies the reason.
        """

    def shapes(self, direction: int) -> bool:
        """Return whether data in this direction passes through `shape`. The result must not change over time."""
        return False

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        """Return the chunks to send for data that arrived at time `at`. Their times must never decrease.

        `exchange` is the HTTP exchange to which the data belongs, or None for other protocols. If `acts_on_bytes_only`
        is true, the toxic must not read any attribute of `exchange` other than `number`.
        """
        return [(at, data)]

    def shape_call(
        self, direction: int, call: ActiveCall, exchange: Exchange | None, at: float, data: bytes
    ) -> TimedChunks:
        """Like `shape`, for data that is known to belong to a call."""
        return self.shape(direction, exchange, at, data)

    def buffer_limit(self, direction: int) -> int:
        """Return how many bytes the toxic may hold in this direction before reading pauses."""
        return limits.MAX_DELAYED_BYTES

    def eof_due_at(self, direction: int, at: float) -> float:
        """Return the time at which to forward the EOF of a shaped direction, given that the EOF arrived at `at`."""
        return at

    def take_over_from(self, predecessor: Toxic) -> None:
        """Copy the state of the previous toxic after the fault's parameters have changed."""

    def on_wake(self, now: float) -> None:
        """Handle the arrival of the time `wake_at`. The toxic must set `wake_at` to a later time or to NEVER."""

    def on_close(self) -> None:
        """Handle the removal of the toxic, because the connection has closed or the fault is no longer active."""

    def on_revert(self, now: float) -> None:
        """Handle the end of the fault while the connection is still open. The toxic may set `close_mode`."""


class TrafficFault(ABC):
    """A fault on one proxy. It selects connections and requests, and creates the toxics."""

    type: ClassVar[str]
    """The name of the fault in experiment documents. A subclass that defines it is registered in `FAULTS`."""
    acts_on_traffic: ClassVar[bool] = True
    """Whether the fault is attached to connections. Without any such fault, they stay on their fast paths."""
    event_type: ClassVar[str] = "fault"
    """The event type under which the traffic statistics count the fault's actions."""
    event_counter: ClassVar[str] = "affected"
    """The effect counter that holds the number of events of `event_type`."""
    exempt_probes: Sequence[KubeletProbe] = ()
    """The Kubernetes health probes that the fault must not affect."""
    trial_id: str | None = None
    """The ID under which the trace of a scan lists this fault, or None if the fault is not part of a scan."""
    spares_new_connections = False
    """Whether the fault is limited to the connections that were open at its injection."""

    def __init_subclass__(cls) -> None:
        if "type" in vars(cls):
            FAULTS[cls.type] = cls

    @classmethod
    def from_parameters(cls, parameters: Mapping[str, Any], seed: int) -> Self:
        """Create the fault from a mapping with the parameter names that experiment documents use.

        Raises:
            ValueError: The parameters are invalid. The main process of raftchaos has already validated them, so this
                indicates a bug, or that the main process runs a different release than this process.
        """
        return cls(convert(parameters, proxy_fault_type(cls.type).parameters), seed)

    def __init__(self, parameters: ProxyParameters, seed: int) -> None:
        self.seed = seed
        self.effect = EffectCounters()
        self._next_connection_number = 0
        self.pulse = parameters.pulse
        """The schedule on which the fault is switched on and off, or None if the fault is continuously active."""
        self.probability = parameters.probability
        self.order = parameters.order
        """The sort key among the faults of the proxy. A fault that replaces this one has the same key.

        Faults with the key 0 come first, in the order of their injection.
        """
        self.match = Matcher(parameters.match)
        self.sample = None if parameters.sample is None else ClientSampler(parameters.sample, seed)
        selector = None if parameters.call is None else CallSelector(parameters.call)
        self._connect_selector = selector if parameters.selects_connection_attempts else None
        self.call_selector = None if parameters.selects_connection_attempts else selector
        """The selector of the calls to which the fault is limited, or None if it is not limited to single calls."""
        self.affected_call_count = 0
        """The number of calls that the fault has affected while calls were being tracked."""

    def on_replaced(self) -> None:
        """Prepare for being replaced by another fault. Unlike a revert, a replacement must not close any connection."""

    def attach(self, client: ClientInfo, now: float) -> Toxic | None:
        """Return the toxic for a connection, or None if the fault does not select it. Call this oldest connection
        first.
        """
        connection_number = self._next_connection_number
        self._next_connection_number += 1
        self.effect.connections_seen += 1
        is_spared = self.spares_new_connections and client.is_new
        if is_spared or not self.match.matches_connection(client.address, client.host):
            self.count_unmatched()
            return None
        if self._connect_selector is not None and not (client.is_new and self._connect_selector.selects(CONNECT_CALL)):
            self.count_unmatched()
            return None
        if self.probability == 0:
            self.count_unaffected()
            return None
        return self.create_toxic(connection_number, client, now)

    @abstractmethod
    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        """Return the toxic for a matching connection, or None. The first connection since the injection is number 0."""

    def selects_connection(self, connection_number: int, client: ClientInfo) -> bool:
        """Return whether `sample` and `probability` both select this connection.

        A connection that one of the two rejects increments the effect counter `control` or `passed`, respectively.
        """
        return self.samples_connection(connection_number, client) and (
            self.is_selected_by_probability(connection_number) or self.count_unaffected()
        )

    def samples_connection(self, connection_number: int, client: ClientInfo) -> bool:
        """Return whether the connection is in the sample. If not, count it in the control group."""
        if self.sample is None:
            return True
        is_in_sample = self.sample.contains(client.address, connection_number)
        if client.in_sample_by_fault is not None:
            client.in_sample_by_fault[self] = is_in_sample
        if not is_in_sample:
            self.effect.add("control")
        return is_in_sample

    def selects_request(
        self, connection_number: int, request_number: int, client: ClientInfo, exchange: Exchange | Http2Stream
    ) -> bool:
        """Return whether `call`, `match`, `sample` and `probability` all select a request.

        A request that one of the last three rejects increments the effect counter `unmatched`, `control` or `passed`,
        respectively.
        """
        if self.skips_call(exchange.call):
            return False
        if not self.match.matches_request(exchange.head):
            return self.count_unmatched()
        return self.samples_request(connection_number, client, exchange) and (
            self.is_selected_by_probability(connection_number, request_number) or self.count_unaffected()
        )

    def samples_request(self, connection_number: int, client: ClientInfo, exchange: Exchange | Http2Stream) -> bool:
        """Return whether the request is in the sample. If not, count it in the control group."""
        if self.sample is None:
            return True
        is_in_sample = self.sample.contains(client.address, connection_number, exchange.head)
        # Record whether the request is in the sample of at least one fault.
        exchange.is_in_sample = is_in_sample or bool(exchange.is_in_sample)
        if not is_in_sample:
            self.effect.add("control")
        return is_in_sample

    def count_unaffected(self) -> bool:
        """Count a matching connection or request that the fault let through, in the effect counter `passed`.

        The result is always False, meaning "not selected", so that a predicate can end with this call.
        """
        self.effect.add("passed")
        return False

    def count_unmatched(self) -> bool:
        """Count a connection or request that does not match. Like `count_unaffected`, this always returns False."""
        self.effect.add(UNMATCHED_COUNTER)
        return False

    def is_selected_by_probability(self, *decision_id: int | str) -> bool:
        """Return True with the fault's probability.

        `decision_id` identifies the decision, for example by a connection number and a request number. The same ID
        always gives the same result.
        """
        if self.probability == 1:
            return True
        return self.probability > 0 and draw(self.seed, *decision_id) < self.probability

    # ---- Calls

    @property
    def records_calls(self) -> bool:
        """Whether the fault records a trace, for which filters read the content of writes."""
        return False

    @property
    def needs_calls(self) -> bool:
        """Whether the connections to which this fault is attached must report their calls."""
        return self.call_selector is not None

    @property
    def selects_calls_by_name(self) -> bool:
        """Whether the parameter `call` names the calls to affect."""
        return self.call_selector is not None and self.call_selector.has_names

    def can_affect(self, call: CallDescription) -> bool:
        """Return whether the fault could act on such a call. Other calls do not count toward `call.number`."""
        return True

    def selects_call(self, call: ActiveCall) -> bool:
        """Return whether the parameter `call` selects a call that is starting. If not, count the call as unmatched."""
        description = call.description
        selector = self.call_selector
        if selector is None or description.kind is CallKind.CONNECT:
            return False
        is_candidate = self.can_affect(description) and (
            description.head is None or self.match.matches_request(description.head)
        )
        if is_candidate and selector.selects(description.name, call.previous_name):
            return True
        # The named call may be among those that cannot be read. Faults that act on messages count such traffic anyway.
        miss_cause = _MISS_BY_OPAQUE_PROTOCOL.get(description.protocol) if self.effect.counts_calls else None
        is_aimed_at_opaque_calls = selector.matches_name(OPAQUE_CALL) or selector.matches_name(TLS_HANDSHAKE_CALL)
        self.effect.add(UNMATCHED_COUNTER if miss_cause is None or is_aimed_at_opaque_calls else miss_cause)
        return False

    def skips_call(self, call: ActiveCall | None) -> bool:
        """Return whether the parameter `call` keeps the fault from acting on a call, or on data without a call."""
        return self.call_selector is not None and (call is None or self not in call.selected_by)

    def count_affected_call(self) -> None:
        """Count a call on which the fault has acted for the first time."""
        self.affected_call_count += 1
        if self.effect.counts_calls:
            self.effect.add_affected("calls")

    def on_call_begin(self, call: ActiveCall) -> None:
        """Prepare a new call, which has no content yet."""

    def on_call_changed(self, call: ActiveCall) -> None:
        """Handle a call that has started, was affected by a fault, or has ended."""

    def on_call_untracked(self) -> None:
        """Handle a call that cannot be selected or recorded, because its connection has too many open calls."""
        if self.call_selector is not None:
            self.effect.add(MissCause.OTHER)
