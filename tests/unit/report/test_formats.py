"""Each form of a report is read by those it is for, and nothing in it can be more than text."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

import pytest
from junitparser import Error, Failure, JUnitXml, Skipped
from msgspec.structs import replace

from raftchaos.errors import UsageError
from raftchaos.model.api.report import TaskReport
from raftchaos.model.state.resolved import StepStage
from raftchaos.model.state.statuses import ReasonCategory
from raftchaos.report import FORMATS, charts, format_for_path, render_reports
from raftchaos.report.advice import advice_for
from tests.support.html import HOSTILE_TEXT, ParsedHtml
from tests.support.report import experiment_reports


def test_the_page_needs_no_host_and_allows_none() -> None:
    page = ParsedHtml(render_reports(experiment_reports.failed_report(), form="html"))
    policy = next(found["content"] for tag, found in page.tags if found.get("http-equiv") == "Content-Security-Policy")
    assert policy is not None
    assert policy.startswith("default-src 'none'; style-src 'sha256-")
    assert "unsafe" not in policy
    for _, attributes in page.tags:
        assert not {"src", "href", "style", "onload", "onclick"} & set(attributes), attributes
    assert "144 of 1 200 requests of 'few requests fail' failed" in page.text
    assert "Broke after0.7\N{NO-BREAK SPACE}s of failing payments" in page.text
    assert "The report has no data from node-2: it did not answer within 8 s." in page.text


def test_a_picture_shows_half_as_much_calm_as_the_experiment_lasted() -> None:
    report = experiment_reports.passed_report()
    assert report.task.started_ms - report.start_ms == 60_000
    short = replace(report, task=replace(report.task, ended_ms=report.task.started_ms + 60_000))
    found = charts.crop_to_timeline(short)
    assert short.task.started_ms - found.start_ms == 30_000
    assert len(found.probes[0].states) == len(found.traffic.p99) < len(report.traffic.p99) - 30


def test_no_text_is_markup() -> None:
    page = ParsedHtml(render_reports(experiment_reports.passed_report(HOSTILE_TEXT), form="html"))
    assert sum(tag == "script" for tag, _ in page.tags) == 2
    assert HOSTILE_TEXT in page.text
    assert "\\|\\`\\*\\&" in render_reports(experiment_reports.passed_report(HOSTILE_TEXT), form="markdown")


@pytest.mark.parametrize("form", ["html", "markdown"])
def test_a_run_tells_how_long_its_target_was_away(form: str) -> None:
    report = experiment_reports.passed_report()
    first, *others = report.task.steps
    killed = replace(first, runs=(replace(first.runs[0], effects=({"touched": 1, "away_ms": 4200},)),))
    told = render_reports(replace(report, task=replace(report.task, steps=(killed, *others))), form=form)
    assert "1 (down for 4.2\N{NO-BREAK SPACE}s)" in told.replace("\\", "")


@pytest.mark.parametrize("form", ["html", "markdown"])
def test_a_run_tells_its_iteration_after_the_first(form: str) -> None:
    report = experiment_reports.passed_report()
    first, *others = report.task.steps
    again = replace(first, runs=(*first.runs, replace(first.runs[0], iteration=2)))
    repeated = replace(report, task=replace(report.task, steps=(again, *others)))
    assert f"{first.name} (iteration 2)" in render_reports(repeated, form=form).replace("\\", "")
    assert "iteration" not in render_reports(report, form=form)


def test_junit_has_a_case_for_the_verdict_each_probe_and_each_step() -> None:
    (suite,) = JUnitXml.fromstring(render_reports(experiment_reports.failed_report(), form="junit").encode())
    found = {case.name: [type(result) for result in case.result] for case in suite}
    assert found == {
        "verdict": [Failure],
        "few requests fail": [Failure],
        "checkout answers": [],
        "slow payments": [],
        "failing payments": [Skipped],
    }
    assert (suite.tests, suite.failures, suite.errors, suite.skipped) == (5, 2, 0, 1)
    assert "144 of 1 200 requests" in next(iter(suite)).result[0].message


@pytest.mark.parametrize(
    ("made", "expected"), [(experiment_reports.passed_report, []), (experiment_reports.inconclusive_report, [Error])]
)
def test_junit_is_red_unless_the_task_has_passed(made: Callable[[], TaskReport], expected: list[type]) -> None:
    (suite,) = JUnitXml.fromstring(render_reports(made(), form="junit").encode())
    assert [type(result) for result in next(iter(suite)).result] == expected


def test_each_form_says_what_became_of_each_assertion() -> None:
    report = experiment_reports.report_with_assertions(good=True, unmet=False, unseen=None)
    good, unmet, unseen = (assertion.told for assertion in report.task.service.assertions)
    assert report.task.reason_category is ReasonCategory.ASSERTION
    assert report.sentence == f"an assertion does not hold: {unmet}"
    assert "Check the service's logs for the times" in advice_for(report)[0].text
    (suite,) = JUnitXml.fromstring(render_reports(report, form="junit").encode())
    found = {case.name: [type(result) for result in case.result] for case in suite if "assertions" in case.classname}
    assert found == {"good": [], "unmet": [Failure], "unseen": [Error]}
    text = render_reports(report, form="markdown")
    assert f"- ✓ {good}\n- ✕ {unmet}\n- ? {unseen}\n" in text
    assert "| 00:26:40 UTC | node-2 | high error rate (error\\_ratio of GET /cart) | no |" in text
    page = ParsedHtml(render_reports(report, form="html")).text
    assert f"✕{unmet}" in page
    assert "high error rate (error_ratio of GET /cart)" in page


def test_junit_leaves_out_what_xml_cannot_say() -> None:
    (suite,) = JUnitXml.fromstring(
        render_reports(experiment_reports.passed_report(HOSTILE_TEXT), form="junit").encode()
    )
    assert suite.name == HOSTILE_TEXT.replace("\x00", "\ufffd")


@pytest.mark.parametrize("form", FORMATS)
@pytest.mark.parametrize(
    "made",
    [
        experiment_reports.unhealthy_baseline_report,
        experiment_reports.report_without_records,
        experiment_reports.inconclusive_report,
    ],
)
def test_there_is_a_report_of_whatever_happened(made: Callable[[], TaskReport], form: str) -> None:
    report = made()
    assert report.task.name in render_reports(report, form=form)


def test_nobody_who_has_searched_for_the_limit_is_told_to() -> None:
    report = experiment_reports.passed_report()
    assert report.experiment is not None
    steps = tuple(replace(step, stage=StepStage("slow", "latencyMs", 100.0)) for step in report.experiment.steps)
    searched = replace(report, experiment=replace(report.experiment, steps=steps))
    assert [any("search" in one.text for one in advice_for(told)) for told in (report, searched)] == [True, False]


def test_the_name_of_a_file_says_the_format() -> None:
    assert {format_for_path(Path(f"a.b{ending}")) for ending in FORMATS.values()} == set(FORMATS)
    with pytest.raises(UsageError, match=re.escape("unknown report format for 'report.pdf'")):
        format_for_path(Path("report.pdf"))


def test_the_picture_can_be_read_without_the_styles_of_its_page() -> None:
    """CI servers, such as Jenkins, show a report without them: a shape without a colour of its own is black there."""
    shapes = re.findall(r"<(?:rect|path|line)\b[^>]*>", render_reports(experiment_reports.failed_report(), form="html"))
    assert shapes
    assert [shape for shape in shapes if "fill=" not in shape and "stroke=" not in shape] == []
