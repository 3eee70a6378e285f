"""Begins and ends the duels of all endpoints, and keeps the weak spots."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from raftchaos import limits
from raftchaos.core.exploring.chance import Chance
from raftchaos.core.exploring.contests import Contest, Numbers, Standing, Tally
from raftchaos.core.exploring.endpoint import Endpoint
from raftchaos.core.exploring.sets import Bans, Field, within
from raftchaos.core.exploring.traffic import SILENT
from raftchaos.model.weak_spots import WeakSpot
from raftchaos.records.record import pack

_MOST_AT_AN_ENDPOINT: Final = 5
_MOST_ENDPOINTS: Final = 4  # that a weak spot names


class Referee:
    """No set is in two duels at a time, nor in one while a set within it is."""

    def __init__(self, field: Field, numbers: Numbers, spots: Sequence[WeakSpot], chance: Chance) -> None:
        self._field, self._chance = field, chance
        self.numbers = numbers
        self.spots = list(spots)
        self.contests: list[Contest] = []
        self.contested = Bans()
        self.full = False
        """The log has no room for more weak spots."""

    def resume(self, standing: Standing) -> None:
        """Fight this duel, in place of those of larger sets."""
        contest = Contest(standing, self._chance, self._field.exploration.at_once)
        self._keep([*(one for one in self.contests if not within(contest.faults, one.faults)), contest])

    def _keep(self, contests: list[Contest]) -> None:
        self.contests = contests
        self.contested = Bans(one.faults for one in contests)

    def at(self, endpoint: str) -> list[Contest]:
        """The duels of an endpoint, the oldest first."""
        return [one for one in self.contests if one.standing.endpoint == endpoint]

    def think(self, now_ms: float, endpoints: Mapping[str, Endpoint]) -> None:
        """Count what has ended, and challenge what is suspected."""
        for contest in list(self.contests):
            contest.count()
            if contest in self.contests and (contest.won or contest.lost):
                self._end(now_ms, contest, endpoints)
        field = self._field
        for endpoint in sorted(endpoints.values(), key=lambda one: -one.participants):
            baseline = endpoint.baseline
            usual = baseline.failing + (baseline.odd if baseline.odd < 0.5 else 0)
            for faults, odd in endpoint.suspects.think(self.contested, usual):
                free = endpoint.usable and len(self.at(endpoint.name)) < _MOST_AT_AN_ENDPOINT
                if free and endpoint.participants >= SILENT and not self.contested.hit(faults):
                    turn, promise = field.turn_of(faults), field.exploration.error_share
                    self.resume(Standing.begin(endpoint.name, faults, self.numbers.take(), odd, turn, promise))

    def _end(self, now_ms: float, contest: Contest, endpoints: Mapping[str, Endpoint]) -> None:
        standing = contest.standing
        self._keep([one for one in self.contests if one is not contest])
        if not contest.won:
            if standing.endpoint in endpoints:
                endpoints[standing.endpoint].suspects.clear(contest.faults)
        elif standing.odd:  # no weak spot, so its number is not known to be unused
            self._field.odd.add(contest.faults)
        else:
            self.find(now_ms, standing.endpoint, standing.number, standing.tallies, endpoints)

    def find(
        self, now_ms: float, where: str, number: int, tallies: Sequence[Tally], endpoints: Mapping[str, Endpoint]
    ) -> None:
        """The set of the first arm is a weak spot. Those that contain it are no longer the least."""
        faults, names = tallies[0].faults, [where]
        for name, endpoint in endpoints.items():
            requests = endpoint.history.having(faults) & endpoint.history.without(self._field.broken.sets)
            failed = endpoint.history.failed(requests)
            if name != where and failed >= 1 + 20 * endpoint.baseline.failing and 2 * failed > requests.bit_count():
                names.append(name)
            endpoint.explain(faults)
        self.numbers.give_back(number)
        self._field.broken.add(faults)
        self._keep([one for one in self.contests if not within(faults, one.faults)])
        arms = tuple(tally.arm() for tally in tallies)
        spot = WeakSpot(faults, tuple(names[:_MOST_ENDPOINTS]), arms, round(now_ms / 1000, 1))
        self.spots = [*(one for one in self.spots if not within(faults, one.faults)), spot]
        self.full = len(pack(self.spots)) > limits.EXPLORE_FINDINGS // 2

    def leave(self, endpoint: str) -> None:
        """End the duels of an endpoint that has no more requests, so that others can fight them."""
        if self.at(endpoint):
            self._keep([one for one in self.contests if one.standing.endpoint != endpoint])
