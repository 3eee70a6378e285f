"""Schedules the search across the endpoints of the entry.

The scheduler tracks which endpoints still have work, divides the *participants* (the requests that may get trials)
among them by weight, and decides which endpoints have enough traffic for the search to wait for them.
"""

from __future__ import annotations

from collections.abc import Iterable
from statistics import median
from typing import Final

from raftchaos import limits
from raftchaos.core.exploring.baseline import LOOK, Baseline
from raftchaos.core.exploring.chance import Chance
from raftchaos.core.exploring.drawing import Drawing
from raftchaos.core.exploring.endpoint import Endpoint
from raftchaos.core.exploring.referee import Referee
from raftchaos.core.exploring.sets import Field
from raftchaos.core.exploring.traffic import SILENT, shares
from raftchaos.core.tickets import families

_MAX_KNOWN_ENDPOINTS: Final = 4 * limits.EXPLORE_ENDPOINTS
_MIN_FAMILY_SIZE: Final = 12
_MAX_FAMILY_RATE_RATIO: Final = 5
"""An endpoint this many times busier than the median is kept out of a family, like an index page among products."""
_RARE_PARTICIPANTS_PER_SECOND: Final = 0.5
"""Below this rate, the search does not wait for an endpoint's sets to be proven to hold, if others are much busier."""

# These weights divide the participants. Finding weak spots has priority over proving that sets hold.
_IDLE_WEIGHT: Final = 0.02  # An endpoint without work may still reach a new proxy, or recover.
_BASE_WEIGHT: Final = 1.0
_BASELINE_WEIGHT: Final = 5.0
_PAIRED_TEST_WEIGHT: Final = 10
_UNEXAMINED_WEIGHT: Final = 20


class Agenda:
    """The known endpoints and their shares of the participants.

    Work is specific to the active global fault. In all methods, a `global_fault` of None means that none is active.
    """

    def __init__(self, space: Field, endpoints: Iterable[Endpoint], confirmer: Referee, rng: Chance) -> None:
        self._field = space
        self._referee = confirmer
        self._chance = rng
        self.endpoints = {endpoint.name: endpoint for endpoint in endpoints}
        self.drawings = {name: Drawing(endpoint, rng) for name, endpoint in self.endpoints.items()}
        self.shares: dict[str, float] = {}
        """The share of requests that take part, for each endpoint that gets trials."""

    def endpoint(self, now_ms: float, name: str) -> Endpoint | None:
        """Return the state of an endpoint or of its family, and create it if there is none.

        When the table is full, endpoints without fault sets that differ in only one word are merged into a family.
        Failing that, the new endpoint replaces the least busy one without fault sets. If all have sets, return None.
        """
        if name in self.endpoints:
            return self.endpoints[name]
        patterns = families(name)
        if family := next((pattern for pattern in patterns if pattern in self.endpoints), None):
            return self.endpoints[family]
        baseline = Baseline()
        if len(self.endpoints) >= _MAX_KNOWN_ENDPOINTS:
            replaceable = {
                key: endpoint.per_second(now_ms) for key, endpoint in self.endpoints.items() if not endpoint.proofs
            }
            if not replaceable:
                return None
            merged = _family(patterns, replaceable)
            if merged:
                name, replaced = merged
                baseline.others = sum(self.endpoints[member].baseline.others for member in replaced)
            else:
                replaced = [min(replaceable, key=replaceable.__getitem__)]
            for old_name in replaced:
                del self.endpoints[old_name], self.drawings[old_name]
        self.endpoints[name] = Endpoint(name, self._field, baseline, {})
        self.drawings[name] = Drawing(self.endpoints[name], self._chance)
        return self.endpoints[name]

    def prepare(self, endpoint: Endpoint) -> Drawing:
        """Update an endpoint's fault sets, and return its sampler, set up to avoid the current suspects."""
        endpoint.plan()
        self.drawings[endpoint.name].prepare({*self._referee.contested.sets, *endpoint.suspects.sets})
        return self.drawings[endpoint.name]

    def share(self, now_ms: float, global_fault: int | None, focus: str | None) -> None:
        """Divide the participants among the endpoints. If `focus` names an endpoint, all others count as idle."""
        rates = {name: endpoint.per_second(now_ms) for name, endpoint in self.endpoints.items()}
        if focus is None:
            weights = {name: self._weight(endpoint, global_fault) for name, endpoint in self.endpoints.items()}
        else:
            weights = {name: _BASE_WEIGHT if name == focus else _IDLE_WEIGHT for name in self.endpoints}
        weighted_shares = shares(rates, weights, self._field.exploration.customers_share)
        even_shares = shares(rates, dict.fromkeys(rates, 1.0), self._field.exploration.customers_share)
        for name, endpoint in self.endpoints.items():
            max_share = endpoint.detours.most_share
            weighted_shares[name] = min(weighted_shares[name], max_share)
            endpoint.participants = rates[name] * min(max(weighted_shares[name], even_shares[name]), max_share)
        ranked = sorted(rates, key=lambda name: (weights[name] == _IDLE_WEIGHT or rates[name] < SILENT, -rates[name]))
        self.shares = {name: weighted_shares[name] for name in ranked[: limits.EXPLORE_ENDPOINTS]}

    def _weight(self, endpoint: Endpoint, global_fault: int | None) -> float:
        if endpoint.baseline.looked < LOOK:
            return _BASELINE_WEIGHT
        if not self._has_work(endpoint, global_fault):
            return _IDLE_WEIGHT
        test_count = sum(test.turn == global_fault and not test.minor for test in self._referee.at(endpoint.name))
        weight = _BASE_WEIGHT + _PAIRED_TEST_WEIGHT * test_count
        sampler = self.drawings[endpoint.name]
        if sampler.open(global_fault):
            weight += _UNEXAMINED_WEIGHT / (1 + sampler.least(global_fault))
        return weight

    def _has_work(self, endpoint: Endpoint, global_fault: int | None) -> bool:
        if not endpoint.usable:
            return False
        return self._in_question(endpoint, global_fault) or self.drawings[endpoint.name].open(global_fault)

    def _in_question(self, endpoint: Endpoint, global_fault: int | None) -> bool:
        """Return whether the endpoint has a paired test in progress, or a set that needs a diagnostic trial."""
        if any(test.turn == global_fault for test in self._referee.at(endpoint.name)):
            return True
        return any(
            self._field.turn_of(faults) == global_fault and not self._referee.contested.hit(faults)
            for faults in (*endpoint.suspects.sets, *endpoint.routes.questions)
        )

    def busy(self, global_fault: int | None, *, include_hold_tests: bool = True) -> bool:
        """Return whether an endpoint with enough traffic to wait for has work under this global fault.

        Without `include_hold_tests`, only the work of finding weak spots counts.
        """
        rare_rate = min(_RARE_PARTICIPANTS_PER_SECOND, self.fastest / 4)
        return any(
            (include_hold_tests and endpoint.participants >= rare_rate)
            or self._in_question(endpoint, global_fault)
            or not self.drawings[name].swept(global_fault)
            for name, endpoint in self.endpoints.items()
            if endpoint.participants >= SILENT and self._has_work(endpoint, global_fault)
        )

    @property
    def fastest(self) -> float:
        """The highest rate of participants per second among the endpoints that have fault sets."""
        return max((endpoint.participants for endpoint in self.endpoints.values() if endpoint.proofs), default=0.0)


def _family(patterns: list[str], rates: dict[str, float]) -> tuple[str, list[str]] | None:
    """Return the first pattern that covers enough of the endpoints in `rates`, and the endpoints to merge into it."""
    patterns_by_endpoint = {name: families(name) for name in rates}
    for pattern in patterns:
        members = [name for name in rates if pattern in patterns_by_endpoint[name]]
        if len(members) >= _MIN_FAMILY_SIZE:
            max_rate = _MAX_FAMILY_RATE_RATIO * median(rates[name] for name in members)
            return pattern, [name for name in members if rates[name] <= max_rate]
    return None
