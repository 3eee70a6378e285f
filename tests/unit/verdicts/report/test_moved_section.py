"""Tests of the moved metrics in each format of the report."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.analytics.moved.comparison import Candidate, Timeline, compare
from raftchaos.analytics.results.moved import MovedMetrics, SearchProblem
from raftchaos.reports.formats import FORMATS
from raftchaos.verdicts.report import render_reports
from raftchaos.verdicts.report.moved_text import metric_line, with_wording
from tests.support.report.experiment_reports import report_without_records


def worded(**fields: Any) -> MovedMetrics:
    return with_wording(MovedMetrics(server="http://metrics", faults_start_ms=0, faults_end_ms=60_000, **fields), "t")


@pytest.mark.parametrize("form", FORMATS)
def test_each_format_lists_a_leak_and_escapes_the_servers_texts(form: str) -> None:
    timeline = Timeline((0, 60), (), step=10, now=300)
    readings = [9.0 if time <= 0 else 424.0 for time in timeline.times]
    metrics = tuple(compare([Candidate("sockets", {"pod": "<img>"}, readings)], timeline).moved)
    moved = worded(metrics=metrics, moved_series=1, compared_series=9, omitted_jobs=("`<img>",))
    text = render_reports(replace(report_without_records(), moved_metrics=moved), form=form)
    for phrase in ("sockets", "424", "did not return within 4", "unreliable", "no part in the verdict", "Left out"):
        assert phrase in text
    assert form == "json" or "<img>" not in text


@pytest.mark.parametrize(
    ("now", "ending"),
    [
        (65, "; still away at the last reading, before the faults ended"),
        (75, ", then 424; still away at the last reading, 10\N{NO-BREAK SPACE}s after the faults"),
    ],
)
def test_the_first_report_says_that_a_metric_was_still_away(now: int, ending: str) -> None:
    timeline = Timeline((0, 60), (), step=10, now=now)
    readings = [9.0 if time <= 0 else 424.0 for time in timeline.times]
    metrics = tuple(compare([Candidate("sockets", {}, readings)], timeline).moved)
    moved = worded(metrics=metrics, moved_series=1, still_away_series=1, compared_series=9, is_reliable=True)
    assert moved.summary == "1 of 9 series moved during the faults; 1 had not come back at the last reading."
    assert metric_line(moved.metrics[0]) == f"sockets: from 9 to 424{ending}"


def test_an_empty_list_does_not_say_that_nothing_was_affected() -> None:
    moved = worded(compared_series=9, is_reliable=True)
    assert moved.summary == "None of the 9 compared series moved far outside its earlier range."
    assert "may still have been affected" in moved.notes[0]


@pytest.mark.parametrize("problem", SearchProblem)
def test_a_failed_search_is_not_an_empty_list(problem: SearchProblem) -> None:
    assert worded(problem=problem).summary.startswith("No metrics were compared: ")
    assert worded(problem=problem, compared_series=9).notes[0].startswith("The search is incomplete: ")
