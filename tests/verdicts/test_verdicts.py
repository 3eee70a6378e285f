"""The verdicts of known situations, and of some generated ones, are right."""

from __future__ import annotations

import pytest

from raftchaos.model.reasons.observations import AnswersMissing
from tests.support.reasons import about_seconds, reasons_of_type
from tests.verdicts.known import BY_CHANCE, KNOWN, OPEN, OPEN_SEEDS
from tests.verdicts.oracle import right
from tests.verdicts.play import played
from tests.verdicts.seeds import judged

wrong_today = pytest.mark.xfail(strict=True, reason="the product judges it wrongly")


@pytest.mark.parametrize("name", [pytest.param(one, marks=wrong_today if one in OPEN else ()) for one in KNOWN])
def test_known(name: str) -> None:
    situation, *verdicts = KNOWN[name]
    truth = played(situation)
    assert truth.verdict in verdicts, truth.reason


@pytest.mark.parametrize("name", KNOWN)
def test_the_oracle_knows_what_is_right(name: str) -> None:
    situation, *verdicts = KNOWN[name]
    assert right(played(situation)).verdicts == set(verdicts)


@pytest.mark.parametrize("name", BY_CHANCE)
def test_known_by_its_seed(name: str) -> None:
    seed, truth = BY_CHANCE[name]
    found = judged(seed)
    assert found is not None
    assert found.right.truth.startswith(truth), "the seed draws another situation now"
    assert not found.wrong, found.reason


def test_an_outage_in_which_the_asking_node_is_lost_is_no_hiccup() -> None:
    found = judged(9607644)
    assert found is not None
    (missing,) = reasons_of_type(found.explanation, AnswersMissing)
    assert (missing.gap_ms, missing.errors is not None) == (about_seconds(4), True)


@pytest.mark.parametrize("first", range(1, 161, 40))
def test_generated(first: int) -> None:
    found = [one for seed in range(first, first + 40) if (one := judged(seed))]
    assert [one for one in found if one.wrong != (one.seed in OPEN_SEEDS)] == []
    assert sum(len(one.right.verdicts) > 1 for one in found) <= 8, "the oracle accepts too much"
