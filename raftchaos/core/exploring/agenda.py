"""The endpoints of the entry: which have work, how many participants each gets, and which are waited for."""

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

_MOST_ENDPOINTS: Final = 4 * limits.EXPLORE_ENDPOINTS
_FAMILY: Final = 12  # endpoints, at least
_RARE: Final = 0.5  # participants a second, with which an endpoint is not waited for until its sets hold
_IDLE: Final = 0.02  # the weight of one without work: it may still reach something new, or recover


class Agenda:
    """Work is always that of a turn: of a fault for everybody, or, for None, of the time without any."""

    def __init__(self, field: Field, endpoints: Iterable[Endpoint], referee: Referee, chance: Chance) -> None:
        self._field, self._referee, self._chance = field, referee, chance
        self.endpoints = {one.name: one for one in endpoints}
        self.drawings = {name: Drawing(one, chance) for name, one in self.endpoints.items()}
        self.shares: dict[str, float] = {}
        """Of the endpoints that get tickets."""

    def endpoint(self, now_ms: float, name: str) -> Endpoint | None:
        """Its own, or that of its family. When there are too many, those without sets that differ only in a word become
        a family; or else a new one replaces the quietest of them, if there is one."""
        if name in self.endpoints:
            return self.endpoints[name]
        related = families(name)
        if family := next((one for one in related if one in self.endpoints), None):
            return self.endpoints[family]
        baseline = Baseline()
        if len(self.endpoints) >= _MOST_ENDPOINTS:
            idle = {key: one.per_second(now_ms) for key, one in self.endpoints.items() if not one.proofs}
            if not idle:
                return None
            joined = _family(related, idle)
            name, replaced = joined or (name, [min(idle, key=idle.__getitem__)])
            baseline.others = sum(self.endpoints[one].baseline.others for one in replaced) if joined else 0
            for one in replaced:
                del self.endpoints[one], self.drawings[one]
        self.endpoints[name] = Endpoint(name, self._field, baseline, {})
        self.drawings[name] = Drawing(self.endpoints[name], self._chance)
        return self.endpoints[name]

    def prepare(self, endpoint: Endpoint) -> Drawing:
        """Its drawing, which knows what is suspected now."""
        endpoint.plan()
        self.drawings[endpoint.name].prepare({*self._referee.contested.sets, *endpoint.suspects.sets})
        return self.drawings[endpoint.name]

    def share(self, now_ms: float, turn: int | None, only: str | None) -> None:
        """Divide the participants anew; if `only` names an endpoint, the others have no work."""
        rates = {name: one.per_second(now_ms) for name, one in self.endpoints.items()}
        weights = {
            name: self._weight(one, turn) if only is None else 1.0 if name == only else _IDLE
            for name, one in self.endpoints.items()
        }
        found = shares(rates, weights, self._field.exploration.customers_share)
        even = shares(rates, dict.fromkeys(rates, 1.0), self._field.exploration.customers_share)
        for name, endpoint in self.endpoints.items():
            found[name] = min(found[name], endpoint.detours.most_share)
            endpoint.participants = rates[name] * min(max(found[name], even[name]), endpoint.detours.most_share)
        first = sorted(rates, key=lambda name: (weights[name] == _IDLE or rates[name] < SILENT, -rates[name]))
        self.shares = {name: found[name] for name in first[: limits.EXPLORE_ENDPOINTS]}

    def _weight(self, endpoint: Endpoint, turn: int | None) -> float:
        """Finding comes before holding."""
        if endpoint.baseline.looked < LOOK:
            return 5.0
        if not self._has_work(endpoint, turn):
            return _IDLE
        duels = sum(one.turn == turn and not one.minor for one in self._referee.at(endpoint.name))
        drawing = self.drawings[endpoint.name]
        return 1.0 + 10 * duels + (20 / (1 + drawing.least(turn)) if drawing.open(turn) else 0)

    def _has_work(self, endpoint: Endpoint, turn: int | None) -> bool:
        return endpoint.usable and (self._in_question(endpoint, turn) or self.drawings[endpoint.name].open(turn))

    def _in_question(self, endpoint: Endpoint, turn: int | None) -> bool:
        sets = (*endpoint.suspects.sets, *endpoint.routes.questions)
        return any(one.turn == turn for one in self._referee.at(endpoint.name)) or any(
            self._field.turn_of(faults) == turn and not self._referee.contested.hit(faults) for faults in sets
        )

    def busy(self, turn: int | None, *, holding: bool = True) -> bool:
        """Whether an endpoint that is worth waiting for has work in this turn; without `holding`, only the work of
        finding weak spots counts."""
        rare = min(_RARE, self.fastest / 4)
        return any(
            (holding and one.participants >= rare)
            or self._in_question(one, turn)
            or not self.drawings[name].swept(turn)
            for name, one in self.endpoints.items()
            if one.participants >= SILENT and self._has_work(one, turn)
        )

    @property
    def fastest(self) -> float:
        """The most participants a second of any endpoint that has sets."""
        return max((one.participants for one in self.endpoints.values() if one.proofs), default=0.0)


def _family(names: list[str], rates: dict[str, float]) -> tuple[str, list[str]] | None:
    """The first of these families that many of the endpoints are in, and those: but for any that is much busier than
    the others, as a page among products."""
    related = {name: families(name) for name in rates}
    for family in names:
        members = [name for name in rates if family in related[name]]
        if len(members) >= _FAMILY:
            most = 5 * median(rates[name] for name in members)
            return family, [name for name in members if rates[name] <= most]
    return None
