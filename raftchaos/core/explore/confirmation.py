"""Confirms suspected weak spots with paired sequential tests.

A *weak spot* is a minimal set of faults that breaks a service, and a *trial* is one request with a chosen set of
faults. A *global fault* affects all requests while it is active.

A paired test (`raftchaos.core.evaluation.paired_test`) compares a set of faults, the *full set*, with each subset that
lacks one fault. Each of these sets is an *arm*, and a *block* has one trial for each arm. `PairedTestRunner` issues the
trials of one test and feeds their outcomes to the test. `AlphaBudget` divides the *error budget*, which is the accepted
probability of any false finding, among the tests.

`WeakSpotConfirmer` starts and ends the tests of all endpoints, and keeps the confirmed weak spots.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from heapq import heappop, heappush
from statistics import median
from typing import Final

from msgspec import Struct

from raftchaos import limits
from raftchaos.core.evaluation.paired_test import PairedSequentialTest
from raftchaos.core.explore.baseline import MAJORITY
from raftchaos.core.explore.endpoint import EndpointState
from raftchaos.core.explore.fault_sets import FaultSetIndex, SearchSpace, is_subset, without_fault
from raftchaos.core.explore.messages import ResponseClass, TrialOutcome
from raftchaos.core.explore.request_rates import MIN_PARTICIPANT_RATE
from raftchaos.core.explore.rng import SeededRandom
from raftchaos.core.explore.trial_tracker import Trial, TrialPurpose
from raftchaos.model.explore.findings import ArmResult, FaultSet, WeakSpot
from raftchaos.records.record import pack

_KEPT_DURATIONS: Final = 15
"""The number of recent durations from which the median of an arm is taken."""
_LOW_PRIORITY_FAILURE_RATE: Final = 0.2
"""A test gets a low priority if its full set fails in less than this share of the blocks."""
_MIN_PLANNING_FAILURE_RATE: Final = 0.25
"""The lowest failure rate that is assumed when estimating how many more blocks a test needs."""
_INITIAL_BLOCKS_IN_FLIGHT: Final = 4
"""The initial limit on a test's unfinished blocks. Each finished block raises the limit by two."""

_MAX_TESTS_PER_ENDPOINT: Final = 5
_MAX_ENDPOINTS_PER_WEAK_SPOT: Final = 4
_FAILURES_PER_BASELINE_RATE: Final = 20
"""The factor by which an endpoint's failure rate without faults raises the evidence needed to list it as affected.

A weak spot is tested at one endpoint. Another endpoint is listed as affected only if the set caused at least `1 +
_FAILURES_PER_BASELINE_RATE * baseline.failure_rate` failures there.
"""


class AlphaBudget(Struct, array_like=True):
    """The allocator of test numbers. A test's number determines its part of the error budget.

    When a test confirms a weak spot, its number is released for reuse. This is the online fallback procedure (Tian and
    Ramdas, 2021).
    """

    highest_number: int = 0
    """The highest test number that has been allocated."""
    released_numbers: list[int] = []
    """A heap of the numbers that are free again."""

    def take(self) -> int:
        """Return the lowest free test number."""
        if self.released_numbers:
            return heappop(self.released_numbers)
        self.highest_number += 1
        return self.highest_number

    def release(self, number: int) -> None:
        """Make the number of a test that confirmed a weak spot available again."""
        heappush(self.released_numbers, number)


class ArmCounts(Struct, array_like=True):
    """The observed requests of one arm of a test."""

    faults: FaultSet
    requests: int = 0
    failed: int = 0
    late: int = 0
    """The number of requests that exceeded the latency limit."""
    durations_ms: list[int] = []

    def add(self, outcome: TrialOutcome, failed: bool) -> None:
        """Count one request."""
        self.requests += 1
        self.failed += failed
        self.late += outcome.result is ResponseClass.LATE
        self.durations_ms = [*self.durations_ms, round(outcome.duration_ms)][-_KEPT_DURATIONS:]

    def summary(self) -> ArmResult:
        """Return the counts as the findings report them."""
        return ArmResult(self.faults, self.requests, self.failed, self.late, float(median(self.durations_ms or [0])))


class PairedTestState(Struct, array_like=True):
    """The state of a paired test that is checkpointed for the next leader."""

    endpoint: str
    number: int
    """The test's number from `AlphaBudget`."""
    treats_suspicious_as_failure: bool
    """Whether responses that only look like errors count as failures. Such a test cannot confirm a weak spot."""
    global_fault: int | None
    statistic: PairedSequentialTest
    """The sequential test itself, with the evidence that it has gathered."""
    arms: list[ArmCounts]
    """The arm of the full set, followed by the arm of each subset."""

    @classmethod
    def start(
        cls,
        endpoint: str,
        faults: FaultSet,
        test_number: int,
        treats_suspicious_as_failure: bool,
        global_fault: int | None,
        tolerance: float,
    ) -> PairedTestState:
        """Create the state of a test that has observed no block yet."""
        arms = [ArmCounts(faults), *(ArmCounts(without_fault(faults, fault)) for fault in faults)]
        # A global fault affects every trial of a block, so the subset without that fault cannot be part of a block.
        subset_count = len(faults) if global_fault is None else len(faults) - 1
        sequential_test = PairedSequentialTest.start(subset_count, test_number, tolerance)
        return cls(endpoint, test_number, treats_suspicious_as_failure, global_fault, sequential_test, arms)


class PairedTestRunner:
    """Issues the blocks of one paired test, and feeds their outcomes to the test in the order of issue.

    If a trial is never assigned to a request, or its outcome is lost, it is reissued for the same position in its
    block, so no block is omitted. If the set includes a global fault, the arm without that fault is the *follow-up
    arm*. That arm gets its trials after the test has become significant, while no global fault is active.
    """

    def __init__(self, state: PairedTestState, rng: SeededRandom, max_set_size: int) -> None:
        self.state = state
        self.faults = state.arms[0].faults
        self._rng = rng
        self._max_set_size = max_set_size
        global_fault = state.global_fault
        self._arms = [arm for arm in state.arms if global_fault is None or global_fault in arm.faults]
        self._follow_up_arm = next(
            (arm for arm in state.arms if global_fault is not None and global_fault not in arm.faults), None
        )
        self._blocks: list[list[tuple[ArmCounts, Trial | None]]] = []

    @property
    def global_fault(self) -> int | None:
        """The global fault that must be active for the test's next trials, if any."""
        return None if self.state.statistic.is_significant else self.state.global_fault

    @property
    def failure_rate(self) -> float:
        """The estimated share of blocks in which the full set fails."""
        return (self._arms[0].failed + 1) / (self.state.statistic.blocks + 1)

    @property
    def is_low_priority(self) -> bool:
        """Whether the full set rarely fails, or has more faults than the experiment's limit for one set."""
        return self.failure_rate < _LOW_PRIORITY_FAILURE_RATE or len(self.faults) > self._max_set_size

    def issue_trials(self, limit: int) -> list[Trial]:
        """Return up to `limit` new trials: first to fill gaps in existing blocks, then for new blocks."""
        sequential_test = self.state.statistic
        if self._follow_up_arm is not None and sequential_test.is_significant:
            arms = [self._follow_up_arm]
            wanted_blocks = sequential_test.blocks - self._follow_up_arm.requests
        else:
            arms = self._arms
            # The test needs a number of blocks in which the full set fails. A block in which the full set succeeds is
            # harmless, so the blocks that are expected to succeed are issued as well.
            expected_blocks = int(
                sequential_test.min_remaining_blocks / max(_MIN_PLANNING_FAILURE_RATE, self.failure_rate)
            )
            wanted_blocks = min(expected_blocks, _INITIAL_BLOCKS_IN_FLIGHT + 2 * sequential_test.blocks)
        trials: list[Trial] = []
        for index in range(max(wanted_blocks, len(self._blocks))):
            if len(trials) >= limit:
                break
            if index == len(self._blocks):
                self._blocks.append([(arm, None) for arm in self._rng.shuffled(arms)])
            block = self._blocks[index]
            for position, (arm, trial) in enumerate(block):
                is_vacant = trial is None or (trial.closed and (trial.outcome is None or trial.discarded))
                if is_vacant and len(trials) < limit:
                    trials.append(Trial(TrialPurpose.PAIRED_TEST, arm.faults))
                    block[position] = arm, trials[-1]
        return trials

    def observe_complete_blocks(self) -> None:
        """Feed complete blocks to the test, stopping at the first incomplete one."""
        sequential_test = self.state.statistic
        while self._blocks and not sequential_test.is_futile:
            block = self._blocks[0]
            finished_trials = [
                (arm, trial, trial.outcome) for arm, trial in block if trial and trial.closed and trial.outcome
            ]
            if len(finished_trials) < len(block) or any(trial.discarded for _, trial, _ in finished_trials):
                return
            del self._blocks[0]
            failed_by_set = {}
            reached_all_faults = False
            for arm, trial, outcome in finished_trials:
                if outcome.result is ResponseClass.LOOKS_WRONG:
                    failed_by_set[arm.faults] = self.state.treats_suspicious_as_failure
                else:
                    failed_by_set[arm.faults] = outcome.result is not ResponseClass.SERVED
                reached_all_faults |= trial.reached_faults == self.faults
                arm.add(outcome, failed_by_set[arm.faults])
            if not sequential_test.is_significant:
                sequential_test.observe(
                    failed_by_set[self.faults],
                    [failed_by_set[arm.faults] for arm in self._arms[1:]],
                    reached_all_faults=reached_all_faults,
                )
                if self.state.statistic.is_significant:
                    self._blocks = []

    @property
    def is_confirmed(self) -> bool:
        """Whether the set is proven to cause failures and to be minimal."""
        follow_up = self._follow_up_arm
        sequential_test = self.state.statistic
        return sequential_test.is_significant and (
            follow_up is None or (follow_up.requests >= sequential_test.blocks and not self._fails_without_global_fault)
        )

    @property
    def _fails_without_global_fault(self) -> bool:
        """Whether the follow-up arm has more than one failure, and more than a third as many as the full set."""
        return self._follow_up_arm is not None and self._follow_up_arm.failed > max(1, self._arms[0].failed / 3)

    @property
    def is_abandoned(self) -> bool:
        """Whether the test has ended without a finding."""
        return self.state.statistic.is_futile or self._fails_without_global_fault


class WeakSpotConfirmer:
    """The paired tests in progress, and the weak spots that tests have confirmed.

    Each set has at most one test at a time. A set is not tested while one of its subsets is being tested.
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
        """Whether the confirmed weak spots have used up the space that the stored findings reserve for them."""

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
        """Observe finished blocks, conclude the tests that are decided, and start tests for newly suspected sets."""
        for test in list(self.tests):
            test.observe_complete_blocks()
            if test in self.tests and (test.is_confirmed or test.is_abandoned):
                self._conclude(now_ms, test, endpoints)
        space = self._space
        for endpoint in sorted(endpoints.values(), key=lambda endpoint: -endpoint.participant_rate):
            baseline = endpoint.baseline
            background_rate = baseline.failure_rate
            if baseline.suspicious_rate < MAJORITY:
                background_rate += baseline.suspicious_rate
            for faults, is_only_suspicious in endpoint.triage.nominate(self.under_test, background_rate):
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
                        PairedTestState.start(
                            endpoint.name, faults, test_number, is_only_suspicious, global_fault, tolerance
                        )
                    )

    def _conclude(self, now_ms: float, test: PairedTestRunner, endpoints: Mapping[str, EndpointState]) -> None:
        state = test.state
        self._set_tests([other for other in self.tests if other is not test])
        if not test.is_confirmed:
            if state.endpoint in endpoints:
                endpoints[state.endpoint].triage.on_test_abandoned(test.faults)
        elif state.treats_suspicious_as_failure:
            # This set is not a weak spot, so its test number is not released for reuse.
            self._space.suspicious_sets.add(test.faults)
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
        affected_endpoints = [tested_endpoint]
        for name, endpoint in endpoints.items():
            # Select, as a bit mask, the past trials that reached all of these faults but no known weak spot.
            trial_mask = endpoint.history.touched_by(faults) & endpoint.history.untouched_by(
                self._space.weak_spots.sets
            )
            failures = endpoint.history.count_failed(trial_mask)
            min_failures = 1 + _FAILURES_PER_BASELINE_RATE * endpoint.baseline.failure_rate
            if name != tested_endpoint and failures >= min_failures and 2 * failures > trial_mask.bit_count():
                affected_endpoints.append(name)
            endpoint.on_weak_spot(faults)
        self.alpha_budget.release(test_number)
        self._space.weak_spots.add(faults)
        self._set_tests([test for test in self.tests if not is_subset(faults, test.faults)])
        summaries = tuple(arm.summary() for arm in arms)
        spot = WeakSpot(
            faults, tuple(affected_endpoints[:_MAX_ENDPOINTS_PER_WEAK_SPOT]), summaries, round(now_ms / 1000, 1)
        )
        self.weak_spots = [*(other for other in self.weak_spots if not is_subset(faults, other.faults)), spot]
        self.is_full = len(pack(self.weak_spots)) > limits.MAX_FINDINGS_BYTES // 2

    def cancel_tests(self, endpoint: str) -> None:
        """Cancel the tests of an endpoint that has no more traffic, so that other endpoints can test those sets."""
        if self.tests_at(endpoint):
            self._set_tests([test for test in self.tests if test.state.endpoint != endpoint])
