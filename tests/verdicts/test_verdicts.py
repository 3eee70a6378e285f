"""Tests that the regression cases and a range of generated situations get the right verdicts."""

import pytest

from raftchaos.experiments.reasons.observations import ResultsMissing
from tests.support.reasons import about_seconds, reasons_of_type
from tests.verdicts.drawing import PHASES, generate_situation
from tests.verdicts.known import OPEN, OPEN_SEEDS, REGRESSIONS, SEED_REGRESSIONS
from tests.verdicts.oracle import expected_verdicts
from tests.verdicts.play import simulate
from tests.verdicts.seeds import evaluate_seed
from tests.verdicts.shrinking import format_situation, shrink

QUICK_SEEDS = (59, 62, 64, 78, 84, 102, 111, 146, 153)
"""The generated situations that `make test` checks. They reach code that the written cases do not."""

# This marks a case that is known to be judged wrongly. It is strict, so a fix must also remove the mark.
known_bug = pytest.mark.xfail(strict=True, reason="the product judges it wrongly")


@pytest.mark.parametrize("name", REGRESSIONS)
def test_a_regression_case_gets_a_right_verdict(name: str, request: pytest.FixtureRequest) -> None:
    situation, *verdicts = REGRESSIONS[name]
    truth = simulate(situation, has_jitter=False)
    assert expected_verdicts(truth).verdicts == set(verdicts), "the oracle disagrees with the case"
    if name in OPEN:
        request.applymarker(known_bug)  # Only now, so that it does not excuse the oracle.
    assert truth.verdict in verdicts, truth.reason


@pytest.mark.parametrize("name", SEED_REGRESSIONS)
def test_a_regression_seed_gets_a_right_verdict(name: str) -> None:
    seed, truth = SEED_REGRESSIONS[name]
    outcome = evaluate_seed(seed, has_jitter=False)
    assert outcome is not None
    assert outcome.expectation.truth.startswith(truth), "the seed draws another situation now"
    assert not outcome.wrong, outcome.reason


def test_an_outage_in_which_the_asking_node_is_lost_is_no_hiccup() -> None:
    outcome = evaluate_seed(9607644, has_jitter=False)
    assert outcome is not None
    (missing,) = reasons_of_type(outcome.explanation, ResultsMissing)
    assert (missing.gap_ms, missing.errors is not None) == (about_seconds(4), True)


def check_seed(seed: int, leader_killed: str = "") -> None:
    """Print the outcome of a seed. If its verdict is wrong, fail with the simplest situation that has this error."""
    outcome = evaluate_seed(seed, leader_killed)
    if outcome is None:
        return
    situation = generate_situation(seed, leader_killed)
    print(format_situation(situation), outcome.expectation.truth, f"{outcome.verdict}: {outcome.reason}", sep="\n")
    if seed in OPEN_SEEDS and not leader_killed:
        assert outcome.wrong, "the verdict is right now, so remove the seed from OPEN_SEEDS"
    elif outcome.wrong:
        pytest.fail(f"wrongly {outcome.verdict}, as is {format_situation(shrink(situation, seed))}")


@pytest.mark.seeds(QUICK_SEEDS)
def test_a_generated_situation_gets_a_right_verdict(seed: int) -> None:
    check_seed(seed)


@pytest.mark.simulation
@pytest.mark.seeds(range(1, 4))
@pytest.mark.parametrize("phase", PHASES)
def test_the_verdict_is_right_although_the_leader_is_killed(seed: int, phase: str) -> None:
    check_seed(seed, phase)


@pytest.mark.simulation
@pytest.mark.parametrize("first", range(1, 161, 40))
def test_generated_situations_get_right_verdicts(first: int) -> None:
    outcomes = [outcome for seed in range(first, first + 40) if (outcome := evaluate_seed(seed))]
    assert [outcome for outcome in outcomes if outcome.wrong != (outcome.seed in OPEN_SEEDS)] == []
    assert sum(len(outcome.expectation.verdicts) > 1 for outcome in outcomes) <= 8, "the oracle accepts too much"
