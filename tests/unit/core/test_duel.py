"""The bets of the search are fair: where nothing is to be found, they win at most as often as they say."""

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


def test_the_risks_of_all_duels_add_up_to_that_of_the_search() -> None:
    assert 0.99 * ALPHA < sum(1 / rejection_threshold(number) for number in range(1, 10_000)) < ALPHA


def test_only_a_duel_that_has_won_passes_its_risk_on() -> None:
    numbers = AlphaBudget()
    assert [numbers.take() for _ in range(3)] == [1, 2, 3]
    numbers.release(2)
    assert [numbers.take() for _ in range(2)] == [2, 4]


def test_a_set_that_always_fails_wins_after_as_many_blocks_as_it_said() -> None:
    duel = PairedSequentialTest.start(2, 1, 0.01)
    assert duel.min_remaining_blocks == 9
    for _ in range(9):
        assert not duel.is_significant
        duel.observe(True, [False, False])
    assert duel.is_significant


def test_a_set_loses_if_a_smaller_one_fails_too() -> None:
    duel = PairedSequentialTest.start(2, 1, 0.01)
    for _ in range(4):
        duel.observe(True, [False, True])
    assert duel.is_futile


@pytest.mark.parametrize("promise", [0.0, 0.01, 0.3, 1.0])
def test_a_set_that_fails_as_much_as_is_promised_gains_nothing(promise: float) -> None:
    expected = 0.0
    for whole, chance in ((True, promise), (False, 1 - promise)):
        duel = PairedSequentialTest.start(1, 1, promise)
        duel.observe(whole, [False])
        expected += chance * sum(duel.e_values[0])
    assert expected == pytest.approx(1)


def test_a_lineup_gains_nothing_whatever_the_periods_were_like() -> None:
    for shares in product((0.0, 0.2, 1.0), repeat=4):
        assert sum(randomization_e_value(shares, drawn) for drawn in range(4)) == pytest.approx(4)


def test_the_bet_that_a_set_holds_gains_only_what_is_paid_in() -> None:
    paid = [e_value_after_failure(0, failures) for failures in range(1, 10_000)]
    assert INITIAL_HOLD_E_VALUE + sum(paid) < 1
    assert (1 - MAX_TOLERATED_FAILURE_SHARE) * SUCCESS_FACTOR + MAX_TOLERATED_FAILURE_SHARE * (
        e_value_after_failure(1, 1) - paid[0]
    ) == pytest.approx(1)


def _bursts(random: Random) -> Callable[[int], float]:
    shares = [random.choice((0.0, 0.1, 0.5, 1.0)) for _ in range(8)]
    return lambda step: shares[step // 5]


def _fought(seed: int, noise: Callable[[Random], Callable[[int], float]], loss: float, elections: float) -> bool:
    """Whether a set that changes nothing wins with a risk of a quarter. Its failures end at once, those beside it late,
    so that it leads among what has ended."""
    random = Random(seed)
    chance = SeededRandom(seed)
    standing = PairedTestState.start("GET /", (0,), 1, False, None, 0.0)
    standing.statistic.threshold = 4
    contest = PairedTestRunner(standing, chance, 2)
    share = noise(random)
    out: list[tuple[int, Trial, bool]] = []
    for step in range(40):
        used = random.randint(0, 6)
        for place, dealt in enumerate(contest.issue_trials(6)):
            dealt.unused = place >= used
            failed = random.random() < share(step)
            out.append((step + (1 if dealt.unused else 4 if failed != bool(dealt.faults) else 0), dealt, failed))
        heard = random.random() >= loss
        for due, dealt, failed in out:
            if due == step:
                dealt.closed = True
                dealt.outcome = TrialOutcome(0, ResponseClass(failed), 1.0) if heard and not dealt.unused else None
        contest.observe_complete_blocks()
        if contest.is_confirmed or contest.is_abandoned:
            break
        if random.random() < elections:
            contest = PairedTestRunner(unpack(pack(contest.state), PairedTestState), chance, 2)
            contest.state.statistic.interrupt()
    return contest.is_confirmed


@pytest.mark.parametrize(
    ("noise", "loss", "elections"),
    [(lambda _: lambda step: 0.5, 0.0, 0.0), (_bursts, 0.3, 0.0), (lambda _: lambda step: 0.5, 0.1, 0.4)],
    ids=["failures end out of order", "bursts and lost reports", "elections"],
)
def test_a_set_that_changes_nothing_wins_no_more_often_than_its_risk(
    noise: Callable[[Random], Callable[[int], float]], loss: float, elections: float
) -> None:
    assert sum(_fought(seed, noise, loss, elections) for seed in range(100)) <= 100 / 4
