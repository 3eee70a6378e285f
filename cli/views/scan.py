"""The report of a scan in the terminal.

A *scan* injects faults at each call that a service makes to its *dependencies*, and reports each weakness as a
*finding*. By default, the report is short enough to be read to the end. `--verbose` and the report files have the rest.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from raftchaos.cli.views.output import (
    colorize,
    escape,
)
from raftchaos.cli.views.scan_findings import FindingsView
from raftchaos.cli.views.scan_text import COLUMN_GAP, first_destinations, one_line, text_width, wrap
from raftchaos.common.verdict import Verdict
from raftchaos.reports.text import count_of
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.reports.findings import acceptance_notes, new_findings, suspicion_notes
from raftchaos.scan.results.report import MatrixRow
from raftchaos.scan.results.scan_result import ReportWithResult
from raftchaos.scan.wording.coverage import describe_gaps, describe_limits

if TYPE_CHECKING:
    from rich.console import RenderableType

    from raftchaos.scan.results.report import DependencyMatrix, ScanReport, TrialTable

_GAP_LINES: Final = 5
_MAX_MATRIX_ROWS: Final = 8
_MAX_NOTES: Final = 3
"""With these three, the titles of the findings are still on the screen when the verdict appears."""
_CRITICALITY_STYLES: Final = {
    Criticality.REQUIRED: "bold",
    Criticality.OPTIONAL: "green",
    Criticality.UNUSED: "dim",
    Criticality.DEGRADED: "yellow",
    Criticality.FALLBACK: "cyan",
    Criticality.UNKNOWN: "yellow",
}


def scan_parts(report: ScanReport, findings: FindingsView | None = None) -> list[RenderableType]:
    """Return the lines of a scan's report. The verdict comes last, where it stays on the screen.

    Args:
        findings: The view that has shown findings during the scan. If it is verbose, so is the whole report.
    """
    findings = findings or FindingsView()
    verbose = findings.verbose
    lines = findings.final_lines(new_findings(report))
    if report.former_findings:
        lines += ["", *(escape(line) for note in report.former_findings for line in wrap(note, "  ", "    "))]
    lines += _matrix_lines(report.matrix) if verbose else _brief_matrix_lines(report.matrix)
    if report.trials is not None:
        lines += _trial_lines(report.trials)
    lines += _list_lines("Accepted findings", acceptance_notes(report))
    lines += _list_lines("Suspicious", suspicion_notes(report))
    lines += _list_lines("Not tested", report.not_tested) if verbose else _brief_gap_lines(report)
    untouched = report.untouched_destinations
    lines += _list_lines("Called without faults", untouched if verbose else first_destinations(untouched))
    lines += _list_lines("Left behind", report.left_behind)
    verdict_label = f"Scan {report.verdict}: "
    first_line, *other_lines = wrap(report.summary, verdict_label, "")
    lines += ["", f"Scan {colorize(report.verdict)}: {escape(first_line.removeprefix(verdict_label))}"]
    return [*lines, *map(escape, other_lines)]


def _brief_gap_lines(report: ScanReport) -> list[str]:
    """Return the most important gaps in about five lines, and the limits. None is cut off before its remedy."""
    gaps = report.not_tested
    limits: tuple[str, ...] = ()
    if isinstance(report, ReportWithResult):
        gaps = describe_gaps(report.result, is_brief=True)
        limits = tuple(describe_limits(report.result))
    if report.verdict is Verdict.INCONCLUSIVE:  # The gaps are then the result, and the summary refers to them.
        return _list_lines("Not tested", (*gaps, *limits))
    listed_gaps = []
    line_count = 0
    for gap in gaps:
        if line_count + 1 >= _GAP_LINES:  # Hardly any gap fits into a single line.
            break
        listed_gaps.append(gap)
        line_count += len(_item_lines(gap))
    title = "Not tested"
    if len(listed_gaps) < len(gaps):
        title += f" (--verbose and --report have {count_of(len(gaps) - len(listed_gaps), 'more reason')})"
    return _list_lines(title, (*listed_gaps, *limits))


def _brief_matrix_lines(matrix: DependencyMatrix) -> list[str]:
    """Return the first rows that say what a request needs, and the first notes."""
    rows = tuple(row for row in matrix.rows if not _is_unknown(row))[:_MAX_MATRIX_ROWS]
    notes = matrix.notes[:_MAX_NOTES]
    lines = _matrix_lines(replace(matrix, rows=rows, notes=notes))
    omitted = {"more request": len(matrix.rows) - len(rows) if rows else 0, "more note": len(matrix.notes) - len(notes)}
    if lines and any(omitted.values()):
        counts = " and ".join(count_of(count, noun) for noun, count in omitted.items() if count)
        lines.append(f"  --verbose and --report have {counts}.")
    return lines


def _is_unknown(row: MatrixRow) -> bool:
    return {cell.criticality for cell in row.cells} - {Criticality.UNUSED} == {Criticality.UNKNOWN}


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
    header_line = COLUMN_GAP.join([" " * request_width, *map(str.ljust, headers, widths)])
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
    header, *lines = (escape(COLUMN_GAP.join(map(str.ljust, row, widths)).rstrip()) for row in rows)
    notes = (escape(line) for note in table.notes for line in wrap(note, "", ""))
    return ["", f"[bold]{header}[/]", *lines, *notes]


def _item_lines(text: str) -> list[str]:
    return [escape(line) for line in wrap(text, "  - ", "    ")]


def _list_lines(title: str, texts: Iterable[str]) -> list[str]:
    lines = [line for text in texts for line in _item_lines(text)]
    return ["", f"[bold]{title}[/]", *lines] if lines else []
