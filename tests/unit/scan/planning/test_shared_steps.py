"""Tests of the evidence for which two steps count as the same."""

from dataclasses import replace
from typing import Any

import pytest

from raftchaos.proxy.results.calls import Assignment, ValueKind
from raftchaos.scan.model.content import StableContent
from raftchaos.scan.model.profiles import RequestKind, RequestProfile
from raftchaos.scan.planning.shared_steps import same_steps
from tests.support.scan_traces import call, good, profile


def step(name: str, flow: str, *calls: str, statement: str = "", **fields: Any) -> RequestProfile:
    learned = profile(name, [call("postgresql", each, statement=statement) for each in calls])
    return replace(learned, **{"kind": RequestKind.STEP, "flow": flow, "is_users_step": True, **fields})


def with_stock(stocking: RequestProfile, amount: str) -> RequestProfile:
    values = frozenset({Assignment("stock", ValueKind.NUMBER, amount)})
    return replace(stocking, effect=(replace(stocking.effect[0], fixed_values=values),))


FIRST = step("POST /users", "a", "INSERT users")


def test_a_step_with_the_same_route_and_behavior_is_shared() -> None:
    assert same_steps(step("POST /users (2)", "b", "INSERT users"), [FIRST]) == [FIRST]


@pytest.mark.parametrize(
    "second",
    [
        pytest.param(step("POST /guests", "b", "INSERT users"), id="route"),
        pytest.param(step("POST /users (2)", "a", "INSERT users"), id="same flow"),
        pytest.param(step("POST /users (2)", "b", "INSERT users", "INSERT roles"), id="calls"),
        pytest.param(
            step("POST /users (2)", "b", "INSERT users", statement="INSERT INTO users (role)"), id="statement"
        ),
        pytest.param(step("POST /users (2)", "b", "INSERT users", outcome=good(202)), id="status"),
        pytest.param(step("POST /users (2)", "b", "INSERT users", has_delivery_id=True), id="idempotency key"),
        pytest.param(step("POST /users (2)", "b", "INSERT users", kind=RequestKind.STANDALONE), id="more trials"),
        pytest.param(step("POST /users (2)", "b", "INSERT users", is_users_step=False), id="from OpenAPI"),
        pytest.param(
            step("POST /users (2)", "b", "INSERT users", content=StableContent(filled_paths=frozenset({"$.role"}))),
            id="response",
        ),
    ],
)
def test_a_step_that_differs_is_not_shared(second: RequestProfile) -> None:
    assert not same_steps(second, [FIRST])


@pytest.mark.parametrize(("name", "is_shared"), [("POST /buy", False), ("GET /items", True)])
def test_only_a_read_is_shared_after_different_writes(name: str, is_shared: bool) -> None:
    earlier = [
        with_stock(step("POST /items", "a", "INSERT items"), "hundred"),
        step(name, "a", "SELECT items"),
        with_stock(step("POST /items (2)", "b", "INSERT items"), "one"),
    ]

    assert bool(same_steps(step(f"{name} (2)", "b", "SELECT items"), earlier)) is is_shared
