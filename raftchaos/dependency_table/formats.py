"""Render the dependency table, followed by the reports of its experiments, in each format."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from raftchaos.dependency_table import text
from raftchaos.experiments.table_cells import TableCell
from raftchaos.reports.document import BulletList, Document, Section, Span, Strong, Text, with_code_spans
from raftchaos.reports.junit import STATUS_BY_VERDICT, Case, Result, Status, Suite
from raftchaos.reports.writers import render_format
from raftchaos.verdicts.report.document import experiment_section
from raftchaos.verdicts.report.junit import MissingReport, experiment_suite
from raftchaos.verdicts.results.report import FORMAT_VERSION, TaskReport


def render(cells: Sequence[TableCell], reports: Sequence[TaskReport | MissingReport], form: str) -> str:
    """Return one document in the format named `form`, a key of `raftchaos.reports.formats.FORMATS`."""
    task_reports = [report for report in reports if isinstance(report, TaskReport)]
    return render_format(
        form,
        build_data=lambda: {"formatVersion": FORMAT_VERSION, "matrix": cells, "reports": task_reports},
        build_document=lambda: _document(cells, task_reports),
        build_suites=lambda: [_table_suite(cells), *(_suite_of(report, cells) for report in reports)],
    )


def _document(cells: Sequence[TableCell], reports: Sequence[TaskReport]) -> Document:
    remarks: list[Text] = [
        (Strong(remark.subject), f": {remark.text} ", Span(with_code_spans(remark.advice), "advice"))
        for remark in text.remarks(cells)
    ]
    sections = [
        Section("Results", text.build_table(cells).as_blocks()),
        Section("What to do", [BulletList(remarks, "spots")]),
        *map(experiment_section, reports),
    ]
    return Document(subject=text.TITLE, kind="Chaos experiments", sections=sections)


def _suite_of(report: TaskReport | MissingReport, cells: Sequence[TableCell]) -> Suite:
    """Return the suite of an experiment. What does not decide the exit code is skipped, so as not to fail a build."""
    suite = experiment_suite(report)
    if isinstance(report, MissingReport) or not any(
        cell.task == report.task.id and (cell.is_accepted_failure or not cell.is_applicable) for cell in cells
    ):
        return suite
    cases = [
        case
        if case.result.status is Status.PASSED
        else replace(case, result=Result(Status.SKIPPED, case.result.message))
        for case in suite.cases
    ]
    return replace(suite, cases=cases)


def _table_suite(cells: Sequence[TableCell]) -> Suite:
    cases = []
    lines = []
    for cell in cells:
        subject = text.cell_subject(cell.position)
        remark = text.remark_on(cell)
        message = text.describe_outcome(cell) if remark is None else f"{remark.text} {remark.advice}"
        status = Status.SKIPPED if cell.verdict is None or not cell.is_applicable else STATUS_BY_VERDICT[cell.verdict]
        if cell.is_accepted_failure:
            status = Status.SKIPPED
            message = f"accepted ({cell.acceptance}): {message}"
        cases.append(Case(subject, cell.position.service, Result(status, message)))
        lines.append(f"{subject}: {message}")
    return Suite(name="dependencies", cases=cases, output_lines=[*lines, *text.build_table(cells).notes])
