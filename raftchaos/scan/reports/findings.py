"""The parts of a report that all formats select in the same way."""

from raftchaos.common.text import format_names
from raftchaos.scan.results.report import ReasonKind, ReasonStatus, ReportedFinding, ScanReport


def report_title(report: ScanReport) -> str:
    """Return a title such as "Scan of gunicorn at http://localhost:8000", as far as the report has these facts."""
    facts = dict(report.facts)
    program = facts.get("Compose service") or facts.get("Command")
    subject = " at ".join(filter(None, (program, facts.get("Address"))))
    return f"Scan of {subject}" if subject else "Scan"


def new_findings(report: ScanReport) -> list[ReportedFinding]:
    """Return the findings that were not accepted before this scan. A report shows their evidence."""
    return [finding for finding in report.findings if finding.accepted is None or finding.is_newly_accepted]


def status_label(finding: ReportedFinding) -> str:
    """Return the severity of a finding, and whether it is accepted, as in "high, now accepted"."""
    if finding.accepted is None:
        return finding.severity
    return f"{finding.severity}, {'now accepted' if finding.is_newly_accepted else 'accepted'}"


def headline(finding: ReportedFinding) -> str:
    """Return a line such as "Finding 2: Retry storm against redis (medium)"."""
    return f"Finding {finding.number}: {finding.title} ({status_label(finding)})"


def acceptance_notes(report: ScanReport) -> list[str]:
    """Return sentences about the accepted findings, even those that were not seen, and the accepted reasons."""
    notes = [
        f"{headline(finding)}. {finding.accepted.reason}".rstrip()
        for finding in report.findings
        if finding.accepted is not None and not finding.is_newly_accepted
    ]
    for kind, label in ((ReasonKind.SUSPICIOUS, "Suspicions"), (ReasonKind.UNTESTED, "Gaps")):
        of_kind = (reason for reason in report.reasons if reason.kind is kind)
        if names := [reason.name for reason in of_kind if reason.name and reason.status is ReasonStatus.ACCEPTED]:
            notes.append(f"{label}: {format_names(names)}.")
    notes += [
        f"{entry.fingerprint} did not occur in its trial. If it is fixed, remove it from the file."
        for entry in report.absent_findings
    ]
    if untested := [entry.fingerprint for entry in report.untested_findings if entry.replay]:
        notes.append(
            f"Not retested: {format_names(untested)}. To test one, pass the replay ID of its entry to --replay."
        )
    if unknown := [entry.fingerprint for entry in report.untested_findings if not entry.replay]:
        notes.append(
            f"Perhaps not retested: {format_names(unknown)}. Without a replay ID, an entry does not name its trial."
        )
    return notes


def check_label(check: str) -> str:
    """Return the name of a check in words, such as "duplicate write", or "unsafe retry (crash)" for a part."""
    name, _, part = check.replace("_", " ").partition(".")
    return f"{name} ({part})" if part else name


def fix_text(finding: ReportedFinding) -> str:
    """Return the fix of a finding, for a format that also shows its code."""
    return f"{finding.fix} {finding.details.fix_code_note}".rstrip()


def replay_advice(finding: ReportedFinding) -> str:
    """Return how to replay a finding. A report lacks the arguments of its scan, because they may contain secrets."""
    return f"add `--replay={finding.replay}` to the same scan."


def variant_lines(finding: ReportedFinding) -> list[str]:
    """Return a line with the title and the replay ID of each weakness that a finding includes."""
    return [f"Same cause: {variant.title} (--replay={variant.replay})" for variant in finding.variants]
