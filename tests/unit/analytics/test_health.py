"""Tests of the health score of a target and of its factors."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftchaos.analytics.health import COMPONENT_SCALES, MIN_HEALTHY_SCORE, compute_health, slowdown_factor

HEALTHY = {
    "availability": 1.0,
    "errors": 0.0,
    "latency": 1.0,
    "slowdown": 1.0,
    "waiting": 0.0,
    "saturation": 0.3,
    "anomalies": 0.0,
    "revert": 0.0,
}


def test_the_weights_are_percentages() -> None:
    assert sum(scale.weight for scale in COMPONENT_SCALES.values()) == 100


def test_a_healthy_target_scores_100_without_deductions() -> None:
    health = compute_health("proxy:cart", HEALTHY)
    assert health is not None
    assert (health.score, health.unmeasured_components) == (100.0, ())
    assert all(factor.impact == 0 for factor in health.factors)


def test_each_component_takes_its_weight_and_penalty_when_it_is_at_its_worst() -> None:
    for name, scale in COMPONENT_SCALES.items():
        health = compute_health("node-1", {**HEALTHY, name: scale.bad})
        assert health is not None
        assert health.score == 100 - scale.weight - scale.penalty
        assert (health.factors[0].component, health.factors[0].impact) == (name, -scale.weight - scale.penalty)


def test_a_service_without_any_successful_response_scores_0() -> None:
    for name in ("availability", "errors"):
        health = compute_health("x", {**HEALTHY, name: COMPONENT_SCALES[name].fatal})
        assert health is not None
        assert (health.score, health.factors[0].impact) == (0.0, -100.0)


@given(st.dictionaries(st.sampled_from(sorted(COMPONENT_SCALES)), st.floats(min_value=0, max_value=100)))
def test_a_service_with_hardly_any_successful_response_scores_near_0(others: dict[str, float]) -> None:
    for name, value in (("availability", 0.02), ("errors", 0.98)):
        health = compute_health("x", {**others, name: value})
        assert health is not None
        assert health.score is not None
        assert health.score < 3


def test_half_of_the_error_budget_costs_half_of_its_weight() -> None:
    scale = COMPONENT_SCALES["errors"]
    health = compute_health("x", {**HEALTHY, "errors": (scale.good + scale.bad) / 2})
    assert health is not None
    assert health.score == 87.5


def score_of(measurements: dict[str, float]) -> float:
    health = compute_health("x", measurements)
    assert health is not None
    assert health.score is not None
    return health.score


def test_a_lasting_slowdown_lowers_the_score_in_proportion() -> None:
    double, triple, quadruple = (score_of({**HEALTHY, "latency": factor, "slowdown": factor}) for factor in (2, 3, 4))
    assert double > MIN_HEALTHY_SCORE > triple
    assert double - triple == pytest.approx(triple - quadruple, abs=0.05)


def test_the_absence_of_a_slowdown_changes_no_score() -> None:
    assert score_of({"errors": 0.05, "latency": 9.0, "slowdown": 1.0}) == score_of({"errors": 0.05, "latency": 9.0})
    assert compute_health("x", {"slowdown": 1.0}) is None


def test_a_few_more_milliseconds_are_no_severe_slowdown() -> None:
    assert slowdown_factor(300, 100) == 3
    assert slowdown_factor(11, 1) == 1.5


def test_unknown_components_are_omitted_and_the_others_weigh_more() -> None:
    health = compute_health("x", {"errors": 0.1, "saturation": 0.2, "anomalies": math.nan})
    assert health is not None
    assert health.score == pytest.approx(100 - 25 / 35 * 100, abs=0.01)
    assert health.unmeasured_components == ("availability", "latency", "slowdown", "waiting", "anomalies", "revert")
    assert sum(factor.weight for factor in health.factors) == pytest.approx(1)
    assert compute_health("x", {}) is None
    assert compute_health("x", {"errors": math.nan}) is None


def test_the_score_of_a_machine_without_traffic_covers_no_service() -> None:
    health = compute_health("x", {"saturation": 0.2, "anomalies": 0.0})
    assert health is not None
    assert (health.score, health.covers_service) == (100, False)
    assert [factor.points for factor in health.factors] == [100.0, 100.0]


@given(st.dictionaries(st.sampled_from(sorted(COMPONENT_SCALES)), st.floats(min_value=-10, max_value=1e9), min_size=1))
def test_the_factors_add_up_to_the_score_exactly(measured: dict[str, float]) -> None:
    health = compute_health("x", {"errors": 0.0, **measured})
    assert health is not None
    assert health.score is not None
    assert round(100 * health.score) == 10_000 + sum(round(100 * factor.impact) for factor in health.factors)
    assert 0 <= health.score <= 100
    assert [factor.impact for factor in health.factors] == sorted(factor.impact for factor in health.factors)


def test_a_busy_host_costs_about_the_same_with_and_without_traffic() -> None:
    host = {"saturation": 1.0, "anomalies": 0.0}
    traffic = {"availability": 1.0, "errors": 0.0, "latency": 1.0, "waiting": 0.0}
    assert compute_health("a", host).score == pytest.approx(compute_health("b", host | traffic).score, abs=1)
