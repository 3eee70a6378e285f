"""Confirms suspected weak spots with paired sequential tests.

A paired test (`raftchaos.core.judging.duel`) compares a set of faults with each subset that lacks one fault. Each of
these sets is an *arm*, and a *block* has one trial for each arm. `PairedTestRunner` issues the trials of one test and
feeds their outcomes to it. `AlphaBudget` divides the search's error budget among the tests.
"""

from __future__ import annotations

from heapq import heappop, heappush
from statistics import median
from typing import Final

from msgspec import Struct

from raftchaos.core.exploring.chance import SeededRandom
from raftchaos.core.exploring.sets import without_fault
from raftchaos.core.exploring.table import Trial, TrialPurpose
from raftchaos.core.judging.duel import PairedSequentialTest
from raftchaos.core.tickets import ResponseClass, TrialOutcome
from raftchaos.model.weak_spots import ArmResult, FaultSet

_KEPT_DURATIONS: Final = 15
_LOW_PRIORITY_FAILURE_RATE: Final = 0.2
"""A test progresses slowly if its full set fails in fewer blocks than this share."""
_MIN_PLANNING_FAILURE_RATE: Final = 0.25
"""The lowest failure rate that is assumed when estimating how many more blocks a test needs."""
_INITIAL_BLOCKS_IN_FLIGHT: Final = 4


class AlphaBudget(Struct, array_like=True):
    """The allocator of test numbers, each of which stands for a part of the error budget.

    A test that confirms a weak spot returns its number for reuse. This is the online fallback procedure (Tian and
    Ramdas, 2021).
    """

    taken: int = 0
    returned: list[int] = []

    def take(self) -> int:
        """Return the lowest free test number."""
        if self.returned:
            return heappop(self.returned)
        self.taken += 1
        return self.taken

    def release(self, number: int) -> None:
        """Make the number of a test that confirmed a weak spot available again."""
        heappush(self.returned, number)


class ArmCounts(Struct, array_like=True):
    """The observed requests of one arm of a test."""

    faults: FaultSet
    requests: int = 0
    failed: int = 0
    late: int = 0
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
    counts_suspicious: bool
    """Whether suspicious responses count as failures. Such a test cannot confirm a weak spot."""
    global_fault: int | None
    statistic: PairedSequentialTest
    arms: list[ArmCounts]
    """The arm of the full set, followed by the arm of each subset."""

    @classmethod
    def start(
        cls,
        endpoint: str,
        faults: FaultSet,
        test_number: int,
        counts_suspicious: bool,
        global_fault: int | None,
        tolerance: float,
    ) -> PairedTestState:
        """Create the state of a test that has observed no block yet."""
        arms = [ArmCounts(faults), *(ArmCounts(without_fault(faults, fault)) for fault in faults)]
        # The subset without the global fault cannot be part of a block.
        subset_count = len(faults) if global_fault is None else len(faults) - 1
        statistic = PairedSequentialTest.start(subset_count, test_number, tolerance)
        return cls(endpoint, test_number, counts_suspicious, global_fault, statistic, arms)


class PairedTestRunner:
    """Issues the blocks of one paired test, and observes them in the same order.

    A trial that is unused or lost is reissued for the same slot of its block, so no block is omitted. If the set
    includes a global fault, the arm without it is the *follow-up arm*: it gets its trials after the test has become
    significant, while no global fault is active.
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
        """Whether the test progresses slowly, or concerns a larger set than the document asks for."""
        return self.failure_rate < _LOW_PRIORITY_FAILURE_RATE or len(self.faults) > self._max_set_size

    def issue_trials(self, limit: int) -> list[Trial]:
        """Return up to `limit` new trials: first for vacant slots, then for as many blocks as the test may need."""
        statistic = self.state.statistic
        if self._follow_up_arm is not None and statistic.is_significant:
            arms = [self._follow_up_arm]
            wanted_blocks = statistic.blocks - self._follow_up_arm.requests
        else:
            arms = self._arms
            # Blocks in which the full set passes harm no request, so the test may plan for them.
            expected_blocks = int(statistic.min_remaining_blocks / max(_MIN_PLANNING_FAILURE_RATE, self.failure_rate))
            wanted_blocks = min(expected_blocks, _INITIAL_BLOCKS_IN_FLIGHT + 2 * statistic.blocks)
        trials: list[Trial] = []
        for index in range(max(wanted_blocks, len(self._blocks))):
            if len(trials) >= limit:
                break
            if index == len(self._blocks):
                self._blocks.append([(arm, None) for arm in self._rng.shuffled(arms)])
            block = self._blocks[index]
            for slot, (arm, trial) in enumerate(block):
                is_vacant = trial is None or (trial.closed and (trial.outcome is None or trial.discarded))
                if is_vacant and len(trials) < limit:
                    trials.append(Trial(TrialPurpose.PAIRED_TEST, arm.faults))
                    block[slot] = arm, trials[-1]
        return trials

    def observe_complete_blocks(self) -> None:
        """Feed complete blocks to the test, stopping at the first incomplete one."""
        statistic = self.state.statistic
        while self._blocks and not statistic.is_futile:
            block = self._blocks[0]
            finished = [(arm, trial, trial.outcome) for arm, trial in block if trial and trial.closed and trial.outcome]
            if len(finished) < len(block) or any(trial.discarded for _, trial, _ in finished):
                return
            del self._blocks[0]
            failed = {}
            touched = False
            for arm, trial, outcome in finished:
                if outcome.result is ResponseClass.LOOKS_WRONG:
                    failed[arm.faults] = self.state.counts_suspicious
                else:
                    failed[arm.faults] = outcome.result is not ResponseClass.SERVED
                touched |= trial.touched == self.faults
                arm.add(outcome, failed[arm.faults])
            if not statistic.is_significant:
                statistic.observe(failed[self.faults], [failed[arm.faults] for arm in self._arms[1:]], touched=touched)
                if self.state.statistic.is_significant:
                    self._blocks = []

    @property
    def is_confirmed(self) -> bool:
        """Whether the set is proven to cause failures and to be minimal."""
        follow_up = self._follow_up_arm
        statistic = self.state.statistic
        return statistic.is_significant and (
            follow_up is None or (follow_up.requests >= statistic.blocks and not self._fails_without_global_fault)
        )

    @property
    def _fails_without_global_fault(self) -> bool:
        """Whether the follow-up arm fails more than once, and more than a third as often as the full set."""
        return self._follow_up_arm is not None and self._follow_up_arm.failed > max(1, self._arms[0].failed / 3)

    @property
    def is_abandoned(self) -> bool:
        """Whether the test has ended without a finding."""
        return self.state.statistic.is_futile or self._fails_without_global_fault
