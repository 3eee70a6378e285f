"""A card has the chart of its task's timeline, and the earlier figures of its cell."""

from msgspec.structs import replace

from raftchaos.client.messages.suites import SuiteProgress
from raftchaos.experiments.cells import CellFigures, CellPosition, FaultKind
from raftchaos.suites.report.formats import render_suite_run
from tests.support.html import HOSTILE_TEXT, ParsedHtml
from tests.support.report.broken_systems import BUILD_REPORTS, BUILD_RUN, JOBS_STOP, broken, recorded
from tests.support.report.suite_runs import failed, view_of


def test_each_card_charts_the_requests_and_the_jobs_of_its_worst_test() -> None:
    page = ParsedHtml(render_suite_run(BUILD_RUN, "html", BUILD_REPORTS))
    plots = [attributes["aria-label"] for _, attributes in page.tags if attributes.get("class") == "plot"]
    assert len(plots) == 2 * len(BUILD_RUN.summary.weaknesses)
    assert plots[:2] == ["882 good, 0 late, 18 failed", "29 accepted, 6 finished"]
    band = next(attributes for _, attributes in page.tags if attributes.get("class") == "band")
    assert (band["x"], band["width"]) == ("20.00%", "2.00%")


def test_every_link_within_the_page_leads_somewhere() -> None:
    tags = [attributes for _, attributes in ParsedHtml(render_suite_run(BUILD_RUN, "html", BUILD_REPORTS)).tags]
    targets = {attributes["href"] for attributes in tags if "href" in attributes}
    assert "#weakness-3" in targets
    assert targets <= {f"#{attributes['id']}" for attributes in tags if "id" in attributes}


def test_the_top_of_an_unfinished_run_also_names_the_worst_weakness_once() -> None:
    unfinished = replace(BUILD_RUN, progress=SuiteProgress(done=3, total=9, remaining_seconds=60))
    for view in (BUILD_RUN, unfinished):
        top, _, _ = ParsedHtml(render_suite_run(view, "html")).text.partition("Who calls whom")
        assert top.count(view.summary.weaknesses[0].title) == 1


def test_a_report_without_a_timeline_has_a_card_without_a_chart() -> None:
    page = render_suite_run(view_of([broken(JOBS_STOP)]), "html", [replace(JOBS_STOP, timeline=None)])
    assert "There is no chart" in page


def test_the_earlier_figures_leave_out_this_result_and_later_ones() -> None:
    older, present, later = (CellFigures(failed_requests=count, requests=100) for count in (11, 22, 33))
    view = view_of([failed("a-b-slow", 22, figures=present, past_figures=(older, present, later))])
    assert "| This result | 22 of 100 |\n| Earlier | 11 of 100 |\n" in render_suite_run(view, "markdown") + "\n"
    assert "33 of 100" not in render_suite_run(view, "markdown")


def test_the_names_in_a_chart_and_on_the_map_stay_text() -> None:
    assert JOBS_STOP.timeline is not None
    front, audit = JOBS_STOP.timeline.watchers
    faults = (replace(JOBS_STOP.timeline.faults[0], step=HOSTILE_TEXT),)
    timeline = replace(JOBS_STOP.timeline, watchers=(replace(front, service=HOSTILE_TEXT), audit), faults=faults)
    cell = replace(broken(JOBS_STOP), counted_at=HOSTILE_TEXT, blamed_instead=HOSTILE_TEXT)
    cell = replace(cell, position=replace(cell.position, service="{0}<b>", dependency=HOSTILE_TEXT))
    page = ParsedHtml(render_suite_run(view_of([cell]), "html", [replace(JOBS_STOP, timeline=timeline)]))
    assert [name for name, _ in page.tags].count("script") == 1


def test_a_chart_says_that_it_lacks_the_calls_that_reached_no_pod() -> None:
    report = recorded("nginx-own-eviction", fault_seconds=3, failing_seconds=0, jobless_seconds=0)
    cell = failed(report.task.name, 5, counted_at="nginx")
    evicted = replace(cell, position=CellPosition("nginx", None, FaultKind.EVICTION))
    assert "reached no pod" in render_suite_run(view_of([evicted]), "html", [report])
