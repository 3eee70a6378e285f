"""`WeakSpotConfirmer` starts and ends the tests of all endpoints, and keeps the confirmed weak spots."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from raftchaos import limits
from raftchaos.core.exploring.baseline import MAJORITY
from raftchaos.core.exploring.chance import SeededRandom
from raftchaos.core.exploring.contests import AlphaBudget, ArmCounts, PairedTestRunner, PairedTestState
from raftchaos.core.exploring.endpoint import EndpointState
from raftchaos.core.exploring.sets import FaultSetIndex, SearchSpace, is_subset
from raftchaos.core.exploring.traffic import MIN_PARTICIPANT_RATE
from raftchaos.model.weak_spots import WeakSpot
from raftchaos.records.record import pack

_MAX_TESTS_PER_ENDPOINT: Final = 5
_MAX_ENDPOINTS_PER_WEAK_SPOT: Final = 4
_FAILURES_PER_BASELINE_RATE: Final = 20
"""To be listed with a weak spot, another endpoint needs one failure with it, plus this many times its failure rate."""


class WeakSpotConfirmer:
    """The paired tests in progress, and the weak spots that tests have confirmed.

    A set is in at most one test at a time, and in none while one of its subsets is being tested.
    """

    def __init__(
        self, space: SearchSpace, alpha_budget: AlphaBudget, weak_spots: Sequence[WeakSpot], rng: SeededRandom
    ) -> None:
        self._space = space
        self._rng = rng
        self.alpha_budget = alpha_budget
        self.weak_spots = list(weak_spots)
        self.tests: list[PairedTestRunner] = []
        self.under_test = FaultSetIndex()
        self.is_full = False
        """Whether the findings have reached their size limit for weak spots."""

    def run_test(self, state: PairedTestState) -> None:
        """Start or resume a test, and cancel the tests of its supersets."""
        test = PairedTestRunner(state, self._rng, self._space.exploration.at_once)
        self._set_tests([*(other for other in self.tests if not is_subset(test.faults, other.faults)), test])

    def _set_tests(self, tests: list[PairedTestRunner]) -> None:
        self.tests = tests
        self.under_test = FaultSetIndex(test.faults for test in tests)

    def tests_at(self, endpoint: str) -> list[PairedTestRunner]:
        """Return the tests of an endpoint, oldest first."""
        return [test for test in self.tests if test.state.endpoint == endpoint]

    def advance(self, now_ms: float, endpoints: Mapping[str, EndpointState]) -> None:
        """Observe finished blocks, conclude the tests that are decided, and start tests for new suspects."""
        for test in list(self.tests):
            test.observe_complete_blocks()
            if test in self.tests and (test.is_confirmed or test.is_abandoned):
                self._conclude(now_ms, test, endpoints)
        space = self._space
        for endpoint in sorted(endpoints.values(), key=lambda endpoint: -endpoint.participant_rate):
            baseline = endpoint.baseline
            background_rate = baseline.failure_rate + (
                baseline.suspicious_rate if baseline.suspicious_rate < MAJORITY else 0
            )
            for faults, suspicious in endpoint.triage.nominate(self.under_test, background_rate):
                has_capacity = endpoint.accepts_faults and len(self.tests_at(endpoint.name)) < _MAX_TESTS_PER_ENDPOINT
                if (
                    has_capacity
                    and endpoint.participant_rate >= MIN_PARTICIPANT_RATE
                    and not self.under_test.matches(faults)
                ):
                    global_fault = space.global_fault_in(faults)
                    tolerance = space.exploration.error_share
                    test_number = self.alpha_budget.take()
                    self.run_test(
                        PairedTestState.start(endpoint.name, faults, test_number, suspicious, global_fault, tolerance)
                    )

    def _conclude(self, now_ms: float, test: PairedTestRunner, endpoints: Mapping[str, EndpointState]) -> None:
        state = test.state
        self._set_tests([other for other in self.tests if other is not test])
        if not test.is_confirmed:
            if state.endpoint in endpoints:
                endpoints[state.endpoint].triage.on_test_abandoned(test.faults)
        elif state.counts_suspicious:
            # This is not a weak spot, so the test's part of the error budget may have been spent and is not released.
            self._space.suspicious.add(test.faults)
        else:
            self.record_weak_spot(now_ms, state.endpoint, state.number, state.arms, endpoints)

    def record_weak_spot(
        self,
        now_ms: float,
        tested_endpoint: str,
        test_number: int,
        arms: Sequence[ArmCounts],
        endpoints: Mapping[str, EndpointState],
    ) -> None:
        """Record the set of the first arm as a weak spot. It replaces its supersets, which are not minimal."""
        faults = arms[0].faults
        affected = [tested_endpoint]
        for name, endpoint in endpoints.items():
            trials = endpoint.history.touched_by(faults) & endpoint.history.untouched_by(self._space.broken.sets)
            failures = endpoint.history.count_failed(trials)
            min_failures = 1 + _FAILURES_PER_BASELINE_RATE * endpoint.baseline.failure_rate
            if name != tested_endpoint and failures >= min_failures and 2 * failures > trials.bit_count():
                affected.append(name)
            endpoint.on_weak_spot(faults)
        self.alpha_budget.release(test_number)
        self._space.broken.add(faults)
        self._set_tests([test for test in self.tests if not is_subset(faults, test.faults)])
        summaries = tuple(arm.summary() for arm in arms)
        spot = WeakSpot(faults, tuple(affected[:_MAX_ENDPOINTS_PER_WEAK_SPOT]), summaries, round(now_ms / 1000, 1))
        self.weak_spots = [*(other for other in self.weak_spots if not is_subset(faults, other.faults)), spot]
        self.is_full = len(pack(self.weak_spots)) > limits.MAX_FINDINGS_BYTES // 2

    def cancel_tests(self, endpoint: str) -> None:
        """Cancel the tests of an endpoint that has no more traffic, so that other endpoints can test those sets."""
        if self.tests_at(endpoint):
            self._set_tests([test for test in self.tests if test.state.endpoint != endpoint])
