"""Builds the proxy faults that implement the candidates of an exploration.

An *exploration* is the automatic search for faults that break a service, and a *candidate* is one kind of fault that
the exploration may inject at one proxy. A candidate becomes one ordinary fault for each protocol that its proxy may
carry.

A *trial token* is a header value that lists candidates. A candidate normally applies only to the requests whose token
lists it. A *global fault* is a candidate that applies to all traffic instead; its field `Candidate.everybody` is true.

A fault's *effect* is the set of counters that record what the fault did. A *toxic* is the state and behavior of one
fault on one connection.
"""

from __future__ import annotations

from typing import ClassVar, Final, NamedTuple

from raftchaos.core.explore.messages import InjectionCounts
from raftchaos.model.explore.candidate_faults import CandidateFault, decode_candidate, grpc_equivalent, http_equivalent
from raftchaos.model.explore.findings import Candidate
from raftchaos.model.faults.proxy.explore import BYTE_STREAM_TYPES, validate_candidate
from raftchaos.model.faults.proxy_base import ProxyParameters
from raftchaos.model.schema.error_text import format_problem
from raftchaos.proxy.engine.commands import UPSTREAM, CloseMode
from raftchaos.proxy.engine.delay_queue import NEVER
from raftchaos.proxy.engine.toxic import FAULTS, ClientInfo, EffectCounters, TimedChunks, Toxic, TrafficFault
from raftchaos.proxy.protocols.http1.framing import Exchange, ExchangeObserver

_HTTP_RELATED_KINDS: Final = ("skipped_http2", "skipped_websock", "unfollowed_", "unchanged")
"""The prefixes of the counter names for traffic that is unsupported but still related to HTTP.

They stand for HTTP/2, WebSocket, messages that cannot be parsed, and messages too ambiguous to edit.
`_ResetNonHttpToxic` does not reset such connections.
"""


class CandidateEffect(EffectCounters, ExchangeObserver):
    """Counts how often one candidate altered the traffic, and how many of its requests got a complete response.

    The named counters are not stored here. Updates to them are forwarded to the effect of the whole exploration.
    """

    __slots__ = ("_completed_requests", "_effect_count", "_exploration_effect", "_fault_index")

    def __init__(self, fault_index: int, exploration_effect: EffectCounters) -> None:
        super().__init__()
        self._fault_index = fault_index
        self._exploration_effect = exploration_effect
        self._effect_count = self._completed_requests = 0

    def add_delay(self, seconds: float, counter: str = "") -> None:
        if counter:
            self._effect_count += 1
        self._exploration_effect.add_delay(seconds, counter)

    def add(self, name: str, amount: float = 1) -> None:
        self._exploration_effect.add(name, amount)

    def add_affected(self, name: str, amount: float = 1) -> None:
        if amount:
            self._effect_count += 1
        self._exploration_effect.add_affected(name, amount)

    def on_complete(self, status: int, seconds: float) -> None:
        # Status 0 means that the client got no complete response.
        if status:
            self._completed_requests += 1

    def take_counts(self) -> InjectionCounts | None:
        """Return and reset the counts, or return None if both are zero."""
        effect_count = self._effect_count
        completed_requests = self._completed_requests
        self._effect_count = 0
        self._completed_requests = 0
        if not (effect_count or completed_requests):
            return None
        return InjectionCounts(self._fault_index, effect_count, completed_requests)


class RequestFaults(NamedTuple):
    """The faults that apply a candidate to a single request: one for HTTP/1.1, and optionally one for gRPC."""

    http: TrafficFault
    grpc: TrafficFault | None
    effect: CandidateEffect


def build_request_faults(candidate: Candidate, seed: int, effect: CandidateEffect) -> RequestFaults:
    """Build the faults for requests whose trial token names this candidate.

    Raises:
        ValueError: The candidate is invalid.
    """
    fault = _decode(candidate)
    http_fault = http_equivalent(fault, is_global=candidate.everybody)
    grpc_fault = grpc_equivalent(fault)
    return RequestFaults(_build(http_fault, seed), None if grpc_fault is None else _build(grpc_fault, seed), effect)


def build_global_faults(candidate: Candidate, seed: int) -> list[TrafficFault]:
    """Build the faults that apply this candidate to all traffic.

    Raises:
        ValueError: The candidate is invalid.
    """
    fault = _decode(candidate)
    http_fault = http_equivalent(fault, is_global=candidate.everybody)
    # A fault that acts on the byte stream already affects gRPC calls, so it needs no gRPC variant.
    grpc_fault = None if candidate.type in BYTE_STREAM_TYPES else grpc_equivalent(fault)
    faults = [_build(variant, seed) for variant in (http_fault, grpc_fault) if variant is not None]
    return [*faults, _ResetNonHttp(ProxyParameters(), seed)] if candidate.type == "http_error" else faults


def _decode(candidate: Candidate) -> CandidateFault:
    if violation := validate_candidate(candidate.type, candidate.parameters, is_global=candidate.everybody):
        raise ValueError(format_problem(f"{candidate.type} as {candidate}", violation))
    return decode_candidate(candidate)


def _build(fault: CandidateFault, seed: int) -> TrafficFault:
    return FAULTS[fault.type](fault.parameters, seed)


class _ResetNonHttp(TrafficFault):
    """Resets non-HTTP connections. For them, a reset is the equivalent of an HTTP error."""

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic:
        return _ResetNonHttpToxic(self)


class _ResetNonHttpToxic(Toxic):
    __slots__ = ("_fault",)

    may_close: ClassVar[bool] = True

    def __init__(self, fault: TrafficFault) -> None:
        super().__init__()
        self._fault = fault

    @property
    def acts_on_bytes_only(self) -> bool:
        return False  # The toxic depends on the protocol, because it must leave HTTP connections alone.

    def on_unsupported_traffic(self, kind: str, count: int = 1) -> None:
        if self.close_mode is None and not kind.startswith(_HTTP_RELATED_KINDS):
            self.close_mode = CloseMode.RESET
            self._fault.effect.add_affected("connections")

    def shapes(self, direction: int) -> bool:
        return direction == UPSTREAM

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        """Forward the client's data, but withhold it from the service once a reset has been requested."""
        return [(at if self.close_mode is None else NEVER, data)]
