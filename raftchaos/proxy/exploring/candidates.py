"""Builds the proxy faults that implement a *candidate*, which is one kind of fault that a search may inject.

A candidate becomes one ordinary fault for each protocol that its proxy may carry. It applies either to the requests
whose trial token names it, or, as a *global fault*, to all traffic.
"""

from __future__ import annotations

from typing import ClassVar, Final, NamedTuple

from raftchaos.core.tickets import Injected
from raftchaos.model.candidate_faults import CandidateFault, decode_candidate, over_grpc, over_http
from raftchaos.model.parameters.proxied import ProxyParameters
from raftchaos.model.problem_text import format_problem
from raftchaos.model.proxy_faults.explore import ON_BYTES, validate_candidate
from raftchaos.model.weak_spots import Candidate
from raftchaos.proxy.commands import UPSTREAM, Ending
from raftchaos.proxy.delayline import NEVER
from raftchaos.proxy.http1_messages import Exchange, Watcher
from raftchaos.proxy.toxic import FAULTS, Chunks, Client, Effect, Fault, Toxic

_OF_HTTP: Final = ("skipped_http2", "skipped_websock", "unfollowed_", "unchanged")


class Tally(Effect, Watcher):
    """Counts the changes that one candidate makes and the responses to its requests.

    All effects are also forwarded to the effect of the whole search.
    """

    __slots__ = ("_answered", "_changed", "_place", "_whole")

    def __init__(self, fault_index: int, search_effect: Effect) -> None:
        super().__init__()
        self._place = fault_index
        self._whole = search_effect
        self._changed = self._answered = 0

    def delay(self, seconds: float, what: str = "") -> None:
        self._changed += bool(what)
        self._whole.delay(seconds, what)

    def add(self, name: str, amount: float = 1) -> None:
        self._whole.add(name, amount)

    def touch(self, name: str, amount: float = 1) -> None:
        self._changed += bool(amount)
        self._whole.touch(name, amount)

    def ended(self, status: int, seconds: float) -> None:
        self._answered += bool(status)

    def take(self) -> Injected | None:
        """Return and reset the counts, or return None if both are zero."""
        changed = self._changed
        answered = self._answered
        self._changed = 0
        self._answered = 0
        return Injected(self._place, changed, answered) if changed or answered else None


class PerRequest(NamedTuple):
    """The faults that implement a candidate for one HTTP/1.1 request and for one gRPC call."""

    http: Fault
    grpc: Fault | None
    tally: Tally


def per_request(candidate: Candidate, seed: int, effect: Tally) -> PerRequest:
    """Build the faults for requests whose trial token names this candidate.

    Raises:
        ValueError: The candidate is invalid.
    """
    fault = _decode(candidate)
    http = over_http(fault, in_turns=candidate.everybody)
    grpc = over_grpc(fault)
    return PerRequest(_build(http, seed), grpc and _build(grpc, seed), effect)


def for_everybody(candidate: Candidate, seed: int) -> list[Fault]:
    """Build the faults that apply this candidate to all traffic.

    Raises:
        ValueError: The candidate is invalid.
    """
    fault = _decode(candidate)
    http = over_http(fault, in_turns=candidate.everybody)
    grpc = None if candidate.type in ON_BYTES else over_grpc(fault)
    faults = [_build(variant, seed) for variant in (http, grpc) if variant is not None]
    return [*faults, _ResetOthers(ProxyParameters(), seed)] if candidate.type == "http_error" else faults


def _decode(candidate: Candidate) -> CandidateFault:
    if violation := validate_candidate(candidate.type, candidate.parameters, is_global=candidate.everybody):
        raise ValueError(format_problem(f"{candidate.type} as {candidate}", violation))
    return decode_candidate(candidate)


def _build(fault: CandidateFault, seed: int) -> Fault:
    return FAULTS[fault.type](fault.parameters, seed)


class _ResetOthers(Fault):
    """Resets the connections of protocols other than HTTP, as their equivalent of an HTTP error."""

    def toxic(self, position: int, client: Client, now: float) -> Toxic:
        return _ResetOthersToxic(self)


class _ResetOthersToxic(Toxic):
    __slots__ = ("_fault",)

    ends: ClassVar[bool] = True

    def __init__(self, fault: Fault) -> None:
        super().__init__()
        self._fault = fault

    @property
    def on_bytes(self) -> bool:
        return False  # HTTP requests are not affected.

    def not_http(self, kind: str, count: int = 1) -> None:
        if self.ending is None and not kind.startswith(_OF_HTTP):
            self.ending = Ending.RESET
            self._fault.effect.touch("connections")

    def shapes(self, direction: int) -> bool:
        return direction == UPSTREAM

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> Chunks:
        return [(at if self.ending is None else NEVER, data)]
