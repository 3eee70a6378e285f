"""Whether an attempt has met the state of a clean run, as far as its calls show."""

import pytest
from msgspec.structs import replace

from raftchaos.proxy.results.calls import CallOutcome
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.profiles import Background
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.paths import follows_path
from tests.support.request_pairs import OPEN, step
from tests.support.scan_traces import RESET, bad, call, good, in_sequence, interrupted, profile

USER = call("postgresql", "SELECT users")
CART = call("postgresql", "SELECT carts")
CLAIM = call("postgresql", "UPDATE coupons", rows_changed=1)
ORDER = call("postgresql", "INSERT orders", rows_changed=1)
CHECKOUT = profile("POST /checkout", [USER, CART, CLAIM, ORDER])


@pytest.mark.parametrize(
    ("earlier_calls", "expected"),
    [
        pytest.param([USER, CART, CLAIM], True, id="the usual calls"),
        pytest.param([CART, USER, CLAIM], True, id="concurrent reads in another order"),
        pytest.param([USER, call("postgresql", "SELECT settings"), CART, CLAIM], True, id="a cache is filled"),
        pytest.param([USER, CLAIM], False, id="a read is missing"),
        pytest.param([USER, CART, CART, CLAIM], False, id="a read is repeated"),
        pytest.param([USER, CART, replace(CLAIM, rows_changed=0)], False, id="a write changes nothing"),
        pytest.param([USER, CART, replace(CLAIM, outcome=CallOutcome.ERROR)], False, id="a write is rejected"),
    ],
)
def test_the_calls_before_the_fault_must_be_those_of_a_clean_run(earlier_calls, expected):
    history = interrupted(CHECKOUT, [*earlier_calls, replace(ORDER, **RESET)], bad())
    assert follows_path(history, CHECKOUT, Background()) is expected


def test_a_call_that_the_idle_service_makes_too_is_not_part_of_the_path():
    history = interrupted(CHECKOUT, [USER, CART, CART, CLAIM, replace(ORDER, **RESET)], bad())
    assert follows_path(history, CHECKOUT, Background((CART,)))


@pytest.mark.parametrize(
    ("calls", "outcome", "expected"),
    [
        ([USER, CART, CLAIM, ORDER], good(), True),
        ([USER, CART], good(), False),
        ([USER, CART, CLAIM, ORDER], bad(), False),
    ],
)
def test_an_attempt_that_has_met_no_fault_must_succeed_with_all_calls(calls, outcome, expected):
    (trial,) = faults.resets(CHECKOUT, CHECKOUT.calls[-1])
    history = History(trial, outcome, 1.0, took_effect=False, calls=in_sequence(calls))
    assert follows_path(history, CHECKOUT, Background()) is expected


@pytest.mark.parametrize(("name", "expected"), [("SET", True), ("INCR", False)])
def test_a_cache_beside_a_database_may_get_further_calls_if_they_are_idempotent(name, expected):
    write = call("redis", name)
    request = profile("POST /checkout", [USER, write, ORDER])
    history = interrupted(request, [USER, write, write, replace(ORDER, **RESET)], bad())
    assert follows_path(history, request, Background()) is expected


@pytest.mark.parametrize(("connection", "expected"), [(USER.connection, False), (99, True)])
def test_a_call_on_a_further_connection_after_a_job_may_be_a_workers_and_come_later(connection, expected):
    job = call("redis", "LPUSH", connection=50)
    request = profile("POST /checkout", [USER, job, replace(CART, connection=connection), ORDER])
    history = interrupted(request, [USER, job, replace(ORDER, **RESET)], bad())
    assert follows_path(history, request, Background()) is expected


@pytest.mark.parametrize(("further_assignment", "expected"), [("", True), (", uses = 1", False)])
def test_an_update_that_only_sets_a_time_may_be_missing(further_assignment, expected):
    update = f"UPDATE tokens SET last_used = '2020-01-01 12:00:00'{further_assignment} WHERE id = 1"
    request = step("POST /checkout", f"{update}; {OPEN}")
    _, insert = request.last_calls
    history = interrupted(request, [replace(insert, **RESET)], bad())
    assert follows_path(history, request, Background()) is expected
