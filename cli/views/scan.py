"""The report of a scan in the terminal.

By default, a few lines follow the findings and suspicions. `--verbose` and the report files have the rest.
"""

from collections.abc import Iterable
from typing import Final

lazy from rich.console import RenderableType

from raftchaos.cli.views.output import (
    escape,
)
from raftchaos.cli.views.scan_ending import ending_lines
from raftchaos.cli.views.scan_findings import FindingsView
from raftchaos.cli.views.scan_text import COLUMN_GAP, one_line, text_width, wrap
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.reports.findings import acceptance_notes, new_findings
lazy from raftchaos.scan.results.report import DependencyMatrix, ScanReport, TrialTable

_CRITICALITY_STYLES: Final = {
    Criticality.REQUIRED: "bold",
    Criticality.OPTIONAL: "green",
    Criticality.UNUSED: "dim",
    Criticality.DEGRADED: "yellow",
    Criticality.FALLBACK: "cyan",
    Criticality.UNKNOWN: "yellow",
}
_MAX_MISSED_SUBJECTS: Final = 8
"""The number of requests that are listed as lacking time. More would push the findings off the screen."""


def scan_parts(
    report: ScanReport, findings: FindingsView | None = None, details: str | None = None
) -> list[RenderableType]:
    """Return the lines of a scan's report. The ending comes last, where it stays on the screen.

    Args:
        findings: The view that has shown findings during the scan. If it is verbose, so is the whole report.
        details: Where the reader finds what is not printed, such as the path of a report.
    """
    findings = findings or FindingsView()
    lines = [] if report.trials is None else _trial_lines(report.trials)
    lines += findings.final_lines(new_findings(report))
    if report.former_findings:
        lines += ["", *(escape(line) for note in report.former_findings for line in wrap(note, "  ", "    "))]
    lines += _list_lines("Suspicious", report.suspicions)
    lines += _list_lines("Not tested for lack of time", _missed_work_texts(report, is_verbose=findings.verbose))
    if findings.verbose:
        lines += _matrix_lines(report.matrix)
        lines += _list_lines("Accepted findings", acceptance_notes(report))
        lines += _list_lines("Not fully tested", report.not_tested)
        lines += _list_lines("Called without faults", report.untouched_destinations)
        lines += _list_lines("Left behind", report.left_behind)
        lines += _list_lines("Notes", report.notes)
    return [*lines, "", *ending_lines(report, None if findings.verbose else details)]


def _missed_work_texts(report: ScanReport, *, is_verbose: bool) -> list[str]:
    if is_verbose:
        return [
            f"{work.subject}: {row.sites}. Checks: {row.checks}." for work in report.out_of_time for row in work.rows
        ]
    texts = [f"{work.subject}: {work.extent}" for work in report.out_of_time[:_MAX_MISSED_SUBJECTS]]
    if further_count := len(report.out_of_time) - len(texts):
        texts.append(f"{further_count} more, which the details list")
    return texts


def _matrix_lines(matrix: DependencyMatrix) -> list[str]:
    """Return the matrix as a table or, if that would be too wide, as a list of each request's dependencies."""
    notes = [escape(line) for note in matrix.notes for line in wrap(note, "  ", "    ")]
    if not matrix.rows:
        return ["", *notes] if notes else []
    headers = [one_line(name) for name in matrix.dependencies]
    request_width = max(len(one_line(row.request)) for row in matrix.rows)
    widths = [
        max(len(header), *(len(row.cells[index].text) for row in matrix.rows)) for index, header in enumerate(headers)
    ]
    header_line = COLUMN_GAP.join([" " * request_width, *map(str.ljust, headers, widths, strict=False)])
    lines = ["", "[bold]What each request needs[/]"]
    if len(f"  {header_line}") <= text_width():
        lines.append(f"  {escape(header_line)}")
        for row in matrix.rows:
            cells = (
                f"[{_CRITICALITY_STYLES[cell.criticality]}]{cell.text}[/]{' ' * (width - len(cell.text))}"
                for cell, width in zip(row.cells, widths, strict=True)
            )
            lines.append("  " + COLUMN_GAP.join([escape(one_line(row.request).ljust(request_width)), *cells]))
    else:
        for row in matrix.rows:
            cells_by_name = zip(headers, row.cells, strict=True)
            criticalities = ", ".join(
                f"{name} {cell.text}" for name, cell in cells_by_name if cell.criticality is not Criticality.UNUSED
            )
            lines += map(escape, wrap(f"{row.request}: {criticalities or 'nothing'}", "  ", "    "))
    return lines + notes


def _trial_lines(table: TrialTable) -> list[str]:
    rows = [[one_line(cell) for cell in row] for row in (table.headers, *table.rows)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    header, *lines = (escape(COLUMN_GAP.join(map(str.ljust, row, widths, strict=True)).rstrip()) for row in rows)
    notes = (escape(line) for note in table.notes for line in wrap(note, "", ""))
    return ["", f"[bold]{header}[/]", *lines, *notes]


def _item_lines(text: str) -> list[str]:
    return [escape(line) for line in wrap(text, "  - ", "    ")]


def _list_lines(title: str, texts: Iterable[str]) -> list[str]:
    lines = [line for text in texts for line in _item_lines(text)]
    return ["", f"[bold]{title}[/]", *lines] if lines else []
