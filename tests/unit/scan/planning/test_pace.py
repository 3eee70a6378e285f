"""Tests of the estimate of a scan's remaining time."""

import pytest

from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.pace import Cost, Pace, request_cost
from tests.support.scan_traces import call, knowledge_of, profile

GUESSES = {Impact.SINGLE_FAILURE: 0.1, Impact.LASTING_FAILURE: 0.1, Impact.HELD_CALL: 10.0}


def trials(impact: Impact, count: int) -> list[Trial]:
    return [Trial(f"GET /{impact}/{number}", "redis", (), impact) for number in range(count)]


@pytest.fixture
def pace() -> Pace[Trial]:
    return Pace(lambda trial: Cost(trial.impact, GUESSES[trial.impact]), lambda trial: False)


def test_measurements_correct_only_the_guesses_of_their_own_kind(pace: Pace[Trial]) -> None:
    for trial in trials(Impact.SINGLE_FAILURE, 100):
        pace.note([trial], 0.5)
    assert pace.seconds_for(trials(Impact.SINGLE_FAILURE, 10)) == pytest.approx(5.0, rel=0.02)
    assert pace.seconds_for(trials(Impact.HELD_CALL, 2)) == 20.0


def test_one_trial_that_meets_a_restart_weighs_little_but_a_slow_kind_is_learned(pace: Pace[Trial]) -> None:
    pending = trials(Impact.SINGLE_FAILURE, 100)
    pace.note(pending[:1], 60.0)
    assert pace.seconds_for(pending) < 60.0
    for trial in pending:
        pace.note([trial], 60.0)
    assert pace.seconds_for(pending) == pytest.approx(6000.0, rel=0.05)


def test_trials_that_overlap_or_need_no_run_lower_the_estimate(pace: Pace[Trial]) -> None:
    pace.note(trials(Impact.HELD_CALL, 9), 10.0)
    pace.note(trials(Impact.LASTING_FAILURE, 9), 0.0)
    assert pace.seconds_for(trials(Impact.HELD_CALL, 10)) == pytest.approx(20.0)
    assert pace.seconds_for(trials(Impact.LASTING_FAILURE, 100)) == pytest.approx(1.0)


def test_slow_trials_that_will_be_skipped_do_not_count() -> None:
    pending = trials(Impact.HELD_CALL, 10)
    assert Pace[Trial](lambda trial: Cost(None, 10.0), lambda trial: trial in pending[2:]).seconds_for(pending) == 20.0
    assert Pace[Trial](lambda trial: Cost(None, 10.0, 3), lambda trial: False).seconds_for(pending) == 30.0


def test_a_trial_is_expected_to_take_its_waits_in_addition_to_its_sends() -> None:
    cart = profile("GET /cart", [call("redis", "GET")])
    knowledge = knowledge_of(cart)
    hang = faults.hang(cart, "redis")

    without_wait = request_cost(hang, knowledge, waiting_seconds=0.0).seconds
    assert 0 < without_wait < knowledge.settings.timeout_seconds
    assert request_cost(hang, knowledge, waiting_seconds=10.0).seconds == pytest.approx(without_wait + 10.0)


def test_a_kind_that_has_not_run_is_expected_to_send_as_slowly_as_the_others() -> None:
    def cost_of(trial: Trial) -> Cost:
        waiting_seconds = 10.0 if trial.impact is Impact.HELD_CALL else 0.0
        return Cost(trial.impact, 0.1 + waiting_seconds, send_seconds=0.1)

    pace = Pace(cost_of, lambda trial: False)
    for trial in trials(Impact.SINGLE_FAILURE, 100):
        pace.note([trial], 0.5)
    assert pace.seconds_for(trials(Impact.OUTAGE, 10)) == pytest.approx(5.0, rel=0.02)
    assert pace.seconds_for(trials(Impact.HELD_CALL, 1)) == pytest.approx(10.5, rel=0.02)
