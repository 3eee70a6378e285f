"""The state of the search for weak spots at one HTTP endpoint, and how each finished trial updates that state.

A *weak spot* is a minimal set of faults that breaks the service. A *trial* is one request with a chosen set of faults,
and is *closed* once its outcome is final. *Participants* are the requests that become trials. *Coverage trials* gather
evidence about many fault sets at once, and *control trials* have no faults.

A set *touches* a request if the request carries the set and reaches the proxies of all its faults. Each set has a *hold
test*, a sequential test of whether the set is harmless. A set *holds* once it is proven harmless, and is *open* while
it needs more trials.

`EndpointState` passes a trial's outcome to the endpoint's baseline, call graph, failure triage and breaker detection,
and to the evidence of each fault set that the trial included.
"""

from __future__ import annotations

from collections import deque
from itertools import islice
from math import prod
from typing import Final

from raftchaos.core.explore.baseline import INITIAL_CONTROLS, MAJORITY, Baseline
from raftchaos.core.explore.breaker_detector import BreakerDetector
from raftchaos.core.explore.call_graph import CallGraph
from raftchaos.core.explore.evidence import SCREENING_TRIALS, SetEvidence
from raftchaos.core.explore.fault_sets import SearchSpace, is_subset, subsets, without_fault
from raftchaos.core.explore.messages import ResponseClass, TrialOutcome
from raftchaos.core.explore.outcome_history import OutcomeHistory
from raftchaos.core.explore.request_rates import MIN_PARTICIPANT_RATE, DecayingRate
from raftchaos.core.explore.triage import FailureTriage
from raftchaos.core.explore.trial_tracker import Trial, TrialPurpose
from raftchaos.model.explore.findings import FaultSet, UndecidedReason

MAX_SETS: Final = 40_000
"""The maximum number of fault sets per endpoint. This suffices for all sets of two faults, but not always of three."""
_OUTAGE_MARGIN_MS: Final = 600
"""Trials are ignored if they are issued within this time of a burst of failures among requests without faults."""
_MAX_STRAY_REQUESTS: Final = 3
"""The largest number of requests for which an endpoint counts as having only stray traffic.

Such an endpoint might never get another request, so the search does not wait for its baseline.
"""
_REVIEW_INTERVAL_TRIALS: Final = 25
"""The number of evaluated trials between two reviews of the call graph."""
_KEPT_FAILURES: Final = 64


class EndpointState:
    """Everything that the search knows about one endpoint of the service."""

    def __init__(self, name: str, space: SearchSpace, baseline: Baseline, routes: dict[str, list[FaultSet]]) -> None:
        self.name = name
        self.space = space
        self.baseline = baseline
        self.history = OutcomeHistory()
        self.call_graph = CallGraph(space, routes)
        self.triage = FailureTriage(space, self.history, self.call_graph)
        self.evidence: dict[FaultSet, SetEvidence] = {}
        """The evidence for each set that can touch the endpoint's requests."""
        self.sets_version = 0
        """A counter that increases whenever the open sets may have changed."""
        self.extra_ms = {fault: baseline.extra_ms(fault) for fault in baseline.solo_samples}
        """The latency that each fault adds, in milliseconds."""
        self.rates: dict[str, DecayingRate] = {}
        """The request rate at each node."""
        self.participant_rate = 0.0
        """The number of requests per second that can become trials while the endpoint has sets to examine."""
        self._outage_until_ms = 0.0
        self.breaker = BreakerDetector(space, baseline)
        self.is_noisy = baseline.is_noisy
        """Whether so many control trials fail that no set can be proven harmless."""
        self._sets_outdated = True
        self._evaluated_trials = 0
        # For faults whose proxy is rarely reached, the share of requests that reach that proxy.
        self._reach_by_fault: dict[int, float] = {}
        # Coverage trials wait here so that the hold tests observe them in the order of issue.
        self._unobserved: deque[tuple[Trial, list[tuple[FaultSet, SetEvidence]]]] = deque()
        self._sets_by_trial: dict[Trial, list[tuple[FaultSet, SetEvidence]]] = {}
        self._recent_failures: deque[FaultSet] = deque(maxlen=_KEPT_FAILURES)

    @property
    def accepts_faults(self) -> bool:
        """Whether the baseline is measured and healthy, so that requests may get faults."""
        return self.baseline.controls >= INITIAL_CONTROLS and not self.baseline.is_unhealthy

    @property
    def awaits_baseline(self) -> bool:
        """Whether the baseline is still being measured, and the endpoint has enough traffic to wait for that."""
        has_traffic = (
            self.baseline.non_participants > _MAX_STRAY_REQUESTS and self.participant_rate >= MIN_PARTICIPANT_RATE
        )
        return self.baseline.controls < INITIAL_CONTROLS and has_traffic

    def is_paused(self, now_ms: float) -> bool:
        """Return whether faults are paused, because requests without faults fail or a circuit breaker is open."""
        return now_ms < max(self._outage_until_ms, self.breaker.paused_until_ms)

    def request_rate(self, now_ms: float) -> float:
        """Return the recent requests per second, summed over all nodes."""
        return sum(rate.per_second(now_ms) for rate in self.rates.values())

    def is_open(self, faults: FaultSet, evidence: SetEvidence) -> bool:
        """Return whether a set needs more trials.

        Two kinds of set get only a few trials, and are never proven harmless: sets of three faults, and sets whose
        responses look like errors.
        """
        if evidence.holds or evidence.reason_to_stop(self.is_noisy):
            return False
        if len(faults) > 2 or (self.space.suspicious_sets.sets and self.space.suspicious_sets.matches(faults)):
            return evidence.touched_count - evidence.failed < SCREENING_TRIALS
        return True

    def undecided_reason(self, evidence: SetEvidence) -> UndecidedReason:
        """Return the reason to report for a set that is not yet proven harmless, if the search were to end now."""
        reason = evidence.reason_to_stop(self.is_noisy) or UndecidedReason.RARE
        # `RARE` means that too few requests reached the set. That would be misleading if requests fail without faults:
        # they may fail before they reach any proxy, so more traffic would not help.
        fails_without_faults = self.baseline.is_unhealthy or (self.is_noisy and reason is UndecidedReason.RARE)
        return UndecidedReason.FAILS_SOMETIMES if fails_without_faults else reason

    def update_sets(self) -> None:
        """Recompute the fault sets if the call graph has changed."""
        if self._sets_outdated and self.baseline.controls >= INITIAL_CONTROLS:
            self._sets_outdated = False
            self.evidence = {
                faults: self.evidence.get(faults)
                or SetEvidence(has_global_fault=self.space.global_fault_in(faults) is not None)
                for faults in islice(self.call_graph.feasible_sets(), MAX_SETS)
            }
            self.sets_version += 1

    def assume_reached(self, proxy: str) -> None:
        """Assume that all requests reach a proxy. This is for proxies that cannot identify individual requests."""
        if self.call_graph.routes.get(proxy) != [()]:
            self.call_graph.routes[proxy] = [()]
            self._sets_outdated = True

    def record_non_participants(self, now_ms: float, requests: int, failed: int) -> None:
        """Count requests that are not trials. If they show a burst of failures, ignore the trials around that time."""
        if self.baseline.record_non_participants(requests, failed):
            self._outage_until_ms = now_ms + _OUTAGE_MARGIN_MS
            for trial, _ in reversed(self._unobserved):
                if trial.issued_ms < now_ms - _OUTAGE_MARGIN_MS:
                    break
                trial.during_outage = True

    def on_trial_issued(self, trial: Trial) -> None:
        """Register a new coverage trial with the evidence of each set that it includes."""
        if trial.purpose is TrialPurpose.COVERAGE and trial.faults:
            sets = [
                (subset, self.evidence[subset])
                for subset in subsets(trial.faults, self.space.exploration.at_once)
                if subset in self.evidence
            ]
            for _, evidence in sets:
                evidence.in_flight += 1
            if trial.faults in self.evidence:
                self.evidence[trial.faults].solo_in_flight += 1
            self._unobserved.append((trial, sets))
            self._sets_by_trial[trial] = sets

    def on_trial_closed(self, trial: Trial) -> None:
        """Learn from a closed trial, whose `reached_faults` must already be set."""
        sets = self._sets_by_trial.pop(trial, [])
        for faults, evidence in sets:
            evidence.in_flight -= 1
            if faults == trial.faults:
                evidence.solo_in_flight -= 1
        if trial.outcome is not None and not trial.discarded:
            is_control = trial.purpose is TrialPurpose.COVERAGE and not trial.faults
            trial.outcome = self.baseline.reclassify(trial.outcome, control=is_control)
            trial.discarded = self.breaker.observe(trial)
        if trial.purpose is TrialPurpose.DIAGNOSTIC:
            self.triage.on_diagnostic_closed(trial)
            self.call_graph.on_diagnostic_closed(trial)
        if (
            trial.outcome is not None
            and not trial.discarded
            and not trial.during_outage
            and trial.purpose is not TrialPurpose.MONITORING
        ):
            self._evaluate(trial, trial.outcome, sets)
        else:
            sets.clear()
        self._advance_hold_tests()

    def _advance_hold_tests(self) -> None:
        """Feed closed trials to the hold tests in the order of issue, stopping at the first one still in flight."""
        while self._unobserved:
            oldest_trial, _ = self._unobserved[0]
            if oldest_trial in self._sets_by_trial:
                break
            trial, sets = self._unobserved.popleft()
            if not trial.during_outage:
                for _, evidence in sets:
                    evidence.observe(trial.counts_as_failure, self.space.hold_threshold, trial.baseline_rate)

    def _evaluate(self, trial: Trial, outcome: TrialOutcome, sets: list[tuple[FaultSet, SetEvidence]]) -> None:
        """Add a valid trial to the endpoint's statistics.

        `sets` is modified in place: only the sets whose hold tests should observe the trial remain.
        """
        baseline = self.baseline
        reached_faults = trial.reached_faults
        failed = outcome.result in (ResponseClass.FAILED, ResponseClass.LATE)
        is_suspicious = (
            outcome.result is ResponseClass.LOOKS_WRONG
            and baseline.suspicious_rate < MAJORITY
            and not self.space.suspicious_sets.matches(reached_faults)
        )
        baseline_rate = baseline.conservative_suspicious_rate
        trial.counts_as_failure = failed or is_suspicious
        trial.baseline_rate = baseline_rate if is_suspicious else 0.0
        self.history.add(reached_faults, trial.calls, failed or is_suspicious)
        self._sets_outdated |= self.call_graph.learn(trial, self.history)
        self._evaluated_trials += 1
        if self._evaluated_trials % _REVIEW_INTERVAL_TRIALS == 0:
            self._review_call_graph()
        self._measure(trial, outcome)
        if self.space.weak_spots.matches(reached_faults):
            sets.clear()
            return
        if reached_faults:
            self.triage.record(reached_faults, failed, is_suspicious, baseline.failure_rate)
        for faults, evidence in sets:
            evidence.issued_count += 1
            if not self._reach_by_fault.keys().isdisjoint(faults):
                evidence.reach_probability = prod(self._reach_by_fault.get(fault, 1.0) for fault in faults)
            # A *solo* success is one in which no other fault touched the request. A solo miss is a trial with exactly
            # this set in which the request failed or the set did not touch it.
            if faults == reached_faults and not trial.counts_as_failure:
                evidence.solo_successes += 1
            elif faults == trial.faults:
                evidence.solo_misses += 1
        if reached_faults != trial.faults:
            sets[:] = [(faults, evidence) for faults, evidence in sets if is_subset(faults, reached_faults)]
        for _, evidence in sets:
            evidence.touched_count += 1
            evidence.failed += failed
            evidence.suspicious += is_suspicious
            evidence.expected_suspicious += baseline_rate
            evidence.streak = 0 if trial.counts_as_failure and not trial.baseline_rate else evidence.streak + 1
        if failed and sets:
            self._recent_failures.append(reached_faults)

    def _review_call_graph(self) -> None:
        """Correct the call graph where it was learned from coincidences, and update `_reach_by_fault`."""
        space = self.space
        graph = self.call_graph
        history = self.history
        self._sets_outdated |= graph.detect_caches(history)
        self._sets_outdated |= graph.detect_fallbacks(graph.rarely_reached(history), history)
        self._sets_outdated |= graph.prune_routes(history)
        self._reach_by_fault = {
            fault: share
            for proxy, share in graph.rarely_reached(history).items()
            for fault in space.faults_by_proxy[proxy]
        }

    def _measure(self, trial: Trial, outcome: TrialOutcome) -> None:
        """Update the baseline from a control trial, or a fault's latency from a trial with only that fault."""
        baseline = self.baseline
        if not trial.faults:
            baseline.record_control(trial, outcome.result, outcome.duration_ms)
            if baseline.is_noisy != self.is_noisy:
                self.is_noisy = baseline.is_noisy
                self.sets_version += 1
        elif trial.reached_faults == trial.faults and len(trial.faults) <= self.space.exploration.at_once:
            for fault in trial.faults:
                proxy = self.space.proxy_by_fault[fault]
                # A *route* is a set of other faults that a request needs in order to reach the proxy.
                route = without_fault(trial.faults, fault)
                if route in self.call_graph.routes.get(proxy, ()):
                    route_ms = baseline.median_ms + sum(self.extra_ms.get(other, 0.0) for other in route)
                    baseline.record_solo_trial(fault, outcome.duration_ms - route_ms, trial.calls.get(proxy, 0))
                    self.extra_ms[fault] = baseline.extra_ms(fault)

    def on_weak_spot(self, weak_spot: FaultSet) -> None:
        """Drop the supersets of a new weak spot.

        The recent failures that the weak spot explains are also removed from the evidence of the other sets in those
        trials.
        """
        for reached_faults in [faults for faults in self._recent_failures if is_subset(weak_spot, faults)]:
            self._recent_failures.remove(reached_faults)
            for subset in subsets(reached_faults, self.space.exploration.at_once):
                if (evidence := self.evidence.get(subset)) is not None and evidence.failed:
                    evidence.issued_count -= 1
                    evidence.touched_count -= 1
                    evidence.failed -= 1
        self.evidence = {
            faults: evidence for faults, evidence in self.evidence.items() if not is_subset(weak_spot, faults)
        }
        self.sets_version += 1
