"""The content of a scan's report for people, from which HTML and Markdown are written."""

from collections.abc import Iterable, Iterator
from typing import Final

from raftchaos.reports.document import (
    Badge,
    Block,
    BulletList,
    Code,
    CodeBlock,
    Conclusion,
    Document,
    Facts,
    Figure,
    Folded,
    HtmlOnly,
    Link,
    Paragraph,
    Section,
    Span,
    Strong,
    Table,
    Text,
    note,
    with_code_spans,
)
from raftchaos.reports.markup import tag
from raftchaos.reports.text import format_duration
from raftchaos.scan.reports.details import detail_lines, has_copies, location_lines, timeline_lines
from raftchaos.scan.reports.findings import (
    acceptance_notes,
    fix_text,
    new_findings,
    replay_advice,
    report_title,
    status_label,
)
from raftchaos.scan.reports.sequence_diagram import sequence_diagram
from raftchaos.scan.results.finding_details import FindingDetails
from raftchaos.scan.results.report import DependencyMatrix, ReportedFinding, ReportedVariant, ScanReport, TrialTable

_MAX_OPEN_ENTRIES: Final = 8
"""The rest of a longer list is folded, so that the sections after it are not lost. The most important come first."""


def scan_document(report: ScanReport) -> Document:
    """Return the report as a document."""
    facts = {**dict(report.facts), "Duration": format_duration(report.duration_seconds)}
    sections: list[Block] = [
        _findings_section(report),
        *map(_finding_section, new_findings(report)),
        _list_section("Suspicious", map(with_code_spans, report.suspicions)),
        _list_section("Left behind", report.left_behind),
        HtmlOnly(Section("About this scan", [Facts(facts)])),
        _list_section("Notes", report.notes),
        Section("What each request needs", list(_matrix_blocks(report.matrix))),
        Section("Trials", list(_trial_blocks(report.trials))),
        _list_section("Accepted findings", acceptance_notes(report)),
        _list_section("Not fully tested", map(with_code_spans, report.not_tested)),
        Section("Not tested for lack of time", list(_missed_work_blocks(report))),
        _list_section("Called without faults", map(with_code_spans, report.untouched_destinations)),
        HtmlOnly(Section("Calls without faults", [Table(["Request", "Dependency", "Calls"], report.calls)])),
    ]
    return Document(
        subject=report_title(report),
        status=report.verdict,
        conclusion=Conclusion(report.verdict, report.summary),
        sections=sections,
    )


def _missed_work_blocks(report: ScanReport) -> Iterator[Block]:
    if rows := [(work.subject, row.sites, row.checks) for work in report.out_of_time for row in work.rows]:
        yield Table(["Request or dependency", "Sites", "Checks that lack trials"], rows)


def _findings_section(report: ScanReport) -> Section:
    """Return the list of all findings. Each of those whose evidence follows is a link."""
    detailed = new_findings(report)
    entries: list[Text] = []
    for finding in report.findings:
        title = Link(finding.title, _anchor(finding)) if finding in detailed else finding.title
        entries.append((f"{finding.number}. ", title, " ", _status_badge(finding)))
    return Section("Findings", [HtmlOnly(BulletList(entries, "findings")), *map(note, report.former_findings)])


def _anchor(finding: ReportedFinding) -> str:
    return f"finding-{finding.number}"


def _status_badge(finding: ReportedFinding) -> Badge:
    return Badge(status_label(finding), f"severity {finding.severity}")


def _finding_section(finding: ReportedFinding) -> Section:
    title = (f"{finding.number}. {finding.title}", " ", _status_badge(finding))
    return Section(title, list(_finding_blocks(finding)), anchor=_anchor(finding), css_class="finding")


def _finding_blocks(finding: ReportedFinding) -> Iterator[Block]:
    details = finding.details
    yield Paragraph(finding.text)
    yield CodeBlock("\n".join(location_lines(details)))
    yield _timelines(details)
    for line in details.log_lines:
        yield _labeled("Service log:", Code(line))
    if details.fix_code:
        yield _labeled("Fix:", with_code_spans(finding.fix))
        yield Folded("Sample code", [note(with_code_spans(details.fix_code_note)), CodeBlock(details.fix_code)])
    else:
        yield _labeled("Fix:", with_code_spans(fix_text(finding)))
    yield _labeled("Replay:", with_code_spans(replay_advice(finding)))
    yield note(("Fingerprint: ", Code(finding.fingerprint)))
    for variant in finding.variants:
        yield _labeled("Same cause:", (f"{variant.title}, with ", Code(f"--replay={variant.replay}")))
        yield HtmlOnly(Folded("Its trial", list(_variant_blocks(variant))))


def _variant_blocks(variant: ReportedVariant) -> Iterator[Block]:
    yield Paragraph(variant.text)
    yield CodeBlock("\n".join(detail_lines(variant.details)))
    yield note(("Fingerprint: ", Code(variant.fingerprint)))


def _labeled(label: str, text: Text) -> Paragraph:
    return Paragraph((Strong(label), " ", text))


def _timelines(details: FindingDetails) -> Block:
    """Return sequence diagrams of a single request that makes calls, and otherwise only the lines of text."""
    lines = CodeBlock("\n".join(timeline_lines(details)))
    timelines = {"With the fault": details.timeline, "Normally": details.normal_timeline}
    names = (event.dependency for events in timelines.values() for event in events)
    dependencies = list(dict.fromkeys(filter(None, names)))
    if has_copies(details) or not dependencies:
        return lines
    diagrams = (sequence_diagram(title, events, dependencies) for title, events in timelines.items() if events)
    return Figure(tag("div", *diagrams, class_="sequences"), alternative=lines)


def _matrix_blocks(matrix: DependencyMatrix) -> Iterator[Block]:
    if not matrix.rows:
        return
    rows: list[list[Text]] = []
    for row in matrix.rows:
        cells = [Span(cell.text, f"criticality {cell.criticality}") for cell in row.cells]
        rows.append([row.request, *cells])
    yield Table(["Request", *matrix.dependencies], rows)
    yield note(matrix.legend)
    yield from map(Paragraph, matrix.notes)


def _trial_blocks(trials: TrialTable | None) -> Iterator[Block]:
    if trials is not None:
        yield Table(trials.headers, trials.rows)
        yield from (note(with_code_spans(text)) for text in trials.notes)


def _list_section(title: str, entries: Iterable[Text]) -> Section:
    return Section(title, [BulletList(list(entries), max_open_items=_MAX_OPEN_ENTRIES)])
