"""Build the report of a scan: its verdict, and all of its sentences."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.model.api.scan_report import FORMAT_VERSION, AcceptedFinding, ReportedFinding, ScanReport
from raftchaos.model.api.tasks import TaskView
from raftchaos.model.explanations import explain_verdict
from raftchaos.model.scan.results import Dependency, FailedTrials, Finding, NotReachedReason, ScanResult, Severity
from raftchaos.model.scan.verdict import ScanTally
from raftchaos.report.scan.coverage import dependency_matrix, describe_destinations, describe_not_reached
from raftchaos.report.scan.findings import describe_finding
from raftchaos.report.scan.workers import describe_worker_finding, trial_table
from raftchaos.report.text import as_sentence, count_of, format_duration, format_names

_EARLY_ENDINGS: Final = {
    NotReachedReason.OUT_OF_TIME: "ran out of time",
    NotReachedReason.REQUEST_FAILS: "left out a request that fails even without faults",
    NotReachedReason.SERVICE_DOWN: "ended early, because the service was down",
    NotReachedReason.NO_EFFECT: "could not make any fault reach the worker's connections",
    NotReachedReason.NO_BACKLOG: "could not keep the worker busy",
    NotReachedReason.JOB_NOT_HIT: "could not confirm that a fault met a job",
    NotReachedReason.FAILS_WITHOUT_FAULT: "saw the worker fail without a fault",
    NotReachedReason.CANNOT_COUNT_JOBS: "ended early, because jobs could not be enqueued or counted",
}


def build_scan_report(result: ScanResult, task_id: str = "", accepted: Sequence[AcceptedFinding] = ()) -> ScanReport:
    """Return the report of a scan. The findings that are listed in `accepted` do not fail it."""
    accepted_by_fingerprint = {entry.fingerprint: entry for entry in accepted}
    findings = [
        _describe(finding, result, accepted_by_fingerprint.get(finding.fingerprint)) for finding in result.findings
    ]
    findings.sort(key=lambda finding: (finding.accepted is not None, list(Severity).index(finding.severity)))
    found_fingerprints = {finding.fingerprint for finding in findings}
    return ScanReport(
        format_version=FORMAT_VERSION,
        task_id=task_id,
        verdict=ScanTally.of(result, accepted_by_fingerprint).verdict,
        summary=_summary(result, findings),
        findings=tuple(findings),
        matrix=dependency_matrix(result),
        trials=trial_table(result),
        not_reached=describe_not_reached(result),
        untouched=describe_destinations(result.untouched),
        absent_findings=tuple(entry for entry in accepted if entry.fingerprint not in found_fingerprints),
        result=result,
    )


def _describe(finding: Finding, result: ScanResult, accepted: AcceptedFinding | None) -> ReportedFinding:
    dependencies = {dependency.name: dependency for dependency in result.dependencies}
    dependency = dependencies.get(finding.dependency, Dependency(finding.dependency, protocol=""))
    if isinstance(finding.evidence, FailedTrials):
        library = "" if result.worker is None else result.worker.library
        return describe_worker_finding(finding, finding.evidence.trials, dependency, library, accepted)
    return describe_finding(finding, dependency, accepted)


def scan_report_of(task: TaskView) -> ScanReport | None:
    """Return the report of a scan's task, or None if the task has no stored scan."""
    if task.scan is None:
        return None
    report = build_scan_report(task.scan.result, task.id, [*map(AcceptedFinding, task.scan.accepted)])
    if task.verdict is None or task.verdict is report.verdict:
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


def _summary(result: ScanResult, findings: Sequence[ReportedFinding]) -> str:
    sentences = []
    if findings or result.passed:
        sentences.append(as_sentence(_count_findings(findings)))
        passed_count = count_of(len(result.passed), "check")
        sentences.append(f"{passed_count} passed in {format_duration(result.duration_seconds)}.")
    else:
        sentences.append("Nothing could be checked.")
    if result.stopped_by is not None:
        sentences.append(f"The scan {_EARLY_ENDINGS.get(result.stopped_by, 'was stopped before it had finished')}.")
    elif result.missed_dependencies:
        sentences.append(f"Faults could not be injected into {format_names(result.missed_dependencies)}.")
    elif result.not_reached and (findings or result.passed):
        sentences.append("Some were not reached.")
    return " ".join(sentences)


def _count_findings(findings: Sequence[ReportedFinding]) -> str:
    """Return a phrase such as "2 new findings (1 high, 1 low), 3 accepted"."""
    severities = [finding.severity for finding in findings if finding.accepted is None]
    accepted_count = len(findings) - len(severities)
    noun = "new finding" if accepted_count else "finding"
    text = f"no {noun}s"
    if severities:
        counts = (f"{severities.count(severity)} {severity}" for severity in Severity if severity in severities)
        text = f"{count_of(len(severities), noun)} ({', '.join(counts)})"
    return f"{text}, {accepted_count} accepted" if accepted_count else text
