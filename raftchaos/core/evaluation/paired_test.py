"""Anytime-valid tests of whether a set of faults breaks a service or is harmless.

The tests belong to an *exploration*, the automatic search for sets of faults that break a service. They use testing by
betting (Ramdas, Grünwald, Vovk and Shafer, 2023). Each keeps an *e-value*: a product of factors whose expectation is at
most 1 under the null hypothesis. By Ville's inequality, the probability that the e-value ever reaches 1/r is at most r,
so a test may be evaluated after every observation.

- The *paired test* shows that more requests fail with a set of faults than with any subset that lacks one of them.
- The *randomization test* shows that a global fault (one that affects all requests) breaks the service by itself.
- The *hold test* shows that a set of faults is harmless: the failure rate of the affected requests is below
  `MAX_TOLERATED_FAILURE_SHARE`.

`raftchaos/core/explore/DESIGN.md` has the formulas.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import ceil, log
from typing import Final

from msgspec import Struct

from raftchaos.model.explore.findings import ALPHA, MAX_TOLERATED_FAILURE_SHARE

BET_FRACTIONS: Final = (0.35, 0.95)
"""The fractions of its e-value that a paired test bets on each observation.

The test averages the results of the two bets. The small bet tolerates noise, and the large bet decides faster.
"""
_ALPHA_SPENDING_SPREAD: Final = 8
"""The number of initial tests that share the first half of the exploration's error budget, `ALPHA`."""
_MAX_BLOCKS: Final = 300
"""The number of blocks (see `PairedSequentialTest`) after which a paired test is abandoned."""
_MAX_LOOKAHEAD_BLOCKS: Final = 30
"""The upper limit for the estimate of how many more blocks a paired test needs."""

# A paired test is abandoned when its futility score falls below the threshold. Each block adds the reward to the score
# or subtracts one of the penalties. These values are heuristic. They need no statistical guarantee, because abandoning
# a test cannot cause a false finding.
_MAX_FUTILITY_SCORE: Final = 5.0
_FUTILITY_THRESHOLD: Final = -3
_SET_FAILED_REWARD: Final = 2.5
_SUBSET_FAILED_PENALTY: Final = 1.0
_SET_PASSED_PENALTY: Final = 0.27
_SET_NOT_REACHED_PENALTY: Final = 0.05

INITIAL_HOLD_E_VALUE: Final = 0.5
"""The initial e-value of a hold test.

The test would be valid with an initial e-value of 1. The difference is held back and added in *installments*, one
after each failed request.
"""
_HOLD_BET_FRACTION: Final = 0.9
SUCCESS_FACTOR: Final = 1 + _HOLD_BET_FRACTION * MAX_TOLERATED_FAILURE_SHARE / (1 - MAX_TOLERATED_FAILURE_SHARE)
"""The factor by which a successful request multiplies the e-value of a hold test."""


def rejection_threshold(test_number: int) -> float:
    """Return the e-value at which a sequential test rejects its null hypothesis.

    The thresholds spend the exploration's error budget over an unbounded number of tests (alpha spending), so that the
    probability of any false finding is at most `ALPHA`.

    Args:
        test_number: Position of the test within the exploration, starting at 1.
    """
    spread = _ALPHA_SPENDING_SPREAD
    return (test_number + spread) * (test_number + spread - 1) / spread / ALPHA


class PairedSequentialTest(Struct, array_like=True):
    """A sequential test that compares a set of faults with each subset that lacks one of them.

    This is a randomized block design. The *arms* are the full set and each of the subsets. A *block* has one request
    for each arm, sent in random order, so that unrelated failures affect all arms alike.

    The null hypothesis is that, for at least one subset, the full set's failure rate exceeds the subset's by no more
    than `tolerance`. The probability of falsely rejecting this hypothesis is at most 1 / `threshold`.

    Blocks must be observed in the order in which they were created, and a block must never be omitted because of its
    outcome.
    """

    threshold: float
    tolerance: float
    e_values: list[list[float]]
    """The e-value against each subset, split into one component for each bet fraction."""
    blocks: int = 0
    futility_score: float = 0.0
    """A heuristic score that falls while the set appears harmless. If the score gets too low, the test is abandoned."""

    @classmethod
    def start(cls, subset_count: int, test_number: int, tolerance: float) -> PairedSequentialTest:
        """Create a test against `subset_count` subsets, with an e-value of 1 against each."""
        e_values = [[1 / len(BET_FRACTIONS)] * len(BET_FRACTIONS) for _ in range(subset_count)]
        return cls(rejection_threshold(test_number), tolerance, e_values)

    def observe(self, set_failed: bool, subsets_failed: Sequence[bool], *, reached_all_faults: bool = True) -> None:
        """Update the test with the outcomes of one block.

        Args:
            set_failed: Whether the request with the full set failed.
            subsets_failed: Whether the request with each subset failed.
            reached_all_faults: Whether the request with the full set passed through every proxy that injects one of the
                set's faults.
        """
        self.blocks += 1
        for components, subset_failed in zip(self.e_values, subsets_failed, strict=True):
            components[:] = self._updated(components, set_failed - subset_failed)
        if any(subsets_failed):
            self.futility_score -= _SUBSET_FAILED_PENALTY
        elif set_failed:
            self.futility_score = min(_MAX_FUTILITY_SCORE, self.futility_score + _SET_FAILED_REWARD)
        else:
            self.futility_score -= _SET_PASSED_PENALTY if reached_all_faults else _SET_NOT_REACHED_PENALTY

    def observe_lost_blocks(self) -> None:
        """Account for blocks in flight whose outcomes will never be known.

        Requests that fail slowly are the most likely to be in flight, so ignoring these blocks would bias the test. The
        e-values are instead updated as if, in one block, every subset had failed and the full set had succeeded.
        """
        for components in self.e_values:
            components[:] = self._updated(components, -1)

    def _updated(self, components: list[float], difference: int) -> list[float]:
        """Return an e-value's components after one block.

        `difference` is 1 if only the full set failed, -1 if only the subset failed, and 0 otherwise.
        """
        gain = (difference - self.tolerance) / (1 + self.tolerance)
        return [
            component * (1 + bet_fraction * gain)
            for component, bet_fraction in zip(components, BET_FRACTIONS, strict=True)
        ]

    @property
    def is_significant(self) -> bool:
        """Whether the set is proven to break the service, and to be minimal."""
        return min(map(sum, self.e_values)) >= self.threshold

    @property
    def is_futile(self) -> bool:
        """Whether the test should be abandoned without a finding."""
        return not self.is_significant and (self.futility_score < _FUTILITY_THRESHOLD or self.blocks >= _MAX_BLOCKS)

    @property
    def min_remaining_blocks(self) -> int:
        """The minimum number of additional blocks needed for significance, capped at `_MAX_LOOKAHEAD_BLOCKS`."""
        e_values = self.e_values
        for blocks in range(_MAX_LOOKAHEAD_BLOCKS):
            if min(map(sum, e_values)) >= self.threshold:
                return blocks
            e_values = [self._updated(components, 1) for components in e_values]
        return _MAX_LOOKAHEAD_BLOCKS


def randomization_e_value(failure_rates: Sequence[float], faulty_period: int) -> float:
    """Return the factor by which one block multiplies the e-value of a randomization test.

    In this test, a block consists of several periods of time, and the fault is active in one randomly chosen period. If
    the fault has no effect, the expected value of the factor is 1, whatever the failure rates are.

    Args:
        failure_rates: The share of requests that failed in each period of the block.
        faulty_period: The index of the period in which the fault was active.
    """
    total = sum(failure_rates)
    if not total:
        return 1.0
    bet_fraction = BET_FRACTIONS[-1]
    return 1 - bet_fraction + bet_fraction * len(failure_rates) * failure_rates[faulty_period] / total


def e_value_after_failure(e_value: float, failure_number: int, baseline_rate: float = 0.0) -> float:
    """Return the e-value of a hold test after a failed request.

    A fault outside the tested set may have caused the failure, so an installment is added that lets the e-value recover
    (see `INITIAL_HOLD_E_VALUE`). The initial e-value and all installments add up to 1, which keeps the test valid.

    Args:
        e_value: The e-value before the request.
        failure_number: Position of this failure among the test's failures, starting at 1.
        baseline_rate: The share of requests that fail in the same way without any fault. The null hypothesis is that
            the faults raise this share by at least `MAX_TOLERATED_FAILURE_SHARE`.
    """
    failure_factor = SUCCESS_FACTOR - (SUCCESS_FACTOR - 1) / (MAX_TOLERATED_FAILURE_SHARE + baseline_rate)
    installment = (1 - INITIAL_HOLD_E_VALUE) / (failure_number * (failure_number + 1))
    return e_value * failure_factor + installment


def successes_needed(e_value: float, threshold: float) -> int:
    """Return how many consecutive successes raise the e-value of a hold test to `threshold`."""
    return max(0, ceil(log(threshold / e_value) / log(SUCCESS_FACTOR)))
