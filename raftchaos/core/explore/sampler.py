"""Chooses the faults for the next coverage trial at one endpoint of a service.

A *trial* is one request with a chosen set of faults, and a *coverage trial* examines many subsets of those faults at
once. A *control* is a trial with no faults of its own, and the *baseline* is what the controls measure. A *global
fault* affects all requests while it is active.

A *weak spot* is a minimal set of faults that breaks the service. A set of faults is *open* while it needs more trials.
It is *screened* once it has had enough trials to make it unlikely that it is a weak spot.

The sampler takes the least examined open set from a priority queue, and then greedily adds the faults that cover the
most open pairs, as in the construction of a covering array. One successful request is then evidence for many sets. The
sampler stops adding faults before the trial becomes likely to fail or to exceed the latency limit (`late_ms`).
"""

from __future__ import annotations

from collections import deque
from heapq import heapify, heappop, heappush
from math import inf
from typing import Final

from raftchaos.core.explore.baseline import MIN_SOLO_SAMPLES
from raftchaos.core.explore.endpoint import EndpointState
from raftchaos.core.explore.evidence import SCREENING_TRIALS, SetEvidence
from raftchaos.core.explore.fault_sets import FaultSetIndex, subsets, with_fault
from raftchaos.core.explore.outcome_history import PRIOR_ODDS, STREAK_LIKELIHOOD
from raftchaos.core.explore.rng import SeededRandom
from raftchaos.model.explore.findings import FaultSet

_MAX_FAILURE_RISK: Final = 0.3
"""The highest acceptable probability that a trial fails, estimated from the evidence for each fault and pair in it."""
_MAX_LATENCY_SHARE: Final = 0.8
"""The share of the latency limit that a trial is allowed to use, estimated from the delay of each fault."""
_NEGLIGIBLE_LATENCY_SHARE: Final = 0.02
"""A fault that adds at most this share of the latency limit may join any trial that has latency budget left."""
_MAX_THROTTLED_SETS: Final = 40
"""The sampler stops searching the queue once it has skipped this many sets for having too many trials in flight."""
_MAX_UNUSED_SETS: Final = 32
_LIKELY_WEAK_SPOT_BOOST: Final = 6
"""The factor by which a likely weak spot is sampled more often, until it has been screened."""
_MEASUREMENT_INTERVAL: Final = 8
"""One in this many trials measures the latency of a single fault, as long as some fault lacks measurements."""
_MIN_FAILURES_TO_ISOLATE: Final = 3
_FAILURE_RATE_MARGIN: Final = 0.1
"""A set is no longer combined with other faults if its failure rate is above 2 * the baseline rate + this margin."""
_TIE_BREAKER_BITS: Final = 20
_RANK_TOLERANCE: Final = 0.1
"""The relative and absolute amount by which a set's rank may grow before its queue entry has to be replaced."""

_QueueEntry = tuple[float, int, FaultSet]
"""A set's rank (the lowest is sampled first), a tie breaker that prefers small sets, and the set."""


class FaultSampler:
    """Samples the open sets of one endpoint.

    There is one priority queue for the sets that include each global fault, and one for the sets without a global
    fault. In all methods, `global_fault` selects the queue, and None stands for no global fault.
    """

    def __init__(self, endpoint: EndpointState, rng: SeededRandom) -> None:
        self.endpoint = endpoint
        self._rng = rng
        self._sets_version = -1
        self._queues: dict[int | None, list[_QueueEntry]] = {}
        self._suspects = FaultSetIndex()
        # These sets are deferred because they contain a suspected weak spot.
        self._blocked: list[_QueueEntry] = []
        # These sets are deferred because too many of their trials are in flight.
        self._throttled: list[_QueueEntry] = []
        self._sample_count = 0
        self.unused_sets: deque[FaultSet] = deque(maxlen=_MAX_UNUSED_SETS)
        """The fault sets of trials that were issued but never given to a request. They are issued again first."""

    def prepare(self, suspects: set[FaultSet]) -> None:
        """Update the queues before a batch of trials. Sets that contain a suspected weak spot are not sampled."""
        endpoint = self.endpoint
        requeued = self._throttled
        self._throttled = []
        if suspects != set(self._suspects.sets):
            self._suspects = FaultSetIndex(sorted(suspects))
            requeued = requeued + self._blocked
            self._blocked = []
        for entry in requeued:
            _, _, faults = entry
            heappush(self._queues[endpoint.space.global_fault_in(faults)], entry)
        if self._sets_version != endpoint.sets_version:
            self._sets_version = endpoint.sets_version
            self._queues = {}
            self._blocked = []
            for faults, evidence in endpoint.evidence.items():
                if endpoint.is_open(faults, evidence):
                    self._queues.setdefault(endpoint.space.global_fault_in(faults), []).append(
                        self._queue_entry(faults, evidence)
                    )
            for queue in self._queues.values():
                heapify(queue)

    def _queue_entry(self, faults: FaultSet, evidence: SetEvidence) -> _QueueEntry:
        tie_breaker = len(faults) << _TIE_BREAKER_BITS | self._rng.below(1 << _TIE_BREAKER_BITS)
        return self._rank(faults, evidence), tie_breaker, faults

    def _rank(self, faults: FaultSet, evidence: SetEvidence, extra_trials: int = 0) -> float:
        """Return a set's rank: its number of trials, scaled down if the set is a likely weak spot.

        Two kinds of sets are likely weak spots: those with a fault at a fallback (a proxy that requests reach only when
        another one fails), and those whose combined delay approaches the latency limit.
        """
        endpoint = self.endpoint
        trial_count = evidence.weighted_trial_count + extra_trials
        if len(faults) == 1 or evidence.streak >= SCREENING_TRIALS:
            return trial_count
        expected_ms = endpoint.baseline.median_ms + sum(endpoint.extra_ms.get(fault, 0.0) for fault in faults)
        is_slow = expected_ms > _MAX_LATENCY_SHARE * (endpoint.space.exploration.late_ms or inf)
        # `leads_to((), fault)` is true if requests without any fault reach the proxy of `fault`.
        if is_slow or not all(endpoint.call_graph.leads_to((), fault) for fault in faults):
            return trial_count / _LIKELY_WEAK_SPOT_BOOST
        return trial_count

    def has_open_sets(self, global_fault: int | None) -> bool:
        """Return whether any set needs trials under this global fault."""
        queue = self._queues.get(global_fault, [])
        endpoint = self.endpoint
        while queue:
            _, _, first_set = queue[0]
            if self._is_open(first_set):
                break
            heappop(queue)
        deferred = (faults for _, _, faults in (*self._throttled, *self._blocked))
        return bool(queue) or any(
            endpoint.space.global_fault_in(faults) == global_fault and self._is_open(faults) for faults in deferred
        )

    def _is_open(self, faults: FaultSet) -> bool:
        evidence = self.endpoint.evidence.get(faults)
        return evidence is not None and self.endpoint.is_open(faults, evidence)

    def lowest_rank(self, global_fault: int | None) -> float:
        """Return roughly how many trials the least examined open set has had under this global fault."""
        queue = self._queues.get(global_fault)
        if not queue:
            return 0.0
        rank, _, _ = queue[0]
        return rank

    def is_screened(self, global_fault: int | None) -> bool:
        """Return whether all open sets under this global fault are screened."""
        endpoint = self.endpoint
        return not any(
            # `touched_count` is the number of the set's trials that reached all of its proxies.
            evidence.touched_count < SCREENING_TRIALS
            and endpoint.space.global_fault_in(faults) == global_fault
            and endpoint.is_open(faults, evidence)
            for faults, evidence in endpoint.evidence.items()
        )

    def sample(self, global_fault: int | None, control_interval: int) -> FaultSet:
        """Return the faults of the next trial, including the active global fault.

        On average, one in every `control_interval` trials is a control, which gets only the global fault, if there is
        one.
        """
        endpoint = self.endpoint
        control = () if global_fault is None else (global_fault,)
        self._sample_count += 1
        if self._rng.below(control_interval) == 0:
            return control
        while self.unused_sets:
            faults = self.unused_sets.popleft()
            if (
                endpoint.space.global_fault_in(faults) == global_fault
                and self._is_allowed(faults)
                and self._has_capacity(faults)
            ):
                return faults
        if self._sample_count % _MEASUREMENT_INTERVAL == 0 and (faults := self._unmeasured_set(global_fault)):
            return faults
        faults = self._next_open_set(global_fault)
        if not faults:
            return control
        has_unknown_latency = any(fault not in endpoint.extra_ms for fault in faults)
        if (
            has_unknown_latency
            or endpoint.space.suspicious_sets.matches(faults)
            or endpoint.evidence[faults].needs_solo_trial
        ):
            return faults
        return self._fill(faults)

    def _is_allowed(self, faults: FaultSet) -> bool:
        return not self._suspects.matches(faults) and not self.endpoint.space.weak_spots.matches(faults)

    def _has_capacity(self, faults: FaultSet) -> bool:
        """Return whether the set and its subsets may all have another trial in flight."""
        evidence = self.endpoint.evidence
        return all(
            evidence[subset].has_capacity
            for subset in subsets(faults, 3 if len(faults) == 3 else 2)
            if subset in evidence
        )

    def _unmeasured_set(self, global_fault: int | None) -> FaultSet:
        """Return a set that measures the latency of a fault with too few samples, or the empty set if there is none.

        The set consists of that fault and of any other faults that a request needs to reach that fault's proxy.
        """
        endpoint = self.endpoint
        sets = (
            with_fault(routes[0], fault)
            for proxy, routes in endpoint.call_graph.routes.items()
            for fault in endpoint.space.faults_by_proxy[proxy]
            if len(endpoint.baseline.solo_samples.get(fault, ())) < MIN_SOLO_SAMPLES
        )
        eligible = [
            faults
            for faults in sets
            if faults in endpoint.evidence and endpoint.space.global_fault_in(faults) == global_fault
        ]
        faults = eligible[self._rng.below(len(eligible))] if eligible else ()
        return faults if self._is_allowed(faults) and self._has_capacity(faults) else ()

    def _next_open_set(self, global_fault: int | None) -> FaultSet:
        """Return the least examined open set that is eligible for a trial now, or the empty set."""
        queue = self._queues.get(global_fault, [])
        while queue and len(self._throttled) < _MAX_THROTTLED_SETS:
            entry = heappop(queue)
            queued_rank, tie_breaker, faults = entry
            if not self._is_open(faults):
                continue
            evidence = self.endpoint.evidence[faults]
            if self._rank(faults, evidence) > queued_rank * (1 + _RANK_TOLERANCE) + _RANK_TOLERANCE:
                # Other trials have covered the set since it was queued.
                heappush(queue, self._queue_entry(faults, evidence))
            elif self._suspects.matches(faults):
                self._blocked.append(entry)
            elif not self._has_capacity(faults):
                self._throttled.append(entry)
            else:
                heappush(queue, (self._rank(faults, evidence, 1), tie_breaker, faults))
                return faults
        return ()

    def _fill(self, faults: FaultSet) -> FaultSet:
        """Greedily add to a set the faults that cover the most open pairs, within the risk and latency budgets."""
        endpoint = self.endpoint
        space = endpoint.space
        # `at_once` is the maximum number of faults in a weak spot.
        if space.exploration.at_once == 1:
            return faults
        extra_ms = endpoint.extra_ms
        late_ms = space.exploration.late_ms or inf
        budget_ms = (
            _MAX_LATENCY_SHARE * late_ms - endpoint.baseline.median_ms - sum(extra_ms[fault] for fault in faults)
        )
        risk_budget = _MAX_FAILURE_RISK - sum(
            _failure_risk(subset, endpoint.evidence.get(subset)) for subset in subsets(faults, 2)
        )
        scores = {}  # The gain in coverage and the risk of failure that each further fault would add.
        for fault in extra_ms:
            evidence = endpoint.evidence.get((fault,))
            if fault not in space.global_faults and (evidence is None or self._is_combinable(evidence)):
                scores[fault] = 0.0, _failure_risk((fault,), evidence)
        for fault in faults:
            scores = self._rescore(scores, fault)
        while len(faults) < int(endpoint.triage.max_trial_size):
            allowed_ms = max(budget_ms, _NEGLIGIBLE_LATENCY_SHARE * late_ms) if budget_ms > 0 else budget_ms
            best_fault = None
            best_gain = 0.0
            for fault, (gain, risk) in scores.items():
                if gain > best_gain and risk <= risk_budget and extra_ms[fault] <= allowed_ms:
                    best_fault = fault
                    best_gain = gain
            if best_fault is None:
                break
            _, risk = scores.pop(best_fault)
            is_excluded = any(
                index.matches_with(faults, best_fault)
                for index in (space.weak_spots, self._suspects, space.suspicious_sets)
            )
            if not is_excluded and endpoint.call_graph.leads_to(faults, best_fault):
                faults = with_fault(faults, best_fault)
                risk_budget -= risk
                budget_ms -= extra_ms[best_fault]
                scores = self._rescore(scores, best_fault)
        return faults

    def _is_combinable(self, evidence: SetEvidence) -> bool:
        """Return whether a set can be combined with other faults in a trial.

        It can if it has capacity for another trial, does not fail often, and none of its faults masks another.
        """
        if evidence.streak >= SCREENING_TRIALS:
            return evidence.has_capacity
        tolerated_failure_rate = _FAILURE_RATE_MARGIN + 2 * self.endpoint.baseline.failure_rate
        fails_often = (
            evidence.failed >= _MIN_FAILURES_TO_ISOLATE
            and evidence.failed > evidence.touched_count * tolerated_failure_rate
        )
        # One fault masks another if it keeps requests from the other's proxy. Few trials then reach all proxies of the
        # set.
        is_masked = evidence.issued_count >= 4 + 8 * evidence.touched_count
        return evidence.has_capacity and not fails_often and not is_masked

    def _rescore(self, scores: dict[int, tuple[float, float]], added_fault: int) -> dict[int, tuple[float, float]]:
        """Return the gain and risk of each fault that remains eligible once `added_fault` is in the trial."""
        evidence_by_set = self.endpoint.evidence
        proxy_by_fault = self.endpoint.space.proxy_by_fault
        new_scores = {}
        for fault, (gain, risk) in scores.items():
            pair = (fault, added_fault) if fault < added_fault else (added_fault, fault)
            evidence = evidence_by_set.get(pair)
            # A pair adds no gain or risk if it is not being examined, or if its test has already shown it to be
            # harmless.
            if evidence is None or evidence.is_significant:
                if proxy_by_fault[fault] != proxy_by_fault[added_fault]:
                    new_scores[fault] = gain, risk
            elif self._is_combinable(evidence):
                new_scores[fault] = gain + 1 / (1 + evidence.weighted_trial_count), risk + _failure_risk(pair, evidence)
        return new_scores


def _failure_risk(faults: FaultSet, evidence: SetEvidence | None) -> float:
    """Return the odds that a set is a weak spot, given its current streak of successes."""
    if evidence is None or evidence.streak >= len(STREAK_LIKELIHOOD):
        return 0.0
    return PRIOR_ODDS[len(faults)] * STREAK_LIKELIHOOD[evidence.streak]
