"""The summary of a suite run, and its report in each format."""

import json
from typing import Any
from xml.etree import ElementTree as XML

import pytest
from msgspec.structs import replace

from raftchaos.client.messages.suite_summary import ChangeKind
from raftchaos.client.messages.suites import OtherExperiment, SuiteRunView
from raftchaos.cluster.state_machine.commands import CancelSuiteRun
from raftchaos.common.errors import Refused
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import CellFinding, CellOutcome, Harm
from raftchaos.experiments.suites import StopReason, SuiteCounts
from raftchaos.reports.formats import FORMATS
from raftchaos.suites.report import labels, summary_text
from raftchaos.suites.report.formats import render_suite_run
from tests.support.core.suite_cluster import BREAKS, FAILS, SuiteCluster, suite_of
from tests.support.report.suite_runs import CELLS, WEEKLY_RUN, cell, failed, recovered, view_of

SUMMARY = WEEKLY_RUN.summary


def junit_cases(view: SuiteRunView) -> dict[str, str]:
    """Return the status of each test case by its name."""
    root = XML.fromstring(render_suite_run(view, "junit"))
    return {case.attrib["name"]: next((child.tag for child in case), "passed") for case in root.iter("testcase")}


def test_the_share_counts_only_the_cells_that_apply_and_have_a_current_result() -> None:
    assert SUMMARY.passed_share == 17 / 24
    assert summary_text.describe_counts(WEEKLY_RUN.counts) == (
        "17 of 24 tests passed (70\xa0%). 5 failed, 1 failed as accepted, 1 inconclusive. "
        "Not counted: 1 not run, 1 did not apply, 2 gone."
    )
    assert summary_text.describe_counts(SuiteCounts(passed=9, outdated=3, weaker=1, refreshed=2)) == (
        "9 of 9 tests passed (100\xa0%). 1 became weaker. Not counted: 3 outdated. "
        "This run had 2 tests, and the other results are older."
    )
    assert summary_text.describe_counts(SuiteCounts(passed=9, refreshed=0)).startswith(
        "No test has run. By the earlier"
    )
    assert summary_text.describe_counts(SuiteCounts(outdated=9, refreshed=0)) == "No test has run."
    assert "(99\xa0%)" in summary_text.describe_counts(SuiteCounts(passed=299, failed=1))


def test_the_trend_ends_with_the_run_and_leaves_out_an_interrupted_one() -> None:
    assert [point.passed for point in SUMMARY.trend] == [14, 16, 19, 20, 17]


def test_changes_begin_with_the_new_failures() -> None:
    assert [(change.experiment, change.kind) for change in SUMMARY.changes] == [
        ("content-postgres-short-outage", ChangeKind.NEWLY_FAILED),
        ("content-postgres-slow", ChangeKind.UNDECIDED),
        ("api-postgres-short-outage", ChangeKind.NEWLY_PASSED),
    ]


def test_failures_are_ranked_by_harm_then_by_requests_and_accepted_ones_come_last() -> None:
    assert [(failure.experiment, failure.harm, failure.is_new) for failure in SUMMARY.failures] == [
        ("worker-postgres-down", Harm.LOST_WRITES, False),
        ("content-postgres-failover", Harm.STUCK_UNDER_FAULT, False),
        ("content-postgres-short-outage", Harm.CRASHED, True),
        ("api-postgres-down", Harm.CRASHED, False),
        ("nginx-api-down", Harm.HUNG, False),
        ("nginx-content-down", Harm.HUNG, False),
    ]
    assert all(failure.fix for failure in SUMMARY.failures)
    assert "148 of 410 requests to content failed." in SUMMARY.failures[2].text


def test_a_broken_service_whose_requests_went_well_says_whose_requests_those_were() -> None:
    stuck = failed("api-postgres-failover", 0, outcome=CellOutcome.NOT_RECOVERED, finding=CellFinding.STUCK_UNDER_FAULT)
    (failure,) = view_of([stuck]).summary.failures
    assert "None of 410 requests to api failed or was late." in failure.text
    (failure,) = view_of([replace(stuck, are_own_requests=True)]).summary.failures
    assert "None of 410 test requests failed" in failure.text  # They may have gone to another service.


def test_a_pass_and_a_failure_never_have_the_same_words() -> None:
    outcomes = (CellOutcome.SURVIVED, CellOutcome.DEGRADED, CellOutcome.RESUMED)
    passes = {labels.outcome_words(cell("a-b-slow", outcome, Verdict.PASSED)) for outcome in outcomes}
    failures = [failed("a-b-slow", 1, outcome=outcome, observed_harm=harm) for outcome in outcomes for harm in Harm]
    assert passes.isdisjoint(word for failure in failures for word in labels.outcome_words(failure).split())
    assert labels.cell_label(recovered("a-b-down", 14, 7)) == "recovered (65 s), 14 errors, 7 late"


def test_junit_has_one_case_for_each_cell_and_one_failure_for_each_that_failed() -> None:
    cases = junit_cases(WEEKLY_RUN)
    assert len(cases) == len(CELLS) + len(WEEKLY_RUN.untested)
    assert list(cases.values()).count("failure") == WEEKLY_RUN.counts.failed
    assert cases["nginx → content, long outage"] == cases["api → redis, failover"] == "skipped"
    assert cases["api → minio"] == cases["worker → memcached, slow"] == cases["content → postgres, slow"] == "error"
    assert junit_cases(replace(WEEKLY_RUN, covers_system=False))["api → minio"] == "skipped"


@pytest.mark.parametrize(
    ("fields", "status"),
    [
        ({}, None),
        ({"exit_code": 4, "is_compared": False}, "error"),
        ({"exit_code": 5, "stop_reason": StopReason.HALTED}, "error"),
        ({"exit_code": 6}, "error"),
        ({"exit_code": None}, "error"),
        ({"exit_code": 1, "cells": (), "has_details": False}, "failure"),
        (
            {
                "exit_code": 1,
                "other_experiments": (OtherExperiment(experiment="o", task="t", exit_code=1, error=None),),
            },
            "failure",
        ),
    ],
)
def test_junit_is_green_only_if_the_run_has_passed(fields: dict[str, Any], status: str | None) -> None:
    cases = junit_cases(replace(view_of([recovered("a-b-slow")]), **fields))
    assert [found for found in cases.values() if found != "passed"] == ([status] if status else [])


@pytest.mark.parametrize("form", ["html", "markdown"])
def test_the_top_sentences_come_before_the_matrix_and_that_before_the_weaknesses(form: str) -> None:
    document = render_suite_run(WEEKLY_RUN, form)
    expected = (
        "the worst of 5 weaknesses",
        "has become weaker",
        "17 of 24",
        "Failover",
        "Weaknesses, the worst",
        "Evidence:",
        "What has changed",
        "74\xa0%",
        "Untested: api → minio",
        "Gone: worker",
    )
    positions = [document.index(text) for text in expected]
    assert positions == sorted(positions)


def test_json_keeps_its_list_of_cells_and_their_values() -> None:
    data = json.loads(render_suite_run(WEEKLY_RUN, "json"))
    assert (data["formatVersion"], data["matrix"][0]["outcome"], data["reports"]) == (1, "degradedAndRecovered", [])
    assert data["suiteRun"]["summary"]["failures"][1]["requests"] == {"total": 410, "failed": 203, "late": 0}


@pytest.mark.parametrize("form", ["html", "markdown", "junit"])
def test_the_texts_of_users_stay_text(form: str) -> None:
    hostile = failed("<x>-<x>-slow", 1, "<x>", advice="<x>", acceptance="<x>", finding=CellFinding.STAYED_BROKEN)
    assert "<x>" not in render_suite_run(view_of([hostile], suite="<x>"), form)


@pytest.mark.parametrize("form", FORMATS)
def test_a_real_run_has_a_report_at_every_stage(form: str) -> None:
    cluster = SuiteCluster()
    suite = suite_of("shop-db-slow", "shop-db-down", "shop-db-failover")
    cluster.complete(suite, "first")
    cluster.script["shop-db-slow"].append(FAILS)
    cluster.script["shop-db-down"].append(BREAKS)
    cluster.begin(suite, "second")
    assert render_suite_run(cluster.view("second"), form)
    view = cluster.wait("second")
    assert [point.passed_share for point in view.summary.trend] == [1, 1 / 3]  # The blocked cell keeps its pass.
    assert [failure.harm for failure in view.summary.failures] == [Harm.STAYED_BROKEN, Harm.OTHER]
    assert "Restart shop" in render_suite_run(view, form)
    assert render_suite_run(cluster.view("first"), form)


SLOW = "shop-db-slow"
DOWN = "shop-db-down"
WARNING = "web2 has a warning. Wait for its end."


@pytest.fixture
def cluster() -> SuiteCluster:
    """Return a cluster in which two runs have passed."""
    cluster = SuiteCluster()
    for run_id in ("first", "second"):
        cluster.complete(suite_of(SLOW, DOWN), run_id)
    return cluster


def test_an_unfinished_run_leads_with_its_progress_and_an_interrupted_one_is_no_fall(cluster: SuiteCluster) -> None:
    cluster.begin(suite_of(SLOW, DOWN))
    assert summary_text.run_headline(cluster.view()) == "The run has not finished: 0 of 2 tests are done."
    cluster.advance_until(lambda: cluster.view().counts.refreshed)
    view = cluster.view()
    assert summary_text.run_headline(view).endswith("1 of 2 tests are done. So far, 1 passed.")
    assert (view.summary.passed_share, view.summary.trend) == (None, ())
    cluster.must(CancelSuiteRun(view.id, "", False))
    assert cluster.wait().summary.trend == ()


def test_a_run_that_tested_nothing_gives_the_reason_once_and_adds_nothing_to_the_trend(cluster: SuiteCluster) -> None:
    cluster.lookup_errors |= {name: [Refused(WARNING)] * 2 for name in (SLOW, DOWN)}
    view = cluster.complete(suite_of(SLOW, DOWN), "refused")
    assert summary_text.run_headline(view) == f"No test has run: {WARNING}"
    assert (view.summary.passed_share, view.summary.trend, view.exit_code) == (1, (), 5)
    for form in ("html", "markdown"):
        document = render_suite_run(view, form)
        assert (document.count("web2 has a warning"), "\xa0%" in document) == (1, False)
    assert set(junit_cases(view).values()) == {"error"}
    trend = cluster.complete(suite_of(SLOW, DOWN), "next").summary.trend
    assert [point.run for point in trend] == ["first", "second", "next"]


def test_cells_that_were_refused_for_one_reason_share_a_note() -> None:
    refused = [cell(name, CellOutcome.NOT_TESTED, None, error=WARNING) for name in (SLOW, DOWN)]
    view = view_of([*refused, recovered("a-b-slow")])
    assert summary_text.run_headline(view) == "No weakness was found, but 2 of 3 tests have no result."
    (note,) = summary_text.run_notes(view)
    assert SLOW in note
    assert f"{DOWN} did not run: {WARNING} If that cause is there to stay" in note
