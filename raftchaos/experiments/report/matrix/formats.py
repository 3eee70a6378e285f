"""Render the dependency matrix, followed by the reports of its experiments, in each format."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from raftchaos.experiments.report import html, junit, markdown
from raftchaos.experiments.report.html_page import data_table, render_page, section, with_code_spans
from raftchaos.experiments.report.junit import MissingReport
from raftchaos.experiments.report.markup import tag
from raftchaos.experiments.report.matrix import text
from raftchaos.experiments.results.dependency_matrix import MatrixCell
from raftchaos.experiments.results.report import TaskReport


def render(cells: Sequence[MatrixCell], reports: Sequence[TaskReport | MissingReport], form: str) -> str:
    """Return one document in the format named `form`, a key of `raftchaos.reports.formats.FORMATS`."""
    if form == "junit":
        return _junit(cells, reports)
    renderers = {"html": _html, "json": _json, "markdown": _markdown}
    return renderers[form](cells, [report for report in reports if isinstance(report, TaskReport)])


def _json(cells: Sequence[MatrixCell], reports: Sequence[TaskReport]) -> str:
    return msgspec.json.format(msgspec.json.encode({"matrix": cells, "reports": reports}), indent=2).decode() + "\n"


def _markdown(cells: Sequence[MatrixCell], reports: Sequence[TaskReport]) -> str:
    table = text.matrix_table(cells)
    paragraphs = [f"# {text.TITLE}", "\n".join(markdown.table_lines(table.headers, table.rows))]
    paragraphs += map(markdown.escape, table.notes)
    for remark in text.remarks(cells):
        advice = markdown.escape_outside_code(remark.advice)
        paragraphs.append(f"- **{markdown.escape(remark.subject)}**: {markdown.escape(remark.text)} {advice}")
    paragraphs += [markdown.render(report).rstrip() for report in reports]
    return "\n\n".join(paragraphs) + "\n"


def _html(cells: Sequence[MatrixCell], reports: Sequence[TaskReport]) -> str:
    table = text.matrix_table(cells)
    notes = [tag("p", note, class_="hint") for note in table.notes]
    remarks = [
        tag("li", tag("b", remark.subject), f": {remark.text}", tag("p", *with_code_spans(remark.advice)))
        for remark in text.remarks(cells)
    ]
    sections = [
        section("Results", data_table([header.capitalize() for header in table.headers], table.rows), *notes),
        section("What to do", tag("ul", *remarks, class_="spots")) if remarks else None,
        *map(html.summary_section, reports),
    ]
    return render_page(text.TITLE, [tag("p", "Chaos experiments", class_="kind"), tag("h1", text.TITLE)], sections)


def _junit(cells: Sequence[MatrixCell], reports: Sequence[TaskReport | MissingReport]) -> str:
    cases = []
    lines = []
    for cell in cells:
        subject = text.cell_subject(cell.position)
        message = text.OUTCOME_LABELS[cell.outcome]
        if remark := text.remark_on(cell):
            message += f"; {remark.text} {remark.advice}"
        element = "skipped" if cell.verdict is None else junit.ELEMENT_BY_VERDICT.get(cell.verdict)
        cases.append(junit.build_case(subject, cell.position.service, 0.0, (element, message)))
        lines.append(f"{cell.position.service}, {subject}: {message}")
    matrix_suite = junit.build_suite("dependencies", cases, [*lines, *text.matrix_table(cells).notes])
    return junit.render_suites([matrix_suite, *map(junit.experiment_suite, reports)])
