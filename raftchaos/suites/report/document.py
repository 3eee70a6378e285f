"""The report of a suite run for people, from which HTML and Markdown are written."""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Final

from msgspec.structs import replace

from raftchaos.client.messages.suite_summary import CellChange, ChangeKind, TrendPoint
from raftchaos.client.messages.suites import OtherExperiment, SuiteRunView
from raftchaos.experiments.cells import CellStatus, WeaknessCause
from raftchaos.reports import document as model
from raftchaos.reports.document import Block, BulletList, Paragraph, Section, Span, Strong, Text, with_code_spans
from raftchaos.reports.markup import tag
from raftchaos.reports.text import format_duration, format_timestamp
from raftchaos.suites.report import map_figure, matrix_text, summary_text, weakness_cards
from raftchaos.suites.report.labels import with_unbreakable_parts
from raftchaos.suites.report.matrix_figure import matrix_markup
from raftchaos.verdicts.report.document import experiment_section
from raftchaos.verdicts.results.report import TaskReport

_CHANGE_CLASSES: Final = {
    ChangeKind.NEWLY_FAILED: "failed",
    ChangeKind.WEAKER: "failed",
    ChangeKind.OTHER_OUTCOME: "observed",
    ChangeKind.UNDECIDED: "inconclusive",
    ChangeKind.NEWLY_PASSED: "passed",
}
_MAX_OPEN_ITEMS: Final = 8
_BAR_HEIGHT: Final = 64
"""The height of the trend's bar for a run in which all cells passed, in pixels."""


def run_document(view: SuiteRunView, reports: Sequence[TaskReport]) -> model.Document:
    """Return the top sentences with the map, then the matrix, the weaknesses, and the rest in less and less detail."""
    summary = view.summary
    weak_services = {
        weakness.service
        for weakness in summary.weaknesses
        if not weakness.is_accepted and weakness.cause is not WeaknessCause.SLOW_FAILOVER
    }
    detail_anchors = {report.task.name: f"experiment-{index}" for index, report in enumerate(reports)}
    card_anchors = {
        experiment: weakness_cards.anchor_of(number)
        for number, weakness in enumerate(summary.weaknesses, start=1)
        for experiment in weakness.experiments
    }
    remarks = [_remark_line(remark) for remark in summary_text.other_remarks(view)]
    details = [_details(report, detail_anchors[report.task.name]) for report in reports]
    sections = [
        *map_figure.whole_map(summary.links, weak_services),
        Section(matrix_text.TITLE, _matrix_blocks(view, detail_anchors | card_anchors)),
        Section(summary_text.WEAKNESSES_TITLE, _cards(view, reports), css_class="cards"),
        Section(summary_text.CHANGES_TITLE, [_changes(summary.changes), *_trend_blocks(summary.trend)]),
        Section(summary_text.GAPS_TITLE, _paragraphs(summary_text.describe_gaps(view))),
        Section(summary_text.REMARKS_TITLE, [BulletList(remarks, "spots remarks", max_open_items=_MAX_OPEN_ITEMS)]),
        Section("Other experiments", [BulletList([_other_line(other) for other in view.other_experiments])]),
        Section(summary_text.RESTARTS_TITLE, _paragraphs(summary_text.restart_notes(view))),
        Section("The details of each test", details),
        _missing_details(view, reports),
    ]
    top_sentence = summary_text.main_sentence(view)
    verdict = summary_text.run_verdict(view.exit_code)
    return model.Document(
        subject=view.suite,
        status=verdict,
        kind="Resilience test of the suite",
        conclusion=model.Conclusion(
            verdict,
            top_sentence,
            details=[
                Paragraph(summary_text.change_sentence(view) or "", "subtitle"),
                *weakness_cards.lead(summary.weaknesses, top_sentence),
                *_paragraphs(summary_text.run_notes(view), "caveat"),
            ],
            aside=map_figure.overview(summary.links, weak_services),
        ),
        facts=_facts(view),
        sections=sections,
    )


def _paragraphs(sentences: Sequence[str], css_class: str | None = None) -> list[Block]:
    return [Paragraph(with_code_spans(sentence), css_class) for sentence in sentences]


def _cards(view: SuiteRunView, reports: Sequence[TaskReport]) -> list[Block]:
    cells = {cell.experiment: cell for cell in view.cells}
    reports_by_task = {report.task.id: report for report in reports}
    return [
        weakness_cards.card(number, weakness, [cells[name] for name in weakness.experiments], reports_by_task)
        for number, weakness in enumerate(view.summary.weaknesses, start=1)
    ]


def _changes(changes: Sequence[CellChange]) -> Block:
    lines = [Span(summary_text.change_line(change), f"change {_CHANGE_CLASSES[change.kind]}") for change in changes]
    return BulletList(lines, "changes", max_open_items=_MAX_OPEN_ITEMS)


def _details(report: TaskReport, anchor: str) -> Block:
    label = f"{report.task.name}: {report.task.verdict or report.task.status}"
    return model.Folded(label, [replace(experiment_section(report), anchor=anchor)], "task")


def _facts(view: SuiteRunView) -> model.Facts:
    values = {"Run": view.id, "Started": format_timestamp(view.submitted_ms)}
    if view.ended_ms is not None:
        values["Duration"] = format_duration((view.ended_ms - view.submitted_ms) / 1000)
    values["Started by"] = "its schedule" if view.is_scheduled else view.submitted_by
    return model.Facts(values)


def _remark_line(remark: matrix_text.Remark) -> Text:
    advice = Span((Strong("To do:"), " ", with_code_spans(remark.advice)), "advice")
    return Strong(remark.subject), f": {remark.text} ", advice


def _trend_blocks(trend: Sequence[TrendPoint]) -> list[Block]:
    sentence = summary_text.describe_trend(trend)
    if sentence is None:
        return []
    chart = tag("ol", *map(_trend_bar, trend), class_="trend", aria_label="The share of tests that passed in each run")
    return [model.Figure(chart, Paragraph(sentence))]


def _trend_bar(point: TrendPoint) -> str:
    height = _BAR_HEIGHT * point.passed_share
    bars = (
        tag("rect", class_="whole", width="100%", height=_BAR_HEIGHT),
        tag("rect", class_="share", width="100%", y=_BAR_HEIGHT - height, height=height),
    )
    day = f"{datetime.fromtimestamp(point.ended_ms / 1000, UTC):%b %d}"
    return tag(
        "li",
        tag("b", summary_text.format_share(point.passed, point.applicable)),
        tag("svg", *bars, height=_BAR_HEIGHT, aria_hidden="true"),
        day,
        title=f"{point.run}: {point.passed} of {point.applicable} passed",
    )


def _matrix_blocks(view: SuiteRunView, anchors: Mapping[str, str]) -> list[Block]:
    if not view.cells:
        return []
    grid = matrix_text.build_grid(view.cells, is_planned=view.covers_system)
    table = matrix_text.as_table(grid)
    rows = [list(map(_emphasized, *row, strict=True)) for row in zip(table.rows, table.statuses, strict=True)]
    headers = [header[:1].upper() + header[1:] for header in table.headers]
    notes = _paragraphs(grid.notes, "hint")
    return [
        Paragraph(summary_text.describe_totals(view) or "", "totals"),
        model.Figure(matrix_markup(grid, anchors), model.Table(headers, rows)),
        *notes[:_MAX_OPEN_ITEMS],
        model.Folded("More notes", notes[_MAX_OPEN_ITEMS:], "hint"),
    ]


def _emphasized(label: str, status: CellStatus | None) -> Text:
    label = label if status is None else with_unbreakable_parts(label)
    return Strong(label) if status is CellStatus.FAILED else label


def _other_line(other: OtherExperiment) -> Text:
    return Strong(other.experiment), f": {summary_text.describe_other(other)}"


def _missing_details(view: SuiteRunView, reports: Sequence[TaskReport]) -> Block:
    tasks = {cell.task for cell in view.cells if not cell.is_carried_over}
    tasks |= {other.task for other in view.other_experiments}
    count = len(tasks - {None, *(report.task.id for report in reports)})
    sentence = f"The details of {count} of the tasks are left out. `raftchaos report TASK` shows any that are kept."
    return model.note(with_code_spans(sentence) if count else "")
