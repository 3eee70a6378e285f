"""Tests that a JUnit parser reads the suites as they were given."""

from junitparser import Error, Failure, JUnitXml, Skipped

from raftchaos.common.verdict import Verdict
from raftchaos.reports.junit import STATUS_BY_VERDICT, Case, Result, Status, Suite, render_junit
from tests.support.html import HOSTILE_TEXT


def parsed(*suites: Suite) -> JUnitXml:
    return JUnitXml.fromstring(render_junit(suites).encode())


def test_each_status_has_its_element_and_is_counted() -> None:
    cases = [Case(status.value, "checks", Result(status, "why"), seconds=1) for status in Status]
    root = parsed(Suite(name="shop", cases=cases, seconds=1.5, started_ms=0), Suite(name="cart", cases=cases[1:2]))
    shop, cart = root
    assert {case.name: [(type(result), result.message) for result in case.result] for case in shop} == {
        "passed": [],
        "failure": [(Failure, "why")],
        "error": [(Error, "why")],
        "skipped": [(Skipped, "why")],
    }
    assert {case.classname for case in shop} == {"shop.checks"}
    assert (shop.timestamp, cart.timestamp) == ("1970-01-01T00:00:00", None)
    totals = [(each.tests, each.failures, each.errors, each.skipped, each.time) for each in (shop, cart, root)]
    assert totals == [(4, 1, 1, 1, 1.5), (1, 1, 0, 0, 0), (5, 2, 1, 1, 1.5)]


def test_every_verdict_has_a_status() -> None:
    assert set(STATUS_BY_VERDICT) == set(Verdict)


def test_characters_that_xml_forbids_are_replaced() -> None:
    (suite,) = parsed(Suite(name=HOSTILE_TEXT, cases=[], output_lines=[HOSTILE_TEXT]))
    assert suite.name == HOSTILE_TEXT.replace("\x00", "\ufffd")
