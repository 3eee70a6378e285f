"""Schedules the search for weak spots across the endpoints of a service.

A *weak spot* is a minimal set of faults that breaks the service. The search looks for such sets with *trials*, which
are requests with chosen faults. A suspected set is first tried alone in *diagnostic trials*, and is then confirmed by a
statistical *paired test*. A set *holds* once another statistical test, its *hold test*, has proven it harmless. A
*global fault* affects all requests while it is active.

An *endpoint* is an HTTP method and a path pattern, and a *family* is a group of similar endpoints that are searched as
one. *Participants* are the requests that are selected for trials. The scheduler tracks which endpoints still have work,
divides the participants among the endpoints by weight, and decides which endpoints have enough traffic to be worth
waiting for.
"""

from __future__ import annotations

from collections.abc import Iterable
from statistics import median
from typing import Final

from raftchaos import limits
from raftchaos.core.explore.baseline import INITIAL_CONTROLS, Baseline
from raftchaos.core.explore.confirmation import WeakSpotConfirmer
from raftchaos.core.explore.endpoint import EndpointState
from raftchaos.core.explore.fault_sets import SearchSpace
from raftchaos.core.explore.messages import endpoint_families
from raftchaos.core.explore.request_rates import MIN_PARTICIPANT_RATE, allocate_shares
from raftchaos.core.explore.rng import SeededRandom
from raftchaos.core.explore.sampler import FaultSampler

_MAX_KNOWN_ENDPOINTS: Final = 4 * limits.MAX_EXPLORE_ENDPOINTS
_MIN_FAMILY_SIZE: Final = 12
_MAX_FAMILY_RATE_RATIO: Final = 5
"""An endpoint is not merged into a family if it is more than this many times as busy as the median member.

For example, a busy index page is not merged with the product pages that share its path prefix.
"""
_RARE_PARTICIPANTS_PER_SECOND: Final = 0.5
"""An endpoint with fewer participants per second than this is *rare* if another endpoint is much busier.

The search may end without waiting for the hold tests of a rare endpoint.
"""

# An endpoint gets participants in proportion to its weight. Finding weak spots has priority over proving that sets
# hold.
_IDLE_WEIGHT: Final = 0.02
"""The weight of an endpoint without work. It is not 0, because the endpoint may still reach a new proxy, or recover."""
_BASE_WEIGHT: Final = 1.0
"""The initial weight of an endpoint that has work."""
_BASELINE_WEIGHT: Final = 5.0
"""The weight of an endpoint whose behavior without faults (its *baseline*) is still being measured."""
_PAIRED_TEST_WEIGHT: Final = 10
"""The weight that is added for each paired test in progress."""
_UNEXAMINED_WEIGHT: Final = 20
"""The weight that is added if a set has had no trials. It decreases as the least examined set gets trials."""


class EndpointScheduler:
    """The known endpoints and their shares of the participants.

    The work that an endpoint can do depends on which global fault is active. In all methods, a `global_fault` of None
    means that none is active.
    """

    def __init__(
        self, space: SearchSpace, endpoints: Iterable[EndpointState], confirmer: WeakSpotConfirmer, rng: SeededRandom
    ) -> None:
        self._space = space
        self._confirmer = confirmer
        self._rng = rng
        self.endpoints = {endpoint.name: endpoint for endpoint in endpoints}
        self.samplers = {name: FaultSampler(endpoint, rng) for name, endpoint in self.endpoints.items()}
        self.shares: dict[str, float] = {}
        """For each endpoint that gets trials, the share of its requests that become participants."""

    def find_or_add(self, now_ms: float, name: str) -> EndpointState | None:
        """Return the state of an endpoint or of its family, and create the state if there is none.

        If the limit on known endpoints is reached, the method makes room by replacing endpoints whose search has not
        begun, that is, which have no fault sets yet. It merges such endpoints into a family if enough of them match one
        wildcard pattern. Otherwise, it drops the least busy one. The result is None if no endpoint can be replaced.
        """
        if name in self.endpoints:
            return self.endpoints[name]
        patterns = endpoint_families(name)
        if family := next((pattern for pattern in patterns if pattern in self.endpoints), None):
            return self.endpoints[family]
        baseline = Baseline()
        if len(self.endpoints) >= _MAX_KNOWN_ENDPOINTS:
            replaceable_rates = {
                key: endpoint.request_rate(now_ms) for key, endpoint in self.endpoints.items() if not endpoint.evidence
            }
            if not replaceable_rates:
                return None
            new_family = _find_family(patterns, replaceable_rates)
            if new_family:
                name, replaced_names = new_family
                baseline.non_participants = sum(
                    self.endpoints[member].baseline.non_participants for member in replaced_names
                )
            else:
                replaced_names = [min(replaceable_rates, key=replaceable_rates.__getitem__)]
            for old_name in replaced_names:
                del self.endpoints[old_name], self.samplers[old_name]
        self.endpoints[name] = EndpointState(name, self._space, baseline, {})
        self.samplers[name] = FaultSampler(self.endpoints[name], self._rng)
        return self.endpoints[name]

    def prepare(self, endpoint: EndpointState) -> FaultSampler:
        """Update an endpoint's fault sets, and return its sampler, set up to avoid the current suspects."""
        endpoint.update_sets()
        self.samplers[endpoint.name].prepare({*self._confirmer.under_test.sets, *endpoint.triage.suspects})
        return self.samplers[endpoint.name]

    def rebalance(self, now_ms: float, global_fault: int | None, focus_endpoint: str | None) -> None:
        """Divide the participants among the endpoints. If `focus_endpoint` is given, all others count as idle."""
        rates = {name: endpoint.request_rate(now_ms) for name, endpoint in self.endpoints.items()}
        if focus_endpoint is None:
            weights = {name: self._weight(endpoint, global_fault) for name, endpoint in self.endpoints.items()}
        else:
            weights = {name: _BASE_WEIGHT if name == focus_endpoint else _IDLE_WEIGHT for name in self.endpoints}
        # `customers_share` is the maximum share of all requests that become participants.
        weighted_shares = allocate_shares(rates, weights, self._space.exploration.customers_share)
        even_shares = allocate_shares(rates, dict.fromkeys(rates, 1.0), self._space.exploration.customers_share)
        for name, endpoint in self.endpoints.items():
            # The share is capped if trials could open a circuit breaker in the service.
            max_share = endpoint.breaker.max_share
            weighted_shares[name] = min(weighted_shares[name], max_share)
            endpoint.participant_rate = rates[name] * min(max(weighted_shares[name], even_shares[name]), max_share)
        ranked_names = sorted(
            rates, key=lambda name: (weights[name] == _IDLE_WEIGHT or rates[name] < MIN_PARTICIPANT_RATE, -rates[name])
        )
        self.shares = {name: weighted_shares[name] for name in ranked_names[: limits.MAX_EXPLORE_ENDPOINTS]}

    def _weight(self, endpoint: EndpointState, global_fault: int | None) -> float:
        if endpoint.baseline.controls < INITIAL_CONTROLS:
            return _BASELINE_WEIGHT
        if not self._has_work(endpoint, global_fault):
            return _IDLE_WEIGHT
        test_count = sum(
            test.global_fault == global_fault and not test.is_low_priority
            for test in self._confirmer.tests_at(endpoint.name)
        )
        weight = _BASE_WEIGHT + _PAIRED_TEST_WEIGHT * test_count
        sampler = self.samplers[endpoint.name]
        if sampler.has_open_sets(global_fault):
            weight += _UNEXAMINED_WEIGHT / (1 + sampler.lowest_rank(global_fault))
        return weight

    def _has_work(self, endpoint: EndpointState, global_fault: int | None) -> bool:
        if not endpoint.accepts_faults:
            return False
        return self._has_suspects(endpoint, global_fault) or self.samplers[endpoint.name].has_open_sets(global_fault)

    def _has_suspects(self, endpoint: EndpointState, global_fault: int | None) -> bool:
        """Return whether the endpoint has a paired test in progress, or a set that needs a diagnostic trial."""
        if any(test.global_fault == global_fault for test in self._confirmer.tests_at(endpoint.name)):
            return True
        return any(
            self._space.global_fault_in(faults) == global_fault and not self._confirmer.under_test.matches(faults)
            for faults in (*endpoint.triage.suspects, *endpoint.call_graph.possible_routes)
        )

    def has_pending_work(self, global_fault: int | None, *, include_hold_tests: bool = True) -> bool:
        """Return whether any endpoint has work under this global fault, ignoring endpoints with too little traffic.

        If `include_hold_tests` is false, only the work of finding weak spots counts.
        """
        rare_rate = min(_RARE_PARTICIPANTS_PER_SECOND, self.max_participant_rate / 4)
        return any(
            (include_hold_tests and endpoint.participant_rate >= rare_rate)
            or self._has_suspects(endpoint, global_fault)
            or not self.samplers[name].is_screened(global_fault)
            for name, endpoint in self.endpoints.items()
            if endpoint.participant_rate >= MIN_PARTICIPANT_RATE and self._has_work(endpoint, global_fault)
        )

    @property
    def max_participant_rate(self) -> float:
        """The highest rate of participants per second among the endpoints that have fault sets."""
        return max(
            (endpoint.participant_rate for endpoint in self.endpoints.values() if endpoint.evidence), default=0.0
        )


def _find_family(patterns: list[str], rates: dict[str, float]) -> tuple[str, list[str]] | None:
    """Return the first pattern that covers enough of the endpoints in `rates`, and the endpoints to merge into it."""
    patterns_by_endpoint = {name: endpoint_families(name) for name in rates}
    for pattern in patterns:
        members = [name for name in rates if pattern in patterns_by_endpoint[name]]
        if len(members) >= _MIN_FAMILY_SIZE:
            max_rate = _MAX_FAMILY_RATE_RATIO * median(rates[name] for name in members)
            return pattern, [name for name in members if rates[name] <= max_rate]
    return None
