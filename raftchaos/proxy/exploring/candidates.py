"""The faults that inject a candidate: those of the catalogue, one for each protocol that its proxy may carry."""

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
    """The effect of one candidate, which counts into that of the whole search. It watches the requests that drew it."""

    __slots__ = ("_answered", "_changed", "_place", "_whole")

    def __init__(self, place: int, whole: Effect) -> None:
        super().__init__()
        self._place, self._whole = place, whole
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
        """What has happened since the last call, if anything has."""
        changed, answered, self._changed, self._answered = self._changed, self._answered, 0, 0
        return Injected(self._place, changed, answered) if changed or answered else None


class PerRequest(NamedTuple):
    """What a ticket does to a request of HTTP/1.1, and to a call of gRPC."""

    http: Fault
    grpc: Fault | None
    tally: Tally


def per_request(candidate: Candidate, seed: int, tally: Tally) -> PerRequest:
    """The faults for a ticket that names this candidate. Raises ValueError."""
    fault = _decode(candidate)
    http = over_http(fault, in_turns=candidate.everybody)
    grpc = over_grpc(fault)
    return PerRequest(_build(http, seed), grpc and _build(grpc, seed), tally)


def for_everybody(candidate: Candidate, seed: int) -> list[Fault]:
    """The faults for a turn of this candidate. Raises ValueError."""
    fault = _decode(candidate)
    http = over_http(fault, in_turns=candidate.everybody)
    grpc = None if candidate.type in ON_BYTES else over_grpc(fault)
    faults = [_build(variant, seed) for variant in (http, grpc) if variant is not None]
    return [*faults, _ResetOthers(ProxyParameters(), seed)] if candidate.type == "http_error" else faults


def _decode(candidate: Candidate) -> CandidateFault:
    if violation := validate_candidate(candidate.type, candidate.parameters, everybody=candidate.everybody):
        raise ValueError(format_problem(f"{candidate.type} as {candidate}", violation))
    return decode_candidate(candidate)


def _build(fault: CandidateFault, seed: int) -> Fault:
    return FAULTS[fault.type](fault.parameters, seed)


class _ResetOthers(Fault):
    """Where no HTTP is spoken, a reset stands for an error."""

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
        return False  # requests of HTTP are not touched by it

    def not_http(self, kind: str, count: int = 1) -> None:
        if self.ending is None and not kind.startswith(_OF_HTTP):
            self.ending = Ending.RESET
            self._fault.effect.touch("connections")

    def shapes(self, direction: int) -> bool:
        return direction == UPSTREAM

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> Chunks:
        return [(at if self.ending is None else NEVER, data)]
