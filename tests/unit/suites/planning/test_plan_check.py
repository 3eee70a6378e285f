"""Tests of the checks that refuse a suite whose cells could never run."""

import re
from typing import Any

import pytest

from raftchaos.common.errors import InvalidDocument, UsageError
from raftchaos.experiments.suite_plan import MAX_SUITE_CELLS
from raftchaos.suites.planning.plan_check import check_cells, check_settings
from raftchaos.suites.planning.suite_cells import suite_cells
from tests.support.service_maps import APPLICATION, seen_service
from tests.support.suite_specs import listing, suite_with

AUDIT = {"url": "http://shop.example/{record}", "read": "/done"}
MANY_REQUESTS = [{"name": f"page-{number}", "path": f"/{number}"} for number in range(30)]


@pytest.mark.parametrize(
    "fields",
    [
        {"application": APPLICATION | {"headers": {"Authorization": "Bearer hunter2"}}},
        {"audit": AUDIT | {"headers": {"Authorization": "Bearer hunter2"}}},
        {"audit": AUDIT | {"read": "ftp://shop.example"}},
        {"application": APPLICATION | {"requests": MANY_REQUESTS}},
    ],
)
def test_settings_that_make_no_valid_experiment_are_refused_at_their_service(fields: dict[str, Any]) -> None:
    valid = {"dependencies": "db", "application": APPLICATION, "audit": AUDIT}
    check_settings(suite_with(services={"shop": valid}), "suite.yaml")
    with pytest.raises(InvalidDocument, match=r"spec\.services\.mail") as caught:
        check_settings(suite_with(services={"shop": valid, "mail": valid | fields}), "suite.yaml")
    assert "hunter2" not in str(caught.value)


def test_a_suite_holds_its_maximum_of_cells_and_no_more() -> None:
    suite = suite_with(services=listing("shop db"))
    cell, *_ = suite_cells(suite, {}, {})
    check_cells(suite, [cell] * MAX_SUITE_CELLS)
    with pytest.raises(UsageError, match="2,001 cells"):
        check_cells(suite, [cell] * (MAX_SUITE_CELLS + 1))


def test_a_window_that_is_too_short_is_refused_with_one_that_fits() -> None:
    suite = suite_with(services=listing("shop db"), windowSeconds=100)
    cells = suite_cells(suite, {}, {})
    with pytest.raises(UsageError, match="shop-db-down") as caught:
        check_cells(suite, cells)
    (seconds,) = re.findall(r"\d+", str(caught.value.hint))
    check_cells(suite_with(services=listing("shop db"), windowSeconds=int(seconds)), cells)


def test_a_loopback_check_needs_a_node_if_the_services_run_on_different_ones() -> None:
    def check(mail_node: str, **fields: str) -> None:
        suite = suite_with(services=listing("shop db", "mail db", "unseen db"), checks=[fields])
        seen = {"shop": seen_service("shop", "a"), "mail": seen_service("mail", mail_node)}
        check_cells(suite, suite_cells(suite, seen, {}))

    check("a", url="http://localhost/")
    check("b", url="http://localhost/", node="a")
    check("b", url="http://shop.example/")
    with pytest.raises(UsageError, match="requests localhost, but the services run on different nodes"):
        check("b", url="http://localhost/")
