"""`WeakSpotConfirmer` starts and ends the tests of all endpoints, and keeps the confirmed weak spots."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from raftchaos import limits
from raftchaos.core.exploring.baseline import MAJORITY
from raftchaos.core.exploring.chance import Chance
from raftchaos.core.exploring.contests import Contest, Numbers, Standing, Tally
from raftchaos.core.exploring.endpoint import Endpoint
from raftchaos.core.exploring.sets import Bans, Field, within
from raftchaos.core.exploring.traffic import SILENT
from raftchaos.model.weak_spots import WeakSpot
from raftchaos.records.record import pack

_MAX_TESTS_PER_ENDPOINT: Final = 5
_MAX_ENDPOINTS_PER_WEAK_SPOT: Final = 4
_FAILURES_PER_BASELINE_RATE: Final = 20
"""To be listed with a weak spot, another endpoint needs one failure with it, plus this many times its failure rate."""


class Referee:
    """The paired tests in progress, and the weak spots that tests have confirmed.

    A set is in at most one test at a time, and in none while one of its subsets is being tested.
    """

    def __init__(self, space: Field, alpha_budget: Numbers, weak_spots: Sequence[WeakSpot], rng: Chance) -> None:
        self._field = space
        self._chance = rng
        self.numbers = alpha_budget
        self.spots = list(weak_spots)
        self.contests: list[Contest] = []
        self.contested = Bans()
        self.full = False
        """Whether the findings have reached their size limit for weak spots."""

    def resume(self, state: Standing) -> None:
        """Start or resume a test, and cancel the tests of its supersets."""
        test = Contest(state, self._chance, self._field.exploration.at_once)
        self._keep([*(other for other in self.contests if not within(test.faults, other.faults)), test])

    def _keep(self, tests: list[Contest]) -> None:
        self.contests = tests
        self.contested = Bans(test.faults for test in tests)

    def at(self, endpoint: str) -> list[Contest]:
        """Return the tests of an endpoint, oldest first."""
        return [test for test in self.contests if test.standing.endpoint == endpoint]

    def think(self, now_ms: float, endpoints: Mapping[str, Endpoint]) -> None:
        """Observe finished blocks, conclude the tests that are decided, and start tests for new suspects."""
        for test in list(self.contests):
            test.count()
            if test in self.contests and (test.won or test.lost):
                self._end(now_ms, test, endpoints)
        space = self._field
        for endpoint in sorted(endpoints.values(), key=lambda endpoint: -endpoint.participants):
            baseline = endpoint.baseline
            background_rate = baseline.failing + (baseline.odd if baseline.odd < MAJORITY else 0)
            for faults, suspicious in endpoint.suspects.think(self.contested, background_rate):
                has_capacity = endpoint.usable and len(self.at(endpoint.name)) < _MAX_TESTS_PER_ENDPOINT
                if has_capacity and endpoint.participants >= SILENT and not self.contested.hit(faults):
                    global_fault = space.turn_of(faults)
                    tolerance = space.exploration.error_share
                    test_number = self.numbers.take()
                    self.resume(Standing.begin(endpoint.name, faults, test_number, suspicious, global_fault, tolerance))

    def _end(self, now_ms: float, test: Contest, endpoints: Mapping[str, Endpoint]) -> None:
        state = test.standing
        self._keep([other for other in self.contests if other is not test])
        if not test.won:
            if state.endpoint in endpoints:
                endpoints[state.endpoint].suspects.clear(test.faults)
        elif state.odd:
            # This is not a weak spot, so the test's part of the error budget may have been spent and is not released.
            self._field.odd.add(test.faults)
        else:
            self.find(now_ms, state.endpoint, state.number, state.tallies, endpoints)

    def find(
        self,
        now_ms: float,
        tested_endpoint: str,
        test_number: int,
        arms: Sequence[Tally],
        endpoints: Mapping[str, Endpoint],
    ) -> None:
        """Record the set of the first arm as a weak spot. It replaces its supersets, which are not minimal."""
        faults = arms[0].faults
        affected = [tested_endpoint]
        for name, endpoint in endpoints.items():
            trials = endpoint.history.having(faults) & endpoint.history.without(self._field.broken.sets)
            failures = endpoint.history.failed(trials)
            min_failures = 1 + _FAILURES_PER_BASELINE_RATE * endpoint.baseline.failing
            if name != tested_endpoint and failures >= min_failures and 2 * failures > trials.bit_count():
                affected.append(name)
            endpoint.explain(faults)
        self.numbers.give_back(test_number)
        self._field.broken.add(faults)
        self._keep([test for test in self.contests if not within(faults, test.faults)])
        summaries = tuple(arm.arm() for arm in arms)
        spot = WeakSpot(faults, tuple(affected[:_MAX_ENDPOINTS_PER_WEAK_SPOT]), summaries, round(now_ms / 1000, 1))
        self.spots = [*(other for other in self.spots if not within(faults, other.faults)), spot]
        self.full = len(pack(self.spots)) > limits.EXPLORE_FINDINGS // 2

    def leave(self, endpoint: str) -> None:
        """Cancel the tests of an endpoint that has no more traffic, so that other endpoints can test those sets."""
        if self.at(endpoint):
            self._keep([test for test in self.contests if test.standing.endpoint != endpoint])
