"""Render the report of a scan as Markdown, for the summary of a CI job or for a pull request."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from raftchaos.experiments.report.markdown import escape, escape_outside_code, table_lines
from raftchaos.scan.reports.details import detail_lines, fix_code_lines
from raftchaos.scan.reports.findings import (
    acceptance_notes,
    fix_text,
    new_findings,
    replay_advice,
    report_title,
    status_label,
    suspicion_notes,
)
from raftchaos.scan.results.finding_details import details_of
from raftchaos.scan.results.report import ScanReport


def render(report: ScanReport) -> str:
    """Return the report as Markdown."""
    return "\n".join(_lines(report)) + "\n"


def _lines(report: ScanReport) -> Iterator[str]:
    yield from (f"# {escape(report_title(report))}: {report.verdict}", "", f"**{escape(report.summary)}**")
    for finding in new_findings(report):
        yield from ("", f"## {escape(finding.title)} ({status_label(finding)})")
        yield from ("", escape(finding.text))
        if details := detail_lines(details_of(finding)):
            # Unlike a fenced block of code, an indented one cannot be ended by its content.
            yield from ("", *(f"    {' '.join(line.splitlines())}" for line in details))
        yield from ("", f"**Fix:** {escape_outside_code(fix_text(finding))}")
        yield from fix_code_lines(details_of(finding))
        yield from ("", f"**Replay:** {escape_outside_code(replay_advice(finding))}")
        yield from ("", f"Finding {finding.number} of this scan.")
    if report.former_findings:
        yield from ("", escape(" ".join(report.former_findings)))
    yield from _list_lines("Suspicious", map(escape_outside_code, suspicion_notes(report)))
    matrix = report.matrix
    if matrix.rows:
        yield from ("", "## What each request needs", "")
        rows = [[row.request, *(cell.text for cell in row.cells)] for row in matrix.rows]
        yield from table_lines(["request", *matrix.dependencies], rows)
        yield from ("", escape(" ".join((matrix.legend, *matrix.notes))))
    if report.trials is not None:
        yield from ("", "## Trials", "")
        yield from table_lines(report.trials.headers, report.trials.rows)
        for note in report.trials.notes:
            yield from ("", escape_outside_code(note))
    yield from _list_lines("Accepted findings", map(escape, acceptance_notes(report)))
    yield from _list_lines("Not tested", map(escape_outside_code, report.not_tested))
    yield from _list_lines("Called without faults", map(escape_outside_code, report.untouched_destinations))
    yield from _list_lines("Left behind", map(escape, report.left_behind))


def _list_lines(title: str, escaped_texts: Iterable[str]) -> list[str]:
    bullets = [f"- {text}" for text in escaped_texts]
    return ["", f"## {title}", "", *bullets] if bullets else []
