"""The findings of a scan in the terminal. Each is printed once, as soon as it is confirmed.

They go to stdout, like the rest of the report. So a report in a file is complete, and a log of both streams has no
finding twice. The end of the report lists their titles, with whatever the scan has learned about them since.
"""

import itertools
import shlex
from collections.abc import Callable, Sequence
from typing import Final

from raftchaos.cli.views.output import escape
from raftchaos.cli.views.scan_text import one_line, wrap
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.reports.details import fix_code_lines, location_lines, trial_lines
from raftchaos.scan.reports.excerpts import excerpt
from raftchaos.scan.reports.findings import replay_advice, status_label, variant_lines
from raftchaos.scan.results.finding_details import FindingDetails
from raftchaos.scan.results.report import ReportedFinding

_SEVERITY_STYLES: Final = {Severity.HIGH: "red", Severity.MEDIUM: "yellow", Severity.LOW: "cyan"}


class FindingsView:
    """Turns the findings of one scan into lines of markup, and remembers what the reader has seen.

    Args:
        replay_arguments: Returns the arguments of the scan, or None if they are not known or may not be printed.
        verbose: Whether nothing is left out.
    """

    def __init__(
        self, replay_arguments: Callable[[], Sequence[str] | None] = lambda: None, *, verbose: bool = False
    ) -> None:
        self.verbose = verbose
        self._replay_arguments = replay_arguments
        self._printed_findings: dict[int, ReportedFinding] = {}
        """The version of each finding that the reader has seen in full, by its number."""
        self._announced_severities: dict[int, Severity] = {}
        self._first_number_by_code: dict[str, int] = {}

    def lines(self, finding: ReportedFinding) -> list[str]:
        """Return a whole finding if it is new, only its title if its severity has changed, and otherwise nothing."""
        former_severity = self._announced_severities.get(finding.number)
        self._announced_severities[finding.number] = finding.severity
        if former_severity is None:
            self._printed_findings[finding.number] = finding
            return self._lines(finding, None)
        if former_severity is finding.severity:
            return []
        return [_title(finding, remark=f"was {former_severity}")]

    def final_lines(self, findings: Sequence[ReportedFinding]) -> list[str]:
        """Return the findings that are still to be shown and, if others were shown during the scan, a list of all."""
        needs_list = bool(self._printed_findings and findings)
        lines = []
        for finding in findings:
            if finding.number not in self._printed_findings:
                lines += ["", *self.lines(finding)]
        if needs_list:
            lines += ["", "[bold]Findings[/]"]
            for finding in findings:
                lines += self._lines(finding, self._printed_findings[finding.number], margin="  ")
        return lines

    def _lines(self, finding: ReportedFinding, earlier: ReportedFinding | None, margin: str = "") -> list[str]:
        """Return the title of a finding, and all of it that differs from an earlier version."""
        indent = " " * len(f"{margin}{finding.number}. ")
        body = [
            *self._evidence_lines(finding, earlier, indent),
            *self._fix_lines(finding, earlier, indent),
        ]
        if earlier is None or earlier.replay != finding.replay:
            body += self._replay_lines(finding, indent)
        if self.verbose:
            seen = [] if earlier is None else variant_lines(earlier)
            body += [indent + one_line(line) for line in variant_lines(finding) if line not in seen]
        title = margin + _title(finding, remark=None if earlier is None else _describe_change(finding, earlier))
        return [title, *(escape(line).rstrip() for line in body)]

    def _details(self, finding: ReportedFinding) -> FindingDetails:
        return finding.details if self.verbose else excerpt(finding.details, finding.subjects)

    def _evidence_lines(self, finding: ReportedFinding, earlier: ReportedFinding | None, indent: str) -> list[str]:
        details = self._details(finding)
        lines = []
        if earlier is None or location_lines(self._details(earlier)) != location_lines(details):
            lines += location_lines(details)
        if earlier is None or earlier.replay != finding.replay or not _has_trial(earlier):
            lines += trial_lines(details, is_excerpt=not self.verbose)
        text = finding.text if earlier is None else _new_parts(finding.text_parts, earlier.text_parts)
        return [*wrap(text, indent, indent), *(indent + one_line(line) for line in lines)]

    def _fix_lines(self, finding: ReportedFinding, earlier: ReportedFinding | None, indent: str) -> list[str]:
        text = _new_parts(self._fix_parts(finding), () if earlier is None else self._fix_parts(earlier))
        lines = wrap(f"Fix: {text}", indent, indent) if text else []
        code = finding.details.fix_code
        if not self.verbose or not code or (earlier is not None and earlier.details.fix_code == code):
            return lines
        first_number = self._first_number_by_code.setdefault(code, finding.number)
        if first_number != finding.number:
            return [*lines, f"{indent}The code under finding {first_number} fixes this too."]
        return [*lines, *(indent + line for line in (*fix_code_lines(finding.details), ""))]

    def _fix_parts(self, finding: ReportedFinding) -> list[str]:
        note = finding.details.fix_code_note
        if finding.details.fix_code and not self.verbose:
            note = "`--verbose` and `--report` add tested code."
        return [part for part in (*(finding.fix_parts or [finding.fix]), note) if part]

    def _replay_lines(self, finding: ReportedFinding, indent: str) -> list[str]:
        arguments = self._replay_arguments()
        if arguments is None:
            return wrap(f"Replay: {replay_advice(finding)}", indent, indent)
        # A command is not wrapped, so that it can be copied.
        command = shlex.join(["raftchaos", "scan", f"--replay={finding.replay}", *arguments])
        return [one_line(f"{indent}Replay: {command}")]


def _title(finding: ReportedFinding, remark: str | None) -> str:
    status = f"[{_SEVERITY_STYLES[finding.severity]}]{status_label(finding)}[/]"
    if remark is not None:
        status += f", {remark}"
    return f"{finding.number}. [bold]{escape(one_line(finding.title))}[/] ({status})"


def _describe_change(finding: ReportedFinding, earlier: ReportedFinding) -> str | None:
    """Return why a finding has other evidence than when it was printed, or None if that has stayed the same."""
    if earlier.severity is not finding.severity:
        return f"was {earlier.severity}"
    if earlier.replay != finding.replay:
        return "now shown with a later trial"
    earlier_location = earlier.details.location
    location = finding.details.location
    if earlier_location and location and earlier_location[0] != location[0]:
        return "with a corrected source line"
    return None


def _new_parts(parts: Sequence[str], earlier_parts: Sequence[str]) -> str:
    """Return a text from the first of its parts on that its earlier version lacks."""
    return " ".join(itertools.dropwhile(earlier_parts.__contains__, parts))


def _has_trial(finding: ReportedFinding) -> bool:
    return bool(trial_lines(finding.details))
