"""All that a search knows of one endpoint of the entry."""

from __future__ import annotations

from collections import deque
from itertools import islice
from math import prod
from typing import Final

from raftchaos.core.exploring.baseline import LOOK, Baseline
from raftchaos.core.exploring.detours import Detours
from raftchaos.core.exploring.history import History
from raftchaos.core.exploring.proofs import SWEPT, Proof
from raftchaos.core.exploring.routes import Routes
from raftchaos.core.exploring.sets import Field, minus, parts, within
from raftchaos.core.exploring.suspects import Suspects
from raftchaos.core.exploring.table import Dealt, Purpose
from raftchaos.core.exploring.traffic import SILENT, Rate
from raftchaos.core.tickets import Ended, Result
from raftchaos.model.weak_spots import Doubt, Faults

MOST_SETS: Final = 40_000
"""Of one endpoint. All pairs fit; triples may be left out."""
_ILL_MS: Final = 600
_STRAY: Final = 3  # requests, after which an endpoint may never be used again


class Endpoint:
    """Learns from each closed ticket of its requests."""

    def __init__(self, name: str, field: Field, baseline: Baseline, routes: dict[str, list[Faults]]) -> None:
        self.name = name
        self.field = field
        self.baseline = baseline
        self.history = History()
        self.routes = Routes(field, routes)
        self.suspects = Suspects(field, self.history, self.routes)
        self.proofs: dict[Faults, Proof] = {}
        """Of all sets that its requests can meet."""
        self.plans = 0
        """Grows whenever other sets may be open than before."""
        self.extra_ms = {fault: baseline.extra_ms(fault) for fault in baseline.alone}
        self.rates: dict[str, Rate] = {}
        """At each node."""
        self.participants = 0.0
        """A second, if it is busy."""
        self._ill_until_ms = 0.0
        self.detours = Detours(field, baseline)
        self.noisy = baseline.noisy
        self._stale = True
        self._learned = 0
        self._seldom: dict[int, float] = {}  # by fault, which share of the requests reaches its proxy
        self._drawn: deque[tuple[Dealt, list[tuple[Faults, Proof]]]] = deque()
        self._proofs_of: dict[Dealt, list[tuple[Faults, Proof]]] = {}
        self._failures: deque[Faults] = deque(maxlen=64)

    @property
    def usable(self) -> bool:
        """Whether its requests may get faults."""
        return self.baseline.looked >= LOOK and not self.baseline.sick

    @property
    def awaited(self) -> bool:
        """Whether it is still looked at, and has enough requests to be waited for."""
        return self.baseline.looked < LOOK and self.baseline.others > _STRAY and self.participants >= SILENT

    def ill(self, now_ms: float) -> bool:
        """Whether its requests get no faults for now, as they fail or take a detour without any."""
        return now_ms < max(self._ill_until_ms, self.detours.until_ms)

    def per_second(self, now_ms: float) -> float:
        """Its requests at all nodes, lately."""
        return sum(rate.per_second(now_ms) for rate in self.rates.values())

    def is_open(self, faults: Faults, proof: Proof) -> bool:
        """Whether this set needs more tickets."""
        if proof.held or proof.doubt(self.noisy):
            return False
        if len(faults) > 2 or (self.field.odd.sets and self.field.odd.hit(faults)):
            return proof.touched - proof.failed < SWEPT
        return True

    def doubt(self, proof: Proof) -> Doubt:
        """Why a set that is not held stays undecided if the search ends now."""
        doubt = proof.doubt(self.noisy) or Doubt.RARE
        # requests that fail early reach no proxy: more of them would not help
        failing = self.baseline.sick or (self.noisy and doubt is Doubt.RARE)
        return Doubt.FAILS_SOMETIMES if failing else doubt

    def plan(self) -> None:
        """Bring the sets up to date with the routes."""
        if self._stale and self.baseline.looked >= LOOK:
            self._stale = False
            self.proofs = {
                one: self.proofs.get(one) or Proof(unseen=self.field.turn_of(one) is not None)
                for one in islice(self.routes.sets(), MOST_SETS)
            }
            self.plans += 1

    def include(self, proxy: str) -> None:
        """Assume that its requests use this proxy, which cannot tell."""
        if self.routes.to.get(proxy) != [()]:
            self.routes.to[proxy] = [()]
            self._stale = True

    def see_others(self, now_ms: float, requests: int, failed: int) -> None:
        """Count requests without a ticket. While many of them fail, tickets show nothing."""
        if self.baseline.see_others(requests, failed):
            self._ill_until_ms = now_ms + _ILL_MS
            for dealt, _ in reversed(self._drawn):
                if dealt.dealt_ms < now_ms - _ILL_MS:
                    break
                dealt.ill = True

    def give(self, dealt: Dealt) -> None:
        """A ticket is dealt."""
        if dealt.purpose is Purpose.DRAW and dealt.faults:
            found = self.proofs
            sets = [(one, found[one]) for one in parts(dealt.faults, self.field.exploration.at_once) if one in found]
            for _, proof in sets:
                proof.out += 1
            if dealt.faults in found:
                found[dealt.faults].out_alone += 1
            self._drawn.append((dealt, sets))
            self._proofs_of[dealt] = sets

    def close(self, dealt: Dealt) -> None:
        """A ticket is closed; `touched` is set."""
        sets = self._proofs_of.pop(dealt, [])
        for faults, proof in sets:
            proof.out -= 1
            proof.out_alone -= faults == dealt.faults
        if dealt.ended is not None and not dealt.void:
            dealt.ended = self.baseline.compared(
                dealt.ended, control=dealt.purpose is Purpose.DRAW and not dealt.faults
            )
            dealt.void = self.detours.spoil(dealt)
        if dealt.purpose is Purpose.QUESTION:
            self.suspects.answered(dealt)
            self.routes.answered(dealt)
        if dealt.ended is not None and not dealt.void and not dealt.ill and dealt.purpose is not Purpose.WATCH:
            self._learn(dealt, dealt.ended, sets)
        else:
            sets.clear()
        while self._drawn and self._drawn[0][0] not in self._proofs_of:
            first, sets = self._drawn.popleft()
            for _, proof in () if first.ill else sets:
                proof.bet(first.bad, self.field.goal, first.usual)

    def _learn(self, dealt: Dealt, ended: Ended, sets: list[tuple[Faults, Proof]]) -> None:
        """Leaves in `sets` those that the request is a bet on."""
        baseline, touched = self.baseline, dealt.touched
        failed = ended.result in (Result.FAILED, Result.LATE)
        odd = ended.result is Result.LOOKS_WRONG and baseline.odd < 0.5 and not self.field.odd.hit(touched)
        usual = baseline.usually_odd
        dealt.bad, dealt.usual = failed or odd, usual * odd
        self.history.add(touched, dealt.calls, failed or odd)
        self._stale |= self.routes.learn(dealt, self.history)
        self._learned += 1
        if self._learned % 25 == 0:
            self._review()
        self._measure(dealt, ended)
        if self.field.broken.hit(touched):
            sets.clear()
            return
        if touched:
            self.suspects.see(touched, failed, odd, baseline.failing)
        for faults, proof in sets:
            proof.drawn += 1
            if not self._seldom.keys().isdisjoint(faults):
                proof.reach = prod(self._seldom.get(fault, 1.0) for fault in faults)
            if faults == touched and not dealt.bad:
                proof.alone += 1
            elif faults == dealt.faults:
                proof.missed += 1
        if touched != dealt.faults:
            sets[:] = [one for one in sets if within(one[0], touched)]
        for _, proof in sets:
            proof.touched += 1
            proof.failed += failed
            proof.odd += odd
            proof.usual += usual
            proof.streak = 0 if dealt.bad and not dealt.usual else proof.streak + 1
        if failed and sets:
            self._failures.append(touched)

    def _review(self) -> None:
        """Correct what chance has made of the routes."""
        field, routes, history = self.field, self.routes, self.history
        self._stale |= routes.widen(history)
        self._stale |= routes.review(routes.seldom(history), history)
        self._stale |= routes.prune(history)
        self._seldom = {fault: share for proxy, share in routes.seldom(history).items() for fault in field.at[proxy]}

    def _measure(self, dealt: Dealt, ended: Ended) -> None:
        baseline = self.baseline
        if not dealt.faults:
            baseline.see(dealt, ended.result, ended.took_ms)
            if baseline.noisy != self.noisy:
                self.noisy = baseline.noisy
                self.plans += 1
        elif dealt.touched == dealt.faults and len(dealt.faults) <= self.field.exploration.at_once:
            for fault in dealt.faults:
                proxy, route = self.field.proxy[fault], minus(dealt.faults, fault)
                if route in self.routes.to.get(proxy, ()):
                    before = baseline.usual_ms + sum(self.extra_ms.get(one, 0.0) for one in route)
                    baseline.see_alone(fault, ended.took_ms - before, dealt.calls.get(proxy, 0))
                    self.extra_ms[fault] = baseline.extra_ms(fault)

    def explain(self, broken: Faults) -> None:
        """A weak spot is found: the failures with it say nothing about the other faults that they had."""
        for touched in [one for one in self._failures if within(broken, one)]:
            self._failures.remove(touched)
            for part in parts(touched, self.field.exploration.at_once):
                if (proof := self.proofs.get(part)) is not None and proof.failed:
                    proof.drawn, proof.touched, proof.failed = proof.drawn - 1, proof.touched - 1, proof.failed - 1
        self.proofs = {one: proof for one, proof in self.proofs.items() if not within(broken, one)}
        self.plans += 1
