"""The health of a target: sums that come out exactly."""

from __future__ import annotations

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftchaos.core.stats.health import COMPONENT_SCALES, compute_health

WELL = {
    "availability": 1.0,
    "errors": 0.0,
    "latency": 1.0,
    "waiting": 0.0,
    "saturation": 0.3,
    "anomalies": 0.0,
    "revert": 0.0,
}


def test_the_weights_are_percentages() -> None:
    assert sum(scale.weight for scale in COMPONENT_SCALES.values()) == 100


def test_a_target_that_is_well_has_a_hundred_and_nothing_that_takes_from_it() -> None:
    found = compute_health("proxy:cart", WELL)
    assert found is not None
    assert (found.score, found.unknown) == (100.0, ())
    assert all(factor.impact == 0 for factor in found.factors)


def test_each_component_takes_its_weight_when_it_is_at_its_worst() -> None:
    for name, scale in COMPONENT_SCALES.items():
        found = compute_health("node-1", {**WELL, name: scale.bad})
        assert found is not None
        assert found.score == 100 - scale.weight
        assert (found.factors[0].component, found.factors[0].impact) == (name, -scale.weight)


def test_a_service_that_answers_nobody_or_with_errors_only_is_worth_nothing() -> None:
    for name in ("availability", "errors"):
        found = compute_health("x", {**WELL, name: COMPONENT_SCALES[name].fatal})
        assert found is not None
        assert (found.score, found.factors[0].impact) == (0.0, -100.0)


@given(st.dictionaries(st.sampled_from(sorted(COMPONENT_SCALES)), st.floats(min_value=0, max_value=100)))
def test_a_service_that_answers_hardly_anybody_is_near_0_whatever_else_is_known(others: dict[str, float]) -> None:
    for name, value in (("availability", 0.02), ("errors", 0.98)):
        found = compute_health("x", {**others, name: value})
        assert found is not None
        assert found.score is not None
        assert found.score < 3


def test_half_of_the_error_budget_costs_half_of_its_weight() -> None:
    scale = COMPONENT_SCALES["errors"]
    found = compute_health("x", {**WELL, "errors": (scale.good + scale.bad) / 2})
    assert found is not None
    assert found.score == 87.5


def test_what_nobody_can_tell_is_left_out_and_the_others_weigh_more() -> None:
    found = compute_health("x", {"errors": 0.1, "saturation": 0.2, "anomalies": math.nan})
    assert found is not None
    assert found.score == pytest.approx(100 - 25 / 35 * 100, abs=0.01)
    assert found.unknown == ("availability", "latency", "waiting", "anomalies", "revert")
    assert sum(factor.weight for factor in found.factors) == pytest.approx(1)
    assert compute_health("x", {}) is None
    assert compute_health("x", {"errors": math.nan}) is None


def test_a_machine_on_which_nobody_was_served_has_no_score_however_empty_it_is() -> None:
    found = compute_health("x", {"saturation": 0.2, "anomalies": 0.0})
    assert found is not None
    assert found.score is None
    assert [factor.points for factor in found.factors] == [100.0, 100.0]


@given(st.dictionaries(st.sampled_from(sorted(COMPONENT_SCALES)), st.floats(min_value=-10, max_value=1e9), min_size=1))
def test_the_factors_add_up_to_the_score_exactly(measured: dict[str, float]) -> None:
    found = compute_health("x", {"errors": 0.0, **measured})
    assert found is not None
    assert found.score is not None
    assert round(100 * found.score) == 10_000 + sum(round(100 * factor.impact) for factor in found.factors)
    assert 0 <= found.score <= 100
    assert [factor.impact for factor in found.factors] == sorted(factor.impact for factor in found.factors)
