"""The test cases of a scan, from which JUnit XML is written.

There is one test case for the verdict, and one for each request, dependency and check. Names are stable, so that a CI
server can track a case across builds. A new finding is a failure. An accepted finding, and anything that the scan did
not test, is skipped and never passed.
"""

from raftchaos.reports.junit import STATUS_BY_VERDICT, Case, Result, Status, Suite
from raftchaos.scan.model.cases import CaseStatus
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.reports.details import detail_lines, fix_code_lines
from raftchaos.scan.reports.findings import (
    check_label,
    fix_text,
    headline,
    replay_advice,
    variant_lines,
)
from raftchaos.scan.results.report import CheckOutcome, ReportedFinding, ScanReport
from raftchaos.scan.results.scan_result import severity_rank


def scan_suite(report: ScanReport) -> Suite:
    """Return the test suite of a scan."""
    verdict = Result(STATUS_BY_VERDICT[report.verdict], report.summary)
    cases = [Case("verdict", "summary", verdict, report.duration_seconds)]
    for entry in report.checks:
        result = _check_result(entry, report)
        label = check_label(entry.check)
        cases += [Case(f"{subject}: {label}", entry.check, result) for subject in entry.subjects]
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
    finding_lines += [f"Suspicious: {note}" for note in report.suspicions]
    output = [report.summary, *report.notes, *finding_lines, *matrix_lines, *matrix.notes, *untouched_lines]
    output += [f"Left behind: {line}" for line in report.left_behind]
    return Suite(name="scan", cases=cases, seconds=report.duration_seconds, output_lines=output)


def _check_result(entry: CheckOutcome, report: ScanReport) -> Result:
    for finding in report.findings:
        if finding.fingerprint == entry.fingerprint:
            return _finding_result(finding, report)
    if entry.status is CaseStatus.PASSED:
        return Result(Status.PASSED)
    return Result(Status.SKIPPED, f"Not tested: {entry.explanation}.")


def _finding_result(finding: ReportedFinding, report: ScanReport) -> Result:
    if finding.accepted is not None and not finding.is_newly_accepted:
        return Result(Status.SKIPPED, f"{headline(finding)}. {finding.text} {finding.accepted.reason}".strip())
    fix = "\n".join([fix_text(finding), *fix_code_lines(finding.details)])
    evidence = "\n".join([f"{headline(finding)}. {finding.text}", *detail_lines(finding.details)])
    replay = "\n".join([replay_advice(finding), *variant_lines(finding)])
    # The findings that do not fail the scan are accepted, or below the severity of `--fail-on`.
    by_urgency = sorted(report.findings, key=lambda each: (each.accepted is not None, severity_rank(each.severity)))
    return Result(
        Status.FAILURE if by_urgency.index(finding) < report.counts.new_findings else Status.SKIPPED,
        f"{evidence}\nFix: {fix}\nReplay: {replay}\nSeverity: {finding.severity}\nFingerprint: {finding.fingerprint}",
    )
