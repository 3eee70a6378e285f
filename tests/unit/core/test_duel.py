"""The bets of the search are fair: where nothing is to be found, they win at most as often as they say."""

from __future__ import annotations

from collections.abc import Callable
from itertools import product
from random import Random

import pytest

from raftchaos.core.exploring.chance import Chance
from raftchaos.core.exploring.contests import Contest, Numbers, Standing
from raftchaos.core.exploring.table import Dealt
from raftchaos.core.judging.duel import FIRST_MONEY, GOOD, Duel, after_failure, enough, lineup
from raftchaos.core.tickets import Ended, Result
from raftchaos.model.weak_spots import HELD, RISK
from raftchaos.records.record import pack, unpack


def test_the_risks_of_all_duels_add_up_to_that_of_the_search() -> None:
    assert 0.99 * RISK < sum(1 / enough(number) for number in range(1, 10_000)) < RISK


def test_only_a_duel_that_has_won_passes_its_risk_on() -> None:
    numbers = Numbers()
    assert [numbers.take() for _ in range(3)] == [1, 2, 3]
    numbers.give_back(2)
    assert [numbers.take() for _ in range(2)] == [2, 4]


def test_a_set_that_always_fails_wins_after_as_many_blocks_as_it_said() -> None:
    duel = Duel.begin(2, 1, 0.01)
    assert duel.needed == 9
    for _ in range(9):
        assert not duel.won
        duel.see(True, [False, False])
    assert duel.won


def test_a_set_loses_if_a_smaller_one_fails_too() -> None:
    duel = Duel.begin(2, 1, 0.01)
    for _ in range(4):
        duel.see(True, [False, True])
    assert duel.lost


@pytest.mark.parametrize("promise", [0.0, 0.01, 0.3, 1.0])
def test_a_set_that_fails_as_much_as_is_promised_gains_nothing(promise: float) -> None:
    expected = 0.0
    for whole, chance in ((True, promise), (False, 1 - promise)):
        duel = Duel.begin(1, 1, promise)
        duel.see(whole, [False])
        expected += chance * sum(duel.money[0])
    assert expected == pytest.approx(1)


def test_a_lineup_gains_nothing_whatever_the_periods_were_like() -> None:
    for shares in product((0.0, 0.2, 1.0), repeat=4):
        assert sum(lineup(shares, drawn) for drawn in range(4)) == pytest.approx(4)


def test_the_bet_that_a_set_holds_gains_only_what_is_paid_in() -> None:
    paid = [after_failure(0, failures) for failures in range(1, 10_000)]
    assert FIRST_MONEY + sum(paid) < 1
    assert (1 - HELD) * GOOD + HELD * (after_failure(1, 1) - paid[0]) == pytest.approx(1)


def _bursts(random: Random) -> Callable[[int], float]:
    shares = [random.choice((0.0, 0.1, 0.5, 1.0)) for _ in range(8)]
    return lambda step: shares[step // 5]


def _fought(seed: int, noise: Callable[[Random], Callable[[int], float]], loss: float, elections: float) -> bool:
    """Whether a set that changes nothing wins with a risk of a quarter. Its failures end at once, those beside it late,
    so that it leads among what has ended."""
    random, chance = Random(seed), Chance(seed)
    standing = Standing.begin("GET /", (0,), 1, False, None, 0.0)
    standing.duel.enough = 4
    contest, share = Contest(standing, chance, 2), noise(random)
    out: list[tuple[int, Dealt, bool]] = []
    for step in range(40):
        used = random.randint(0, 6)
        for place, dealt in enumerate(contest.tickets(6)):
            dealt.unused = place >= used
            failed = random.random() < share(step)
            out.append((step + (1 if dealt.unused else 4 if failed != bool(dealt.faults) else 0), dealt, failed))
        heard = random.random() >= loss
        for due, dealt, failed in out:
            if due == step:
                dealt.closed = True
                dealt.ended = Ended(0, Result(failed), 1.0) if heard and not dealt.unused else None
        contest.count()
        if contest.won or contest.lost:
            break
        if random.random() < elections:
            contest = Contest(unpack(pack(contest.standing), Standing), chance, 2)
            contest.standing.duel.interrupt()
    return contest.won


@pytest.mark.parametrize(
    ("noise", "loss", "elections"),
    [(lambda _: lambda step: 0.5, 0.0, 0.0), (_bursts, 0.3, 0.0), (lambda _: lambda step: 0.5, 0.1, 0.4)],
    ids=["failures end out of order", "bursts and lost reports", "elections"],
)
def test_a_set_that_changes_nothing_wins_no_more_often_than_its_risk(
    noise: Callable[[Random], Callable[[int], float]], loss: float, elections: float
) -> None:
    assert sum(_fought(seed, noise, loss, elections) for seed in range(100)) <= 100 / 4
