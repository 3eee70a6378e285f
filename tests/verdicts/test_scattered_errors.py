"""Tests that the verdict on errors that are scattered over a short step depends little on chance."""

from collections import Counter
from dataclasses import replace

import pytest

from tests.verdicts.oracle import FAILED, PASSED
from tests.verdicts.play import simulate
from tests.verdicts.services import ERRORS, Service
from tests.verdicts.situations import Probe, Situation, Step

SEEDS = range(20)


def situation_with_errors(share: float, *, states_interval: bool = False) -> Situation:
    """Return a step of 20 seconds under which this share of the requests fails, against a limit of 5%."""
    probe = Probe(states_interval=states_interval)
    return Situation(Service(under=ERRORS, share=share), probes=(probe,), steps=(Step(seconds=20),))


def count_verdicts(share: float) -> Counter[str]:
    return Counter(simulate(situation_with_errors(share), seed).verdict for seed in SEEDS)


@pytest.mark.simulation
def test_rare_errors_pass() -> None:
    verdicts = count_verdicts(0.01)
    assert verdicts[FAILED] == 0
    assert verdicts[PASSED] >= 18


@pytest.mark.simulation
def test_errors_above_the_limit_pass_only_if_hardly_any_was_seen() -> None:
    for seed in SEEDS:
        truth = simulate(situation_with_errors(0.12), seed)
        failure_count = sum(response.status != 200 for response in [*truth.seen(0), *truth.extra_responses[0]])
        assert truth.verdict != PASSED or failure_count <= 3, seed


def test_a_fault_that_affects_calls_at_random_is_checked_often_from_its_start() -> None:
    harmless = situation_with_errors(0)
    assert not simulate(harmless).extra_responses[0]
    truth = simulate(replace(harmless, steps=(Step(seconds=20, probability=0.12),)))
    assert truth.verdict == PASSED
    assert len(truth.extra_responses[0]) >= 60
    assert not simulate(replace(harmless, steps=(Step(seconds=60, probability=0.12),))).extra_responses[0]


@pytest.mark.simulation
def test_frequent_errors_fail() -> None:
    verdicts = count_verdicts(0.3)
    assert verdicts[PASSED] == 0
    assert verdicts[FAILED] >= 18


def test_a_stated_interval_is_kept() -> None:
    assert not any(simulate(situation_with_errors(0.3, states_interval=True)).extra_responses.values())
