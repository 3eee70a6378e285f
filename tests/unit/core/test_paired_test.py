"""Tests that the sequential tests of an exploration keep their false positive rate within its bound."""

from __future__ import annotations

from collections.abc import Callable
from itertools import product
from random import Random

import pytest

from raftchaos.core.evaluation.paired_test import (
    INITIAL_HOLD_E_VALUE,
    SUCCESS_FACTOR,
    PairedSequentialTest,
    e_value_after_failure,
    randomization_e_value,
    rejection_threshold,
)
from raftchaos.core.explore.confirmation import AlphaBudget, PairedTestRunner, PairedTestState
from raftchaos.core.explore.messages import ResponseClass, TrialOutcome
from raftchaos.core.explore.rng import SeededRandom
from raftchaos.core.explore.trial_tracker import Trial
from raftchaos.model.explore.findings import ALPHA, MAX_TOLERATED_FAILURE_SHARE
from raftchaos.records.record import pack, unpack


def test_the_error_budgets_of_all_tests_add_up_to_alpha() -> None:
    assert 0.99 * ALPHA < sum(1 / rejection_threshold(number) for number in range(1, 10_000)) < ALPHA


def test_only_a_released_test_number_is_reused() -> None:
    budget = AlphaBudget()
    assert [budget.take() for _ in range(3)] == [1, 2, 3]
    budget.release(2)
    assert [budget.take() for _ in range(2)] == [2, 4]


def test_a_set_that_always_fails_is_significant_after_the_predicted_number_of_blocks() -> None:
    paired_test = PairedSequentialTest.start(2, 1, 0.01)
    assert paired_test.min_remaining_blocks == 9
    for _ in range(9):
        assert not paired_test.is_significant
        paired_test.observe(True, [False, False])
    assert paired_test.is_significant


def test_the_test_is_futile_if_a_subset_fails_too() -> None:
    paired_test = PairedSequentialTest.start(2, 1, 0.01)
    for _ in range(4):
        paired_test.observe(True, [False, True])
    assert paired_test.is_futile


@pytest.mark.parametrize("error_objective", [0.0, 0.01, 0.3, 1.0])
def test_the_expected_e_value_is_one_for_a_set_that_just_meets_the_objective(error_objective: float) -> None:
    expected = 0.0
    for set_fails, probability in ((True, error_objective), (False, 1 - error_objective)):
        paired_test = PairedSequentialTest.start(1, 1, error_objective)
        paired_test.observe(set_fails, [False])
        expected += probability * sum(paired_test.e_values[0])
    assert expected == pytest.approx(1)


def test_the_mean_randomization_e_value_is_one_for_any_failure_shares() -> None:
    for shares in product((0.0, 0.2, 1.0), repeat=4):
        assert sum(randomization_e_value(shares, fault_period) for fault_period in range(4)) == pytest.approx(4)


def test_the_e_value_for_tolerance_grows_on_average_only_by_its_bounded_increments() -> None:
    increments = [e_value_after_failure(0, failures) for failures in range(1, 10_000)]
    assert INITIAL_HOLD_E_VALUE + sum(increments) < 1
    assert (1 - MAX_TOLERATED_FAILURE_SHARE) * SUCCESS_FACTOR + MAX_TOLERATED_FAILURE_SHARE * (
        e_value_after_failure(1, 1) - increments[0]
    ) == pytest.approx(1)


def _bursts(random: Random) -> Callable[[int], float]:
    shares = [random.choice((0.0, 0.1, 0.5, 1.0)) for _ in range(8)]
    return lambda step: shares[step // 5]


def _confirms_harmless_set(
    seed: int, noise: Callable[[Random], Callable[[int], float]], loss: float, elections: float
) -> bool:
    """Return whether a harmless fault set is confirmed at a significance level of 1/4.

    Failures of the set complete at once, while failures of the control complete late. The set therefore looks worse
    among the completed trials.
    """
    random = Random(seed)
    runner_rng = SeededRandom(seed)
    state = PairedTestState.start("GET /", (0,), 1, False, None, 0.0)
    state.statistic.threshold = 4
    runner = PairedTestRunner(state, runner_rng, 2)
    share = noise(random)
    pending: list[tuple[int, Trial, bool]] = []
    for step in range(40):
        used = random.randint(0, 6)
        for position, trial in enumerate(runner.issue_trials(6)):
            trial.unused = position >= used
            failed = random.random() < share(step)
            pending.append((step + (1 if trial.unused else 4 if failed != bool(trial.faults) else 0), trial, failed))
        is_reported = random.random() >= loss
        for due, trial, failed in pending:
            if due == step:
                trial.closed = True
                trial.outcome = (
                    TrialOutcome(0, ResponseClass(failed), 1.0) if is_reported and not trial.unused else None
                )
        runner.observe_complete_blocks()
        if runner.is_confirmed or runner.is_abandoned:
            break
        if random.random() < elections:
            runner = PairedTestRunner(unpack(pack(runner.state), PairedTestState), runner_rng, 2)
            runner.state.statistic.observe_lost_blocks()
    return runner.is_confirmed


@pytest.mark.parametrize(
    ("noise", "loss", "elections"),
    [(lambda _: lambda step: 0.5, 0.0, 0.0), (_bursts, 0.3, 0.0), (lambda _: lambda step: 0.5, 0.1, 0.4)],
    ids=["failures end out of order", "bursts and lost reports", "elections"],
)
def test_a_harmless_set_is_confirmed_no_more_often_than_the_significance_level(
    noise: Callable[[Random], Callable[[int], float]], loss: float, elections: float
) -> None:
    assert sum(_confirms_harmless_set(seed, noise, loss, elections) for seed in range(100)) <= 100 / 4
