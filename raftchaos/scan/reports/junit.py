"""Render the report of a scan as JUnit XML.

There is one test case for the verdict, and one for each request, dependency and check. Names are stable, so that a CI
server can track a case across builds. A new finding is a failure. An accepted finding, and anything that the scan did
not test, is skipped and never passed.
"""

from __future__ import annotations

from raftchaos.experiments.report.junit import ELEMENT_BY_VERDICT, CaseOutcome, build_case, build_suite, render_suites
from raftchaos.scan.model.cases import CaseStatus
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.reports.details import detail_lines, fix_code_lines
from raftchaos.scan.reports.findings import (
    check_label,
    fix_text,
    headline,
    replay_advice,
    suspicion_notes,
)
from raftchaos.scan.results.finding_details import details_of
from raftchaos.scan.results.report import CheckOutcome, ReportedFinding, ScanReport


def render(report: ScanReport) -> str:
    """Return an XML document with one test suite."""
    verdict_outcome = (ELEMENT_BY_VERDICT.get(report.verdict), report.summary)
    cases = [build_case("verdict", "summary", report.duration_seconds, verdict_outcome)]
    for entry in report.checks:
        outcome = _outcome(entry, report)
        label = check_label(entry.check)
        cases += [build_case(f"{subject}: {label}", entry.check, 0.0, outcome) for subject in entry.subjects]
    matrix = report.matrix
    matrix_lines = [
        f"{row.request} at {dependency}: {cell.text}"
        for row in matrix.rows
        for dependency, cell in zip(matrix.dependencies, row.cells, strict=True)
        if cell.criticality is not Criticality.UNUSED
    ]
    if report.trials is not None:
        matrix_lines += [" | ".join(row) for row in (report.trials.headers, *report.trials.rows)]
    untouched_lines = [f"Called without faults: {destination}" for destination in report.untouched_destinations]
    # A test case shows only one finding, so this list may have further ones.
    finding_lines = [*map(headline, report.findings), *report.former_findings]
    finding_lines += [f"Suspicious: {note}" for note in suspicion_notes(report)]
    output = [report.summary, *finding_lines, *matrix_lines, *matrix.notes, *untouched_lines]
    output += [f"Left behind: {line}" for line in report.left_behind]
    return render_suites([build_suite("scan", cases, output)])


def _outcome(entry: CheckOutcome, report: ScanReport) -> CaseOutcome:
    """Return the result element and the message of a test case."""
    for finding in report.findings:
        if finding.fingerprint == entry.fingerprint:
            return _finding_outcome(finding, report)
    if entry.status is CaseStatus.PASSED:
        return None, ""
    return "skipped", f"Not tested: {entry.explanation}."


def _finding_outcome(finding: ReportedFinding, report: ScanReport) -> CaseOutcome:
    if finding.accepted is not None and not finding.is_newly_accepted:
        return "skipped", f"{headline(finding)}. {finding.text} {finding.accepted.reason}".strip()
    fix = "\n".join([fix_text(finding), *fix_code_lines(details_of(finding))])
    evidence = "\n".join([f"{headline(finding)}. {finding.text}", *detail_lines(details_of(finding))])
    # The findings that fail the scan come first. The others are accepted, or below the severity of `--fail-on`.
    return (
        "failure" if report.findings.index(finding) < report.counts.new_findings else "skipped",
        f"{evidence}\nFix: {fix}\nReplay: {replay_advice(finding)}\n"
        f"Severity: {finding.severity}\nFingerprint: {finding.fingerprint}",
    )
