"""The state of the search at one endpoint, and how each closed trial updates it.

`EndpointState` passes a trial's outcome to the endpoint's baseline, call graph, failure triage and breaker detection,
and to the evidence of each fault set that the trial included. A set *touches* a request that carries it and reaches the
proxies of all its faults.
"""

from __future__ import annotations

from collections import deque
from itertools import islice
from math import prod
from typing import Final

from raftchaos.core.exploring.baseline import LOOK, MAJORITY, Baseline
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
"""The most fault sets of one endpoint. All pairs fit, but triples may be left out."""
_OUTAGE_MARGIN_MS: Final = 600
"""Trials issued within this time before or after a burst of failures without faults are not evidence."""
_MAX_STRAY_REQUESTS: Final = 3
"""An endpoint with no more requests than this may never be used again, so the search does not wait for it."""
_REVIEW_INTERVAL_TRIALS: Final = 25
_KEPT_FAILURES: Final = 64


class Endpoint:
    """Everything that the search knows about one endpoint of the entry."""

    def __init__(self, name: str, space: Field, baseline: Baseline, routes: dict[str, list[Faults]]) -> None:
        self.name = name
        self.field = space
        self.baseline = baseline
        self.history = History()
        self.routes = Routes(space, routes)
        self.suspects = Suspects(space, self.history, self.routes)
        self.proofs: dict[Faults, Proof] = {}
        """The evidence for each set that can touch the endpoint's requests."""
        self.plans = 0
        """A counter that increases whenever the open sets may have changed."""
        self.extra_ms = {fault: baseline.extra_ms(fault) for fault in baseline.alone}
        self.rates: dict[str, Rate] = {}
        """The request rate at each node."""
        self.participants = 0.0
        """The participants per second that the endpoint can get while it has work."""
        self._ill_until_ms = 0.0
        self.detours = Detours(space, baseline)
        self.noisy = baseline.noisy
        self._stale = True
        self._learned = 0
        # The share of requests that reach a fault's proxy, if it is small.
        self._seldom: dict[int, float] = {}
        # Coverage trials wait here so that the hold tests observe them in the order of issue.
        self._drawn: deque[tuple[Dealt, list[tuple[Faults, Proof]]]] = deque()
        self._proofs_of: dict[Dealt, list[tuple[Faults, Proof]]] = {}
        self._failures: deque[Faults] = deque(maxlen=_KEPT_FAILURES)

    @property
    def usable(self) -> bool:
        """Whether the baseline is measured and healthy, so that requests may get faults."""
        return self.baseline.looked >= LOOK and not self.baseline.sick

    @property
    def awaited(self) -> bool:
        """Whether the baseline is still being measured, and the endpoint has enough traffic to wait for that."""
        has_traffic = self.baseline.others > _MAX_STRAY_REQUESTS and self.participants >= SILENT
        return self.baseline.looked < LOOK and has_traffic

    def ill(self, now_ms: float) -> bool:
        """Return whether faults are paused, because requests without any are failing or meeting an open breaker."""
        return now_ms < max(self._ill_until_ms, self.detours.until_ms)

    def per_second(self, now_ms: float) -> float:
        """Return the recent requests per second, summed over all nodes."""
        return sum(rate.per_second(now_ms) for rate in self.rates.values())

    def is_open(self, faults: Faults, evidence: Proof) -> bool:
        """Return whether a set needs more trials. Triples and suspicious sets are only screened, not proven to hold."""
        if evidence.held or evidence.doubt(self.noisy):
            return False
        if len(faults) > 2 or (self.field.odd.sets and self.field.odd.hit(faults)):
            return evidence.touched - evidence.failed < SWEPT
        return True

    def doubt(self, evidence: Proof) -> Doubt:
        """Return why a set that does not hold would be undecided if the search ended now."""
        reason = evidence.doubt(self.noisy) or Doubt.RARE
        # Requests that fail early reach no proxy, so more traffic would not help.
        failing = self.baseline.sick or (self.noisy and reason is Doubt.RARE)
        return Doubt.FAILS_SOMETIMES if failing else reason

    def plan(self) -> None:
        """Recompute the fault sets if the call graph has changed."""
        if self._stale and self.baseline.looked >= LOOK:
            self._stale = False
            self.proofs = {
                faults: self.proofs.get(faults) or Proof(unseen=self.field.turn_of(faults) is not None)
                for faults in islice(self.routes.sets(), MOST_SETS)
            }
            self.plans += 1

    def include(self, proxy: str) -> None:
        """Assume that all requests reach a proxy at which they cannot be identified."""
        if self.routes.to.get(proxy) != [()]:
            self.routes.to[proxy] = [()]
            self._stale = True

    def see_others(self, now_ms: float, requests: int, failed: int) -> None:
        """Count requests without a trial token. A burst of failures among them invalidates the surrounding trials."""
        if self.baseline.see_others(requests, failed):
            self._ill_until_ms = now_ms + _OUTAGE_MARGIN_MS
            for trial, _ in reversed(self._drawn):
                if trial.dealt_ms < now_ms - _OUTAGE_MARGIN_MS:
                    break
                trial.ill = True

    def give(self, trial: Dealt) -> None:
        """Register a new coverage trial with the evidence of each set that it includes."""
        if trial.purpose is Purpose.DRAW and trial.faults:
            sets = [
                (subset, self.proofs[subset])
                for subset in parts(trial.faults, self.field.exploration.at_once)
                if subset in self.proofs
            ]
            for _, evidence in sets:
                evidence.out += 1
            if trial.faults in self.proofs:
                self.proofs[trial.faults].out_alone += 1
            self._drawn.append((trial, sets))
            self._proofs_of[trial] = sets

    def close(self, trial: Dealt) -> None:
        """Learn from a closed trial, whose `touched` must already be set."""
        sets = self._proofs_of.pop(trial, [])
        for faults, evidence in sets:
            evidence.out -= 1
            if faults == trial.faults:
                evidence.out_alone -= 1
        if trial.ended is not None and not trial.void:
            is_control = trial.purpose is Purpose.DRAW and not trial.faults
            trial.ended = self.baseline.compared(trial.ended, control=is_control)
            trial.void = self.detours.spoil(trial)
        if trial.purpose is Purpose.QUESTION:
            self.suspects.answered(trial)
            self.routes.answered(trial)
        if trial.ended is not None and not trial.void and not trial.ill and trial.purpose is not Purpose.WATCH:
            self._learn(trial, trial.ended, sets)
        else:
            sets.clear()
        self._advance_hold_tests()

    def _advance_hold_tests(self) -> None:
        """Feed closed trials to the hold tests in the order of issue, stopping at the first one still in flight."""
        while self._drawn and self._drawn[0][0] not in self._proofs_of:
            trial, sets = self._drawn.popleft()
            if not trial.ill:
                for _, evidence in sets:
                    evidence.bet(trial.bad, self.field.goal, trial.usual)

    def _learn(self, trial: Dealt, outcome: Ended, sets: list[tuple[Faults, Proof]]) -> None:
        """Count a valid trial, and reduce `sets` in place to those whose hold tests must observe it."""
        baseline = self.baseline
        touched = trial.touched
        failed = outcome.result in (Result.FAILED, Result.LATE)
        suspicious = (
            outcome.result is Result.LOOKS_WRONG and baseline.odd < MAJORITY and not self.field.odd.hit(touched)
        )
        baseline_rate = baseline.usually_odd
        trial.bad = failed or suspicious
        trial.usual = baseline_rate if suspicious else 0.0
        self.history.add(touched, trial.calls, failed or suspicious)
        self._stale |= self.routes.learn(trial, self.history)
        self._learned += 1
        if self._learned % _REVIEW_INTERVAL_TRIALS == 0:
            self._review()
        self._measure(trial, outcome)
        if self.field.broken.hit(touched):
            sets.clear()
            return
        if touched:
            self.suspects.see(touched, failed, suspicious, baseline.failing)
        for faults, evidence in sets:
            evidence.drawn += 1
            if not self._seldom.keys().isdisjoint(faults):
                evidence.reach = prod(self._seldom.get(fault, 1.0) for fault in faults)
            if faults == touched and not trial.bad:
                evidence.alone += 1
            elif faults == trial.faults:
                evidence.missed += 1
        if touched != trial.faults:
            sets[:] = [(faults, evidence) for faults, evidence in sets if within(faults, touched)]
        for _, evidence in sets:
            evidence.touched += 1
            evidence.failed += failed
            evidence.odd += suspicious
            evidence.usual += baseline_rate
            evidence.streak = 0 if trial.bad and not trial.usual else evidence.streak + 1
        if failed and sets:
            self._failures.append(touched)

    def _review(self) -> None:
        """Correct the routes that were learned by coincidence."""
        space = self.field
        graph = self.routes
        history = self.history
        self._stale |= graph.widen(history)
        self._stale |= graph.review(graph.seldom(history), history)
        self._stale |= graph.prune(history)
        self._seldom = {fault: share for proxy, share in graph.seldom(history).items() for fault in space.at[proxy]}

    def _measure(self, trial: Dealt, outcome: Ended) -> None:
        """Update the baseline from a control trial, or a fault's latency from a trial in which it was alone."""
        baseline = self.baseline
        if not trial.faults:
            baseline.see(trial, outcome.result, outcome.took_ms)
            if baseline.noisy != self.noisy:
                self.noisy = baseline.noisy
                self.plans += 1
        elif trial.touched == trial.faults and len(trial.faults) <= self.field.exploration.at_once:
            for fault in trial.faults:
                proxy = self.field.proxy[fault]
                route = minus(trial.faults, fault)
                if route in self.routes.to.get(proxy, ()):
                    route_ms = baseline.usual_ms + sum(self.extra_ms.get(other, 0.0) for other in route)
                    baseline.see_alone(fault, outcome.took_ms - route_ms, trial.calls.get(proxy, 0))
                    self.extra_ms[fault] = baseline.extra_ms(fault)

    def explain(self, weak_spot: Faults) -> None:
        """Drop the supersets of a new weak spot, and stop counting its failures against the other faults involved."""
        for touched in [faults for faults in self._failures if within(weak_spot, faults)]:
            self._failures.remove(touched)
            for subset in parts(touched, self.field.exploration.at_once):
                if (evidence := self.proofs.get(subset)) is not None and evidence.failed:
                    evidence.drawn -= 1
                    evidence.touched -= 1
                    evidence.failed -= 1
        self.proofs = {faults: evidence for faults, evidence in self.proofs.items() if not within(weak_spot, faults)}
        self.plans += 1
