"""Render the report of a scan as a self-contained HTML page, in the style of an experiment's report."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from raftchaos.experiments.report.html_page import (
    data_table,
    definition_list,
    render_page,
    section,
    verdict_box,
    with_code_spans,
)
from raftchaos.experiments.report.markup import Markup, tag
from raftchaos.reports.text import format_duration
from raftchaos.scan.reports.details import copies_lines, has_copies, location_lines
from raftchaos.scan.reports.findings import (
    acceptance_notes,
    fix_text,
    new_findings,
    replay_advice,
    report_title,
    status_label,
    suspicion_notes,
)
from raftchaos.scan.reports.sequence_diagram import sequence_diagram
from raftchaos.scan.results.finding_details import FindingDetails, details_of
from raftchaos.scan.results.report import DependencyMatrix, ReportedFinding, ScanReport, TrialTable

_MAX_OPEN_ENTRIES: Final = 8
"""The rest of a longer list is folded, so that the sections after it are not lost. The most important come first."""


def render(report: ScanReport) -> str:
    """Return the report as an HTML page."""
    facts = {**dict(report.facts), "Duration": format_duration(report.duration_seconds)}
    calls = data_table(["Request", "Dependency", "Calls"], report.calls)
    title = report_title(report)
    header = [tag("h1", title), verdict_box(report.verdict, report.summary)]
    sections = [
        _findings_section(report),
        *map(_finding_section, new_findings(report)),
        _list_section("Suspicious", map(with_code_spans, suspicion_notes(report))),
        _list_section("Left behind", ([line] for line in report.left_behind)),
        section("About this scan", definition_list(facts)),
        _matrix_section(report.matrix),
        None if report.trials is None else _trials_section(report.trials),
        _list_section("Accepted findings", ([note] for note in acceptance_notes(report))),
        _list_section("Not tested", map(with_code_spans, report.not_tested)),
        _list_section("Called without faults", map(with_code_spans, report.untouched_destinations)),
        section("Calls without faults", calls) if report.calls else None,
    ]
    return render_page(f"{title}: {report.verdict}", header, sections)


def _findings_section(report: ScanReport) -> Markup | None:
    """Return the list of all findings. Each of those whose evidence follows is a link.

    The list is ordered by severity, so it leaves out the numbers, which give the order of discovery.
    """
    detailed = new_findings(report)
    entries = []
    for finding in report.findings:
        title = tag("a", finding.title, href=f"#finding-{finding.number}") if finding in detailed else finding.title
        entries.append(tag("li", title, " ", _status_badge(finding)))
    notes = [tag("p", note, class_="hint") for note in report.former_findings]
    return section("Findings", tag("ul", *entries, class_="findings"), *notes) if entries or notes else None


def _status_badge(finding: ReportedFinding) -> Markup:
    return tag("span", status_label(finding), class_=f"severity {finding.severity}")


def _finding_section(finding: ReportedFinding) -> Markup:
    details = details_of(finding)
    code_note = tag("p", *with_code_spans(details.fix_code_note), class_="hint")
    sample_code = tag("details", tag("summary", "Sample code"), code_note, tag("pre", details.fix_code))
    return tag(
        "section",
        tag("h2", f"{finding.title} ", _status_badge(finding)),
        tag("p", finding.text),
        *_details(details),
        tag("p", tag("b", "Fix: "), *with_code_spans(finding.fix if details.fix_code else fix_text(finding))),
        sample_code if details.fix_code else None,
        tag("p", tag("b", "Replay: "), *with_code_spans(replay_advice(finding))),
        tag(
            "p",
            f"Finding {finding.number} of this scan. Fingerprint: ",
            tag("code", finding.fingerprint),
            class_="hint",
        ),
        id=f"finding-{finding.number}",
        class_="finding",
    )


def _details(details: FindingDetails) -> Iterable[Markup]:
    if lines := location_lines(details):
        yield tag("pre", "\n".join(lines))
    timelines = {"With the fault": details.timeline, "Normally": details.normal_timeline}
    names = (event.dependency for events in timelines.values() for event in events)
    if has_copies(details):
        yield tag("pre", "\n".join(copies_lines(details.timeline, details.pair)))
    elif dependencies := list(dict.fromkeys(filter(None, names))):
        diagrams = (sequence_diagram(title, events, dependencies) for title, events in timelines.items() if events)
        yield tag("div", *diagrams, class_="sequences")
    for line in details.log_lines:
        yield tag("p", tag("b", "Service log: "), tag("code", line))


def _matrix_section(matrix: DependencyMatrix) -> Markup | None:
    rows = [
        [row.request, *(tag("span", cell.text, class_=f"criticality {cell.criticality}") for cell in row.cells)]
        for row in matrix.rows
    ]
    if not rows:
        return None
    return section(
        "What each request needs",
        data_table(["Request", *matrix.dependencies], rows),
        tag("p", matrix.legend, class_="hint"),
        *(tag("p", note) for note in matrix.notes),
    )


def _trials_section(table: TrialTable) -> Markup:
    notes = (tag("p", *with_code_spans(note), class_="hint") for note in table.notes)
    return section("Trials", data_table(table.headers, table.rows), *notes)


def _list_section(title: str, entries: Iterable[Sequence[str]]) -> Markup | None:
    list_items = [tag("li", *fragments) for fragments in entries]
    if not list_items:
        return None
    folded = None
    if further_items := list_items[_MAX_OPEN_ENTRIES:]:
        folded = tag("details", tag("summary", f"{len(further_items)} more"), tag("ul", *further_items))
    return section(title, tag("ul", *list_items[:_MAX_OPEN_ENTRIES]), folded)
