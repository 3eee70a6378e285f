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

from raftchaos.core.exploring.chance import Chance
from raftchaos.core.exploring.sets import minus
from raftchaos.core.exploring.table import Dealt, Purpose
from raftchaos.core.judging.duel import Duel
from raftchaos.core.tickets import Ended, Result
from raftchaos.model.weak_spots import Arm, Faults

_KEPT_DURATIONS: Final = 15
_LOW_PRIORITY_FAILURE_RATE: Final = 0.2
"""A test progresses slowly if its full set fails in fewer blocks than this share."""
_MIN_PLANNING_FAILURE_RATE: Final = 0.25
"""The lowest failure rate that is assumed when estimating how many more blocks a test needs."""
_INITIAL_BLOCKS_IN_FLIGHT: Final = 4


class Numbers(Struct, array_like=True):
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

    def give_back(self, number: int) -> None:
        """Make the number of a test that confirmed a weak spot available again."""
        heappush(self.returned, number)


class Tally(Struct, array_like=True):
    """The observed requests of one arm of a test."""

    faults: Faults
    requests: int = 0
    failed: int = 0
    late: int = 0
    times: list[int] = []

    def add(self, outcome: Ended, failed: bool) -> None:
        """Count one request."""
        self.requests += 1
        self.failed += failed
        self.late += outcome.result is Result.LATE
        self.times = [*self.times, round(outcome.took_ms)][-_KEPT_DURATIONS:]

    def arm(self) -> Arm:
        """Return the counts as the findings report them."""
        return Arm(self.faults, self.requests, self.failed, self.late, float(median(self.times or [0])))


class Standing(Struct, array_like=True):
    """The state of a paired test that is checkpointed for the next leader."""

    endpoint: str
    number: int
    odd: bool
    """Whether suspicious responses count as failures. Such a test cannot confirm a weak spot."""
    turn: int | None
    duel: Duel
    tallies: list[Tally]
    """The arm of the full set, followed by the arm of each subset."""

    @classmethod
    def begin(
        cls,
        endpoint: str,
        faults: Faults,
        test_number: int,
        counts_suspicious: bool,
        global_fault: int | None,
        tolerance: float,
    ) -> Standing:
        """Create the state of a test that has observed no block yet."""
        arms = [Tally(faults), *(Tally(minus(faults, fault)) for fault in faults)]
        # The subset without the global fault cannot be part of a block.
        subset_count = len(faults) if global_fault is None else len(faults) - 1
        statistic = Duel.begin(subset_count, test_number, tolerance)
        return cls(endpoint, test_number, counts_suspicious, global_fault, statistic, arms)


class Contest:
    """Issues the blocks of one paired test, and observes them in the same order.

    A trial that is unused or lost is reissued for the same slot of its block, so no block is omitted. If the set
    includes a global fault, the arm without it is the *follow-up arm*: it gets its trials after the test has become
    significant, while no global fault is active.
    """

    def __init__(self, state: Standing, rng: Chance, max_set_size: int) -> None:
        self.standing = state
        self.faults = state.tallies[0].faults
        self._chance = rng
        self._at_once = max_set_size
        global_fault = state.turn
        self._arms = [arm for arm in state.tallies if global_fault is None or global_fault in arm.faults]
        self._check = next(
            (arm for arm in state.tallies if global_fault is not None and global_fault not in arm.faults), None
        )
        self._blocks: list[list[tuple[Tally, Dealt | None]]] = []

    @property
    def turn(self) -> int | None:
        """The global fault that must be active for the test's next trials, if any."""
        return None if self.standing.duel.won else self.standing.turn

    @property
    def rate(self) -> float:
        """The estimated share of blocks in which the full set fails."""
        return (self._arms[0].failed + 1) / (self.standing.duel.blocks + 1)

    @property
    def minor(self) -> bool:
        """Whether the test progresses slowly, or concerns a larger set than the document asks for."""
        return self.rate < _LOW_PRIORITY_FAILURE_RATE or len(self.faults) > self._at_once

    def tickets(self, limit: int) -> list[Dealt]:
        """Return up to `limit` new trials: first for vacant slots, then for as many blocks as the test may need."""
        statistic = self.standing.duel
        if self._check is not None and statistic.won:
            arms = [self._check]
            wanted_blocks = statistic.blocks - self._check.requests
        else:
            arms = self._arms
            # Blocks in which the full set passes harm no request, so the test may plan for them.
            expected_blocks = int(statistic.needed / max(_MIN_PLANNING_FAILURE_RATE, self.rate))
            wanted_blocks = min(expected_blocks, _INITIAL_BLOCKS_IN_FLIGHT + 2 * statistic.blocks)
        trials: list[Dealt] = []
        for index in range(max(wanted_blocks, len(self._blocks))):
            if len(trials) >= limit:
                break
            if index == len(self._blocks):
                self._blocks.append([(arm, None) for arm in self._chance.shuffled(arms)])
            block = self._blocks[index]
            for slot, (arm, trial) in enumerate(block):
                is_vacant = trial is None or (trial.closed and (trial.ended is None or trial.void))
                if is_vacant and len(trials) < limit:
                    trials.append(Dealt(Purpose.DUEL, arm.faults))
                    block[slot] = arm, trials[-1]
        return trials

    def count(self) -> None:
        """Feed complete blocks to the test, stopping at the first incomplete one."""
        statistic = self.standing.duel
        while self._blocks and not statistic.lost:
            block = self._blocks[0]
            finished = [(arm, trial, trial.ended) for arm, trial in block if trial and trial.closed and trial.ended]
            if len(finished) < len(block) or any(trial.void for _, trial, _ in finished):
                return
            del self._blocks[0]
            failed = {}
            touched = False
            for arm, trial, outcome in finished:
                if outcome.result is Result.LOOKS_WRONG:
                    failed[arm.faults] = self.standing.odd
                else:
                    failed[arm.faults] = outcome.result is not Result.SERVED
                touched |= trial.touched == self.faults
                arm.add(outcome, failed[arm.faults])
            if not statistic.won:
                statistic.see(failed[self.faults], [failed[arm.faults] for arm in self._arms[1:]], touched=touched)
                if self.standing.duel.won:
                    self._blocks = []

    @property
    def won(self) -> bool:
        """Whether the set is proven to cause failures and to be minimal."""
        follow_up = self._check
        statistic = self.standing.duel
        return statistic.won and (follow_up is None or (follow_up.requests >= statistic.blocks and not self._needless))

    @property
    def _needless(self) -> bool:
        """Whether the follow-up arm fails more than once, and more than a third as often as the full set."""
        return self._check is not None and self._check.failed > max(1, self._arms[0].failed / 3)

    @property
    def lost(self) -> bool:
        """Whether the test has ended without a finding."""
        return self.standing.duel.lost or self._needless
