"""The parts of a stored report that all formats select in the same way."""

from __future__ import annotations

from msgspec.structs import replace

from raftchaos.experiments.report.text import as_sentence
from raftchaos.experiments.results.explanations import explain_verdict
from raftchaos.experiments.results.finding_details import details_of
from raftchaos.experiments.results.scan_report import ReportedFinding, ScanReport
from raftchaos.experiments.results.tasks import TaskView


def scan_report_of(task: TaskView) -> ScanReport | None:
    """Return the report of a scan's task, or None if the task has no stored scan."""
    report = task.scan
    if report is None or task.verdict is None or task.verdict is report.verdict:
        return report
    # Something other than the result has decided the task, such as a fault that could not be reverted.
    return replace(report, verdict=task.verdict, summary=as_sentence(explain_verdict(task)))


def new_findings(report: ScanReport) -> list[ReportedFinding]:
    """Return the findings that are not accepted."""
    return [finding for finding in report.findings if finding.accepted is None]


def acceptance_notes(report: ScanReport) -> list[str]:
    """Return a sentence for each accepted finding, including those that did not occur."""
    notes = [
        f"{finding.title}: {finding.accepted.reason}" if finding.accepted.reason else f"{finding.title}."
        for finding in report.findings
        if finding.accepted is not None
    ]
    notes += [
        f"{entry.fingerprint} did not occur in this scan. If it is fixed, remove it from the file."
        for entry in report.absent_findings
    ]
    return notes


def check_label(check: str) -> str:
    """Return the name of a check in words, such as "duplicate write", or "unsafe retry (crash)" for a part."""
    name, _, part = check.replace("_", " ").partition(".")
    return f"{name} ({part})" if part else name


def fix_text(finding: ReportedFinding) -> str:
    """Return the fix of a finding, for a format that also shows its code."""
    return f"{finding.fix} {details_of(finding).fix_code_note}".rstrip()


def replay_advice(finding: ReportedFinding) -> str:
    """Return how to replay a finding. A report lacks the arguments of its scan, because they may contain secrets."""
    return f"add `--replay={finding.replay}` to the same scan."
