"""Tests that each report format can be read by its consumers, and that no text is interpreted as markup."""

import re
from collections.abc import Callable

import pytest
from junitparser import Error, Failure, JUnitXml, Skipped
from msgspec.structs import replace

from raftchaos.cluster.state.run_reasons import FIRST_ATTEMPT_LATE
from raftchaos.common.runs import RunStatus
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.statuses import ReasonCategory, TaskStatus
from raftchaos.faults.results.early_end_reasons import NOT_ACTIVE_IN_TIME
from raftchaos.faults.spec.resolved import StepStage
from raftchaos.probes.spec.resolved import ProbePhase
from raftchaos.reports.formats import FORMATS
from raftchaos.verdicts.report import charts, render_reports
from raftchaos.verdicts.report.advice import advice_for
from raftchaos.verdicts.results.report import TaskReport
from raftchaos.verdicts.results.tasks import ReasonView
from tests.support.html import HOSTILE_TEXT, ParsedHtml
from tests.support.report import experiment_reports


def test_the_html_page_loads_nothing_and_allows_no_external_sources() -> None:
    page = ParsedHtml(render_reports(experiment_reports.failed_report(), form="html"))
    policy = next(
        attributes["content"]
        for tag, attributes in page.tags
        if attributes.get("http-equiv") == "Content-Security-Policy"
    )
    assert policy is not None
    assert policy.startswith("default-src 'none'; style-src 'sha256-")
    assert "unsafe" not in policy
    for _, attributes in page.tags:
        assert not {"src", "href", "style", "onload", "onclick"} & set(attributes), attributes
    assert "144 of 1 200 requests of 'few requests fail' failed" in page.text
    assert "First failure0.7\N{NO-BREAK SPACE}s into the step “failing payments”" in page.text
    assert "The report has no data from node-2: it did not answer within 8 s." in page.text


def test_markdown_has_every_section_of_the_page_except_the_charts() -> None:
    report = experiment_reports.report_with_assertions(unmet=False)
    page_headings = re.findall("<h2>(.*?)</h2>", render_reports(report, form="html"))
    page_headings.remove("What happened when")
    markdown = render_reports(report, form="markdown")
    assert re.findall("^## (.*)", markdown, re.MULTILINE) == page_headings
    assert "```" not in markdown, "the whole experiment is too long for a summary"
    assert "latency (proxy payments, latencyMs 300" in markdown


def test_a_chart_shows_a_baseline_half_as_long_as_the_experiment() -> None:
    report = experiment_reports.passed_report()
    assert report.task.started_ms - report.start_ms == 60_000
    short_report = replace(report, task=replace(report.task, ended_ms=report.task.started_ms + 60_000))
    cropped = charts.crop_to_timeline(short_report)
    assert short_report.task.started_ms - cropped.start_ms == 30_000
    assert len(cropped.probes[0].states) == len(cropped.traffic.p99) < len(report.traffic.p99) - 30


def test_the_page_of_an_experiment_on_pods_names_them_instead_of_their_nodes() -> None:
    report = experiment_reports.passed_report()
    steps = tuple(replace(step, pods=("shop/web-1",)) for step in report.task.steps)
    html = render_reports(replace(report, task=replace(report.task, steps=steps)), form="html")
    assert "Whereshop/web-1" in ParsedHtml(html).text
    assert "latency on shop/web-1 for" in html


def test_a_pause_between_steps_does_not_count_as_time_under_faults() -> None:
    report = experiment_reports.passed_report()
    step = report.task.steps[0]
    starts_ms = (report.task.started_ms, report.task.started_ms + 20_000)
    runs = [replace(step.runs[0], active_ms=start_ms, ended_ms=start_ms + 6000) for start_ms in starts_ms]
    steps = tuple(replace(step, runs=(run,)) for run in runs)
    html = render_reports(replace(report, task=replace(report.task, steps=steps)), form="html")
    assert "Faults were active12\N{NO-BREAK SPACE}s" in ParsedHtml(html).text


def test_no_text_is_markup() -> None:
    page = ParsedHtml(render_reports(experiment_reports.passed_report(HOSTILE_TEXT), form="html"))
    assert sum(tag == "script" for tag, _ in page.tags) == 2
    assert HOSTILE_TEXT in page.text
    assert "\\|\\`\\*\\&" in render_reports(experiment_reports.passed_report(HOSTILE_TEXT), form="markdown")


@pytest.mark.parametrize("form", ["html", "markdown"])
def test_a_run_shows_how_long_its_target_was_down(form: str) -> None:
    report = experiment_reports.passed_report()
    first, *others = report.task.steps
    killed = replace(first, runs=(replace(first.runs[0], effects=({"affected": 1, "away_ms": 4200},)),))
    text = render_reports(replace(report, task=replace(report.task, steps=(killed, *others))), form=form)
    assert "1 (down for 4.2\N{NO-BREAK SPACE}s)" in text.replace("\\", "")


@pytest.mark.parametrize("form", ["html", "markdown"])
def test_a_run_shows_its_iteration_after_the_first(form: str) -> None:
    report = experiment_reports.passed_report()
    first, *others = report.task.steps
    repeated_step = replace(first, runs=(*first.runs, replace(first.runs[0], iteration=2)))
    repeated_report = replace(report, task=replace(report.task, steps=(repeated_step, *others)))
    assert f"{first.name} (iteration 2)" in render_reports(repeated_report, form=form).replace("\\", "")
    assert "iteration" not in render_reports(report, form=form)


def test_junit_has_a_case_for_the_verdict_each_probe_and_each_step() -> None:
    (suite,) = JUnitXml.fromstring(render_reports(experiment_reports.failed_report(), form="junit").encode())
    results = {case.name: [type(result) for result in case.result] for case in suite}
    assert results == {
        "verdict": [Failure],
        "few requests fail": [Failure],
        "checkout answers": [],
        "slow payments": [],
        "failing payments": [Skipped],
    }
    assert (suite.tests, suite.failures, suite.errors, suite.skipped) == (5, 2, 0, 1)
    assert "144 of 1 200 requests" in next(iter(suite)).result[0].message


@pytest.mark.parametrize(
    ("make_report", "expected"),
    [(experiment_reports.passed_report, []), (experiment_reports.inconclusive_report, [Error])],
)
def test_junit_is_red_unless_the_task_has_passed(make_report: Callable[[], TaskReport], expected: list[type]) -> None:
    (suite,) = JUnitXml.fromstring(render_reports(make_report(), form="junit").encode())
    assert [type(result) for result in next(iter(suite)).result] == expected


def test_each_format_shows_the_outcome_of_each_assertion() -> None:
    report = experiment_reports.report_with_assertions(good=True, unmet=False, unseen=None)
    good, unmet, unseen = (assertion.message for assertion in report.task.service.assertions)
    assert report.task.reason_category is ReasonCategory.ASSERTION
    assert report.summary == f"an assertion does not hold: {unmet}"
    assert "Check the service's logs for the times" in advice_for(report)[0].text
    (suite,) = JUnitXml.fromstring(render_reports(report, form="junit").encode())
    results = {case.name: [type(result) for result in case.result] for case in suite if "assertions" in case.classname}
    assert results == {"good": [], "unmet": [Failure], "unseen": [Error]}
    text = render_reports(report, form="markdown")
    assert f"- ✓ {good}\n- ✕ {unmet}\n- ? {unseen}\n" in text
    assert "| 00:26:40 UTC | node-2 | high error rate (error rate of GET /cart) | no |" in text
    page = ParsedHtml(render_reports(report, form="html")).text
    assert f"✕ {unmet}" in page
    assert "high error rate (error rate of GET /cart)" in page


def test_junit_replaces_characters_that_xml_forbids() -> None:
    (suite,) = JUnitXml.fromstring(
        render_reports(experiment_reports.passed_report(HOSTILE_TEXT), form="junit").encode()
    )
    assert suite.name == HOSTILE_TEXT.replace("\x00", "\ufffd")


@pytest.mark.parametrize("form", FORMATS)
@pytest.mark.parametrize(
    "make_report",
    [
        experiment_reports.unhealthy_baseline_report,
        experiment_reports.report_without_records,
        experiment_reports.inconclusive_report,
    ],
)
def test_every_outcome_can_be_rendered(make_report: Callable[[], TaskReport], form: str) -> None:
    report = make_report()
    assert report.task.name in render_reports(report, form=form)


def test_a_bisection_is_not_advised_after_one_has_run() -> None:
    report = experiment_reports.passed_report()
    assert report.experiment is not None
    steps = tuple(replace(step, stage=StepStage("slow", "latencyMs", 100.0)) for step in report.experiment.steps)
    searched = replace(report, experiment=replace(report.experiment, steps=steps))
    assert [any("search" in advice.text for advice in advice_for(variant)) for variant in (report, searched)] == [
        True,
        False,
    ]


def test_a_steady_state_is_not_advised_to_a_file_that_has_one() -> None:
    probe = replace(experiment_reports.STEADY_STATE[1], during=(ProbePhase.BEFORE,))
    report = experiment_reports.passed_report_with(probe)
    assert report.task.verdict is Verdict.OBSERVED
    assert advice_for(report)[0].text.startswith("Add `chaos` or `after`")


@pytest.mark.parametrize(
    ("verdict", "status", "category", "code", "beginning"),
    [
        (Verdict.FAILED, TaskStatus.COMPLETED, None, "breakingPoint", "Check the service's logs"),
        (Verdict.FAILED, TaskStatus.CANCELLED, ReasonCategory.STEADY_STATE, "notRecovered", "Check the service's logs"),
        (Verdict.INCONCLUSIVE, TaskStatus.FAILED, ReasonCategory.HOOK, "hookFailed", "Remove the cause"),
        (
            Verdict.INCONCLUSIVE,
            TaskStatus.COMPLETED,
            ReasonCategory.NO_EVIDENCE,
            "faultFellShort",
            "See what each step",
        ),
        (Verdict.INCONCLUSIVE, TaskStatus.COMPLETED, ReasonCategory.NO_EVIDENCE, "dependencyNotUsed", "Check that the"),
    ],
)
def test_the_next_step_follows_the_reason_of_the_verdict(
    verdict: Verdict, status: TaskStatus, category: ReasonCategory | None, code: str, beginning: str
) -> None:
    report = experiment_reports.passed_report()
    task = replace(
        report.task, verdict=verdict, status=status, reason_category=category, reasons=(ReasonView(code, ""),)
    )
    assert advice_for(replace(report, task=task))[0].text.startswith(beginning)


@pytest.mark.parametrize(
    ("run_reason", "beginning"),
    [
        (FIRST_ATTEMPT_LATE, "Remove the cause"),
        (NOT_ACTIVE_IN_TIME, "Remove the cause"),
        ("no tc", "See what the peer"),
    ],
)
def test_a_peer_that_was_only_late_is_not_said_to_lack_something(run_reason: str, beginning: str) -> None:
    report = experiment_reports.passed_report()
    step = report.task.steps[0]
    run = replace(step.runs[0], status=RunStatus.FAILED, reason=run_reason)
    task = replace(
        report.task,
        verdict=Verdict.INCONCLUSIVE,
        status=TaskStatus.FAILED,
        reason_category=ReasonCategory.STEP_FAILED,
        steps=(replace(step, runs=(run,)),),
    )
    assert advice_for(replace(report, task=task))[0].text.startswith(beginning)


def test_the_chart_is_readable_without_the_styles_of_its_page() -> None:
    """CI servers such as Jenkins strip the styles from a report, so a shape without its own color turns black."""
    shapes = re.findall(r"<(?:rect|path|line)\b[^>]*>", render_reports(experiment_reports.failed_report(), form="html"))
    assert shapes
    assert [shape for shape in shapes if "fill=" not in shape and "stroke=" not in shape] == []
