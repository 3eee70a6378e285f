"""The report of a suite run for people, from which HTML and Markdown are written."""

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from msgspec.structs import replace

from raftchaos.client.messages.suite_summary import ChangeKind, TrendPoint
from raftchaos.client.messages.suites import OtherExperiment, SuiteRunView
from raftchaos.experiments.cells import CellStatus
from raftchaos.reports import document as model
from raftchaos.reports.document import Block, BulletList, Paragraph, Section, Span, Strong, Text, with_code_spans
from raftchaos.reports.markup import tag
from raftchaos.reports.text import format_duration, format_timestamp
from raftchaos.suites.report import matrix_text, summary_text
from raftchaos.suites.report.labels import with_unbreakable_parts
from raftchaos.verdicts.report.document import experiment_section
from raftchaos.verdicts.results.report import TaskReport

_CELL_CLASSES: Final = {
    CellStatus.PASSED: "passed",
    CellStatus.FAILED: "failed",
    CellStatus.ACCEPTED: "observed",
    CellStatus.COULD_NOT_TELL: "inconclusive",
    CellStatus.DOES_NOT_APPLY: "unknown",
    CellStatus.NOT_RUN: "unknown",
    CellStatus.OUTDATED: "unknown",
    CellStatus.GONE: "unknown",
}
_CHANGE_CLASSES: Final = {
    ChangeKind.NEWLY_FAILED: "failed",
    ChangeKind.WEAKER: "failed",
    ChangeKind.OTHER_OUTCOME: "observed",
    ChangeKind.UNDECIDED: "inconclusive",
    ChangeKind.NEWLY_PASSED: "passed",
}
_BAR_HEIGHT: Final = 64
"""The height of the trend's bar for a run in which all cells passed, in pixels."""


def run_document(view: SuiteRunView, reports: Sequence[TaskReport]) -> model.Document:
    """Return the summary, the table, and a section for each of the reports."""
    summary = view.summary
    anchors = {report.task.name: f"experiment-{index}" for index, report in enumerate(reports)}
    changes = [
        Span(summary_text.change_line(change), f"change {_CHANGE_CLASSES[change.kind]}") for change in summary.changes
    ]
    failures = [
        _advised(
            _linked(summary_text.failure_subject(failure), anchors.get(failure.experiment)), failure.text, failure.fix
        )
        for failure in summary.failures
    ]
    remarks = [
        _advised(Strong(remark.subject), remark.text, remark.advice) for remark in summary_text.other_remarks(view)
    ]
    sections = [
        *(Paragraph(with_code_spans(note)) for note in summary_text.run_notes(view)),
        Section("Trend", _trend_blocks(summary.trend)),
        Section(summary_text.CHANGES_TITLE, [BulletList(changes, "changes")]),
        Section(summary_text.GAPS_TITLE, [Paragraph(with_code_spans(gap)) for gap in summary_text.describe_gaps(view)]),
        Section(summary_text.FAILURES_TITLE, [BulletList(failures, "spots", is_numbered=True)]),
        Section(matrix_text.TITLE, _table_blocks(view)),
        Section(summary_text.REMARKS_TITLE, [BulletList(remarks, "spots remarks")]),
        Section("Experiments without a cell", [BulletList([_other_line(other) for other in view.other_experiments])]),
        *(replace(experiment_section(report), anchor=anchors[report.task.name]) for report in reports),
        _missing_details(view, reports),
    ]
    verdict = summary_text.run_verdict(view.exit_code)
    return model.Document(
        subject=view.suite,
        status=verdict,
        kind="Chaos suite",
        conclusion=model.Conclusion(verdict, summary_text.run_headline(view)),
        facts=_facts(view),
        sections=sections,
    )


def _facts(view: SuiteRunView) -> model.Facts:
    values = {"Run": view.id, "Started": format_timestamp(view.submitted_ms)}
    if view.ended_ms is not None:
        values["Duration"] = format_duration((view.ended_ms - view.submitted_ms) / 1000)
    values["Started by"] = "its schedule" if view.is_scheduled else view.submitted_by
    return model.Facts(values)


def _linked(subject: str, anchor: str | None) -> Text:
    return Strong(subject) if anchor is None else model.Link(subject, anchor)


def _advised(subject: Text, what_happened: str, advice: str) -> Text:
    return subject, f": {what_happened} ", Span((Strong("To do:"), " ", with_code_spans(advice)), "advice")


def _trend_blocks(trend: Sequence[TrendPoint]) -> list[Block]:
    sentence = summary_text.describe_trend(trend)
    if sentence is None:
        return []
    chart = tag("ol", *map(_trend_bar, trend), class_="trend", aria_label="The share of cells that passed in each run")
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


def _table_blocks(view: SuiteRunView) -> list[Block]:
    if not view.cells:
        return []
    table = matrix_text.build_table(view.cells, is_planned=view.covers_system)
    rows = [
        list(map(_colored, row, statuses, strict=True))
        for row, statuses in zip(table.rows, table.statuses, strict=True)
    ]
    headers = [header[:1].upper() + header[1:] for header in table.headers]
    notes = [model.note(with_code_spans(note)) for note in table.notes]
    return [model.Table(headers, rows, "cells"), *notes] if rows else [*notes]


def _colored(label: str, status: CellStatus | None) -> Text:
    if status is None:
        return label
    label = with_unbreakable_parts(label)
    return Span(Strong(label) if status is CellStatus.FAILED else label, f"cell {_CELL_CLASSES[status]}")


def _other_line(other: OtherExperiment) -> Text:
    return Strong(other.experiment), f": {summary_text.describe_other(other)}"


def _missing_details(view: SuiteRunView, reports: Sequence[TaskReport]) -> Block:
    tasks = {cell.task for cell in view.cells if not cell.is_carried_over}
    tasks |= {other.task for other in view.other_experiments}
    count = len(tasks - {None, *(report.task.id for report in reports)})
    sentence = f"The details of {count} of the tasks are left out. `raftchaos report TASK` shows any that are kept."
    return model.note(with_code_spans(sentence) if count else "")
