"""Render the report of a scan as JUnit XML.

There is one test case for the verdict, and one for each request, dependency and check. Names are stable, so that a CI
server can track a case across builds. A new finding is a failure. An accepted finding, and anything that the scan did
not reach, is skipped and never passed.
"""

from __future__ import annotations

from typing import NamedTuple

from raftchaos.model.api.scan_report import ReportedFinding, ScanReport
from raftchaos.model.scan.results import CheckName, Need
from raftchaos.report.junit import ELEMENT_BY_VERDICT, build_case, build_suite, render_suites
from raftchaos.report.scan.coverage import explain_not_reached
from raftchaos.report.scan.findings import check_label


class _Subject(NamedTuple):
    """The subject of a test case. An empty field means "all"."""

    check: CheckName | None
    request: str
    dependency: str

    @property
    def name(self) -> str:
        check = check_label(self.check) if self.check else "all checks"
        return f"{self.request or 'all requests'} at {self.dependency or 'all dependencies'}: {check}"


def render(report: ScanReport) -> str:
    """Return an XML document with one test suite."""
    verdict_outcome = (ELEMENT_BY_VERDICT.get(report.verdict, ""), report.summary)
    cases = [build_case("verdict", "summary", report.result.duration_seconds, verdict_outcome)]
    for subject, outcome in sorted(_outcomes(report).items(), key=lambda entry: entry[0].name):
        cases.append(build_case(subject.name, subject.check or "all", 0.0, outcome))
    matrix = report.matrix
    matrix_lines = [
        f"{row.request} at {dependency}: {cell.text}"
        for row in matrix.rows
        for dependency, cell in zip(matrix.dependencies, row.cells, strict=True)
        if cell.need is not Need.UNUSED
    ]
    if report.trials is not None:
        matrix_lines += [" | ".join(row) for row in (report.trials.headers, *report.trials.rows)]
    untouched_lines = [f"Not touched: {destination}" for destination in report.untouched]
    return render_suites([build_suite("scan", cases, [report.summary, *matrix_lines, *matrix.notes, *untouched_lines])])


def _outcomes(report: ScanReport) -> dict[_Subject, tuple[str, str]]:
    """Return the result element and the message of each case. If a case has several results, the worst one counts."""
    result = report.result
    outcomes = {_Subject(passed.check, passed.request, passed.dependency): ("", "") for passed in result.passed}
    for part in result.not_reached:
        calls = f" ({', '.join(part.calls)})" if part.calls else ""
        message = f"Not reached{calls}: {explain_not_reached(part, result)}."
        outcomes[_Subject(part.check, part.request, part.dependency)] = ("skipped", message)
    findings = {finding.fingerprint: finding for finding in result.findings}
    # The new findings are the first of the report, and must be the last to be stored.
    for reported in reversed(report.findings):
        finding = findings[reported.fingerprint]
        for request in finding.requests:
            outcomes[_Subject(finding.check, request, finding.dependency)] = _finding_outcome(reported)
    return outcomes


def _finding_outcome(finding: ReportedFinding) -> tuple[str, str]:
    if finding.accepted is not None:
        return "skipped", f"Accepted: {finding.text} {finding.accepted.reason}".strip()
    return (
        "failure",
        f"{finding.text}\nFix: {finding.fix}\nSeverity: {finding.severity}\nFingerprint: {finding.fingerprint}",
    )
