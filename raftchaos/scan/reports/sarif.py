"""The report of a scan in SARIF 2.1.0 (OASIS), which code hosts show on the lines of a pull request."""

from pathlib import PurePath
from typing import Any, Final
from urllib.parse import quote

from raftchaos._version import VERSION
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.reports.details import fix_code_lines
from raftchaos.scan.reports.findings import check_label, fix_text, replay_advice, variant_lines
from raftchaos.scan.results.finding_details import SourceLine
from raftchaos.scan.results.report import ReportedFinding, ScanReport

_LEVELS: Final = {Severity.HIGH: "error", Severity.MEDIUM: "warning", Severity.LOW: "note"}
_INSTALLATION_FOLDERS: Final = frozenset({"site-packages", "node_modules"})


def sarif_log(report: ScanReport) -> dict[str, Any]:
    """Return a SARIF log with one run. Accepted findings are suppressed results, and gaps are notifications."""
    checks = dict.fromkeys(finding.check for finding in report.findings)
    rules = [{"id": check, "shortDescription": {"text": check_label(check).capitalize()}} for check in checks]
    notes = [report.summary, *report.notes, *report.former_findings]
    notes += [f"Suspicious: {note}" for note in report.suspicions]
    notes += [f"Not fully tested: {gap}" for gap in report.not_tested]
    notes += [f"Left behind: {line}" for line in report.left_behind]
    invocation = {
        "executionSuccessful": report.counts.is_complete,
        "toolExecutionNotifications": [{"level": "note", "message": _message(note)} for note in notes],
    }
    run = {
        "tool": {"driver": {"name": "raftchaos", "version": VERSION, "rules": rules}},
        "invocations": [invocation],
        "results": [_result(finding, report.project_file) for finding in report.findings],
    }
    return {"version": "2.1.0", "runs": [run]}


def _result(finding: ReportedFinding, project_file: str | None) -> dict[str, Any]:
    details = finding.details
    lines = list(filter(_is_in_project, details.location))
    if not lines and project_file is not None:  # SARIF allows a result without a location, but GitHub does not.
        lines = [SourceLine(project_file, 1)]
    related = list(map(_location, lines[1:]))
    if details.partner_location is not None and _is_in_project(details.partner_location):
        related.append({**_location(details.partner_location), "message": _message("The second request")})
    for variant in finding.variants:
        line = next(iter(variant.details.location), None)
        if line is not None and line not in lines and _is_in_project(line):
            related.append({**_location(line), "message": _message(variant.title)})
    replay = "\n".join([replay_advice(finding), *variant_lines(finding)])
    fix = "\n".join([fix_text(finding), *fix_code_lines(details)])
    text = f"Finding {finding.number}: {finding.title}. {finding.text}"
    accepted = finding.accepted
    return {
        "ruleId": finding.check,
        "level": _LEVELS[finding.severity],
        "message": _message(f"{text}\nFix: {fix}\nReplay: {replay}"),
        "locations": list(map(_location, lines[:1])),
        "relatedLocations": [{"id": number, **location} for number, location in enumerate(related, start=1)],
        "partialFingerprints": {"raftchaosFingerprint/v1": finding.fingerprint},
        "properties": {"number": finding.number},
        "suppressions": [] if accepted is None else [{"kind": "external", "justification": accepted.reason}],
    }


def _is_in_project(source: SourceLine) -> bool:
    path = PurePath(source.file)
    return not path.is_absolute() and _INSTALLATION_FOLDERS.isdisjoint(path.parts)


def _location(source: SourceLine) -> dict[str, Any]:
    return {"physicalLocation": {"artifactLocation": {"uri": quote(source.file)}, "region": {"startLine": source.line}}}


def _message(text: str) -> dict[str, str]:
    """Escape brackets, with which a name from the service could form a link (section 3.11.6)."""
    return {"text": text.replace("\\", "\\\\").replace("[", "\\[").replace("]", "\\]")}
