"""Tests of what a suite's faults can harm, and of what its verdicts depend on."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.common.identity.impersonation import Confinement, Impersonation
from raftchaos.experiments.suites import ResolvedSuite
from raftchaos.experiments.validation.loader import parse_submission
from raftchaos.suites.planning.discovery_memory import SeenSystem, remember
from raftchaos.suites.planning.scope import Scope, suite_scope
from raftchaos.suites.planning.suite_cells import cell_document, suite_cells
from tests.support.core.suite_cluster import planned_suite, suite_of, system_of

SHOP = {"shop": ["db"]}


def scope_in(calls: dict[str, list[str]], suite: ResolvedSuite) -> Scope | None:
    seen = remember({}, system_of(calls), 0)
    return suite_scope(suite, suite_cells(suite, seen, {}), SeenSystem(seen))


def handwritten(**changes: Any) -> ResolvedSuite:
    """Return a suite with the printed file of a planned cell, after some changes to its spec."""
    cell = suite_cells(planned_suite(SHOP), remember({}, system_of(SHOP), 0), {})[0]
    document = cell_document(cell)
    document["spec"] |= changes
    return suite_of(parse_submission(document, "cell.yaml"))


@pytest.mark.parametrize("suite", [planned_suite(SHOP), handwritten()], ids=["planned", "handwritten"])
def test_a_scope_has_the_callers_up_to_the_front_and_all_that_they_need(suite: ResolvedSuite) -> None:
    calls = {**SHOP, "edge": ["front"], "front": ["shop", "search"], "search": ["index"], "mail": ["queue"]}
    assert scope_in(calls, suite) == {"edge", "front", "shop", "db", "search", "index"}


def test_the_other_clients_of_a_dependency_count_only_if_that_is_restarted() -> None:
    calls = {**SHOP, "mail": ["db", "queue"]}
    assert scope_in(calls, planned_suite(SHOP)) == {"shop", "db"}
    assert scope_in(calls, planned_suite(SHOP, allow=["restartDependency"])) == {"shop", "db", "mail", "queue"}


def test_the_platform_joins_no_suites_unless_one_tests_it() -> None:
    calls = {"shop": ["db", "dnsmasq"], "mail": ["dnsmasq"], "prometheus": ["shop", "mail"]}
    assert scope_in(calls, planned_suite(SHOP)) == {"shop", "db"}
    assert "dnsmasq" in scope_in(calls, planned_suite({"shop": ["dnsmasq"]}))


@pytest.mark.parametrize(
    ("url", "parts"),
    [
        ("https://Front.example/cart", {"front.example:443"}),
        ("http://127.0.0.1:8080/", {"localhost:8080"}),
        ("http://mail/health", {"mail:80", "mail", "queue"}),
    ],
)
def test_a_check_adds_its_server_however_it_is_declared(url: str, parts: set[str]) -> None:
    application = {"baseUrl": url.rpartition("/")[0], "requests": [{"name": "page", "path": "/"}]}
    suites = [
        planned_suite(SHOP, checks=[{"url": url}]),
        planned_suite({"shop": {"dependencies": ["db"], "application": application}}),
        handwritten(steadyState=[{"name": "page", "type": "http", "parameters": {"url": url}}]),
    ]
    assert [scope_in({**SHOP, "mail": ["queue"]}, suite) for suite in suites] == [{"shop", "db", *parts}] * 3


@pytest.mark.parametrize(
    "suite",
    [
        planned_suite({"unseen": ["db"]}),
        planned_suite({"shop": {"dependencies": ["db"], "objectives": ["errors"]}}),
        replace(planned_suite(SHOP), impersonation=Impersonation(confinement=Confinement(("",), max_pods=1))),
        suite_of("shop-db-slow"),
        handwritten(safety={"maxNodes": 1}),
        handwritten(steps=[{"name": "busy", "scenario": "cpu_load", "durationSeconds": 5}]),
    ],
    ids=["unseen service", "metric", "operator's limit", "fault in a proxy", "blast radius", "stress"],
)
def test_a_suite_that_may_reach_anything_has_no_scope(suite: ResolvedSuite) -> None:
    assert scope_in(SHOP, suite) is None
