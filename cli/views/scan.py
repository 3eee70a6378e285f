"""The output of a scan: its progress on stderr, and its report.

A *scan* injects faults at each call that a service makes to its *dependencies*, and reports each weakness as a
*finding*. This is the first output that a new user sees, so its text is wrapped to fit 80 columns, even in a log.
"""

from __future__ import annotations

import shlex
import sys
import textwrap
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, assert_never

from raftchaos.cli.views.output import can_redraw, colorize, escape, output_width, print_note, raw_stream, sanitize
from raftchaos.cli.views.progress import progress_bar
from raftchaos.experiments.report.scan.details import detail_lines, fix_code_lines
from raftchaos.experiments.report.scan.findings import acceptance_notes, check_label, new_findings, replay_advice
from raftchaos.experiments.report.text import count_of
from raftchaos.experiments.results.finding_details import FindingDetails, details_of
from raftchaos.experiments.results.scan_report import Criticality, Severity
from raftchaos.scan import progress
from raftchaos.scan.wording.coverage import describe_destinations
from raftchaos.scan.wording.sentences import describe_damage, site_label

if TYPE_CHECKING:
    from rich.console import RenderableType

    from raftchaos.experiments.results.scan_report import DependencyMatrix, ScanReport, TrialTable
    from raftchaos.scan.capture.untouched import UntouchedDestination
    from raftchaos.scan.results import Dependency

TEXT_WIDTH: Final = 80
PROGRESS_LINE_INTERVAL_SECONDS: Final = 10
"""The time between two lines of progress if stderr is not a terminal."""
_MIN_TEXT_WIDTH: Final = 30
"""In a narrower terminal, the indentation would leave too few columns for the text."""
_MAX_LISTED_DESTINATIONS: Final = 8
"""More untouched destinations would push the findings off the screen. The report files list all of them."""
_COLUMN_GAP: Final = "   "
_SEVERITY_STYLES: Final = {Severity.HIGH: "red", Severity.MEDIUM: "yellow", Severity.LOW: "cyan"}
_CRITICALITY_STYLES: Final = {
    Criticality.REQUIRED: "bold",
    Criticality.OPTIONAL: "green",
    Criticality.UNUSED: "dim",
    Criticality.DEGRADED: "yellow",
    Criticality.FALLBACK: "cyan",
    Criticality.UNKNOWN: "yellow",
}

AddressSource = Callable[[], Mapping[str, str]]
"""A function that returns the address of each dependency, by the dependency's name."""
UntouchedSource = Callable[[], Sequence["UntouchedDestination"]]
"""A function that returns the destinations whose connections have passed without a proxy so far."""


class ScanDisplay:
    """The progress of a scan. Targets and findings are printed as lines, and the current trial is a status."""

    def __init__(self, addresses: AddressSource, untouched: UntouchedSource) -> None:
        self._addresses = addresses
        self._untouched = untouched
        self._fraction = 0.0
        self._activity = "Waiting for the service"
        self._last_line_at = time.monotonic()
        self.print_line: Callable[[str], None] = print_note
        self.prints_status = True
        """Whether the status is printed as a line now and then, because nothing redraws it."""

    def update(self, event: progress.ScanEvent) -> None:
        """Show an event of the scan."""
        match event:
            case progress.LearningStarted(request):
                self._activity = f"Learning the calls of {request}"
                self._print_status()
            case progress.LearningFinished(dependencies, requests):
                self._print_targets(f"Scanning {count_of(len(requests), 'request')}.", dependencies)
            case progress.WorkerMeasured(dependencies, jobs_per_second, backlog):
                self.print_line(f"The worker does {jobs_per_second:.1f} jobs per second.")
                self._print_targets(f"Scanning it with backlogs of {count_of(backlog, 'job')}.", dependencies)
            case progress.TrialStarted():
                # Trials reveal further trials, but a progress bar should not move backward.
                self._fraction = max(self._fraction, event.finished_trials / max(event.planned_trials, 1))
                checks = ", ".join(map(check_label, event.checks))
                self._activity = f"Trying {site_label(event.site)}: {checks or 'outage'}"
                self._print_status()
            case progress.FindingConfirmed(finding):
                self.print_line(_one_line(f"Found: {finding.description.title}"))
            case progress.ServiceRestarting(request, recovery):
                self.print_line(_one_line(f"Restarting the service, because {describe_damage(request, recovery)}."))
            case _:
                assert_never(event)

    def render(self) -> RenderableType:
        """Return the status as a single line with a progress bar."""
        from rich.text import Text

        status = Text.from_markup(f"{progress_bar(self._fraction)}  {escape(_one_line(self._activity))}", emoji=False)
        status.no_wrap = True
        status.overflow = "ellipsis"
        return status

    def _print_status(self) -> None:
        now = time.monotonic()
        if self.prints_status and now - self._last_line_at >= PROGRESS_LINE_INTERVAL_SECONDS:
            self._last_line_at = now
            self.print_line(_one_line(f"{self._fraction * 100:3.0f} %  {self._activity}"))

    def _print_targets(self, introduction: str, dependencies: Sequence[Dependency]) -> None:
        lines = []
        if dependencies:
            lines.append(f"{introduction} Faults will be injected into:")
        addresses = self._addresses()
        name_width = max((len(_one_line(dependency.name)) for dependency in dependencies), default=0)
        for dependency in dependencies:
            address = _one_line(addresses.get(dependency.name, ""))
            lines.append(f"  {_one_line(dependency.name):{name_width}}{_COLUMN_GAP}{address}".rstrip())
        if untouched := describe_destinations(self._untouched()):
            lines.append("Not touched:")
            lines += [line for text in _shortened(untouched) for line in _wrap(text, "  ", "    ")]
        for line in lines:
            self.print_line(line)


@contextmanager
def scan_display(addresses: AddressSource = dict, untouched: UntouchedSource = tuple) -> Iterator[ScanDisplay]:
    """Yield a display with a progress bar if stderr is a terminal that can redraw, and with plain lines otherwise.

    Both functions are called once, before the first fault.
    """
    display = ScanDisplay(addresses, untouched)
    if not can_redraw(sys.stderr):
        yield display
        return
    from rich.console import Console
    from rich.live import Live

    console = Console(file=raw_stream(sys.stderr), highlight=False, emoji=False)
    display.print_line = lambda line: console.print(line, markup=False)
    display.prints_status = False
    # Without `redirect_stdout=False`, rich would send to stderr what the command prints to stdout.
    with Live(console=console, get_renderable=display.render, transient=True, redirect_stdout=False):
        yield display


def scan_parts(report: ScanReport, replay_arguments: Sequence[str] | None = None) -> list[RenderableType]:
    """Return the lines of a scan's report. The verdict comes last, where it stays on the screen.

    Args:
        replay_arguments: The arguments of the scan, if they are known and may be printed.
    """
    lines = []
    earlier_details: list[FindingDetails] = []
    first_number_by_code: dict[str, int] = {}
    for number, finding in enumerate(new_findings(report), start=1):
        label = f"{number}. "
        indent = " " * len(label)
        severity = f"[{_SEVERITY_STYLES[finding.severity]}]{finding.severity}[/]"
        lines += ["", f"{label}[bold]{escape(_one_line(finding.title))}[/] ({severity})"]
        lines += map(escape, _wrap(finding.text, indent, indent))
        lines += (escape(indent + _one_line(line)) for line in detail_lines(details_of(finding), earlier_details))
        earlier_details.append(details_of(finding))
        lines += map(escape, _wrap(f"Fix: {finding.fix}", indent, indent))
        if code := details_of(finding).fix_code:
            first_number = first_number_by_code.setdefault(code, number)
            if first_number == number:
                lines += [*(escape(indent + line).rstrip() for line in fix_code_lines(details_of(finding))), ""]
            else:
                lines.append(f"{indent}The code under finding {first_number} fixes this too.")
        if replay_arguments is None:
            lines += map(escape, _wrap(f"Replay: {replay_advice(finding)}", indent, indent))
        else:  # A command is not wrapped, so that it can be copied.
            command = shlex.join(["raftchaos", "scan", f"--replay={finding.replay}", *replay_arguments])
            lines.append(escape(_one_line(f"{indent}Replay: {command}")))
    lines += _matrix_lines(report.matrix)
    if report.trials is not None:
        lines += _trial_lines(report.trials)
    lines += _list_lines("Accepted findings", acceptance_notes(report))
    lines += _list_lines("Not tested", report.not_tested)
    lines += _list_lines("Not touched", _shortened(report.untouched_destinations))
    verdict_label = f"Scan {report.verdict}: "
    first_line, *other_lines = _wrap(report.summary, verdict_label, "")
    lines += ["", f"Scan {colorize(report.verdict)}: {escape(first_line.removeprefix(verdict_label))}"]
    return [*lines, *map(escape, other_lines)]


def _matrix_lines(matrix: DependencyMatrix) -> list[str]:
    """Return the matrix as a table or, if that would be too wide, as a list of each request's dependencies."""
    if not matrix.rows:
        return []
    headers = [_one_line(name) for name in matrix.dependencies]
    request_width = max(len(_one_line(row.request)) for row in matrix.rows)
    widths = [
        max(len(header), *(len(row.cells[index].text) for row in matrix.rows)) for index, header in enumerate(headers)
    ]
    header_line = _COLUMN_GAP.join([" " * request_width, *map(str.ljust, headers, widths)])
    lines = ["", "[bold]What each request needs[/]"]
    if len(f"  {header_line}") <= _text_width():
        lines.append(f"  {escape(header_line)}")
        for row in matrix.rows:
            cells = (
                f"[{_CRITICALITY_STYLES[cell.criticality]}]{cell.text}[/]{' ' * (width - len(cell.text))}"
                for cell, width in zip(row.cells, widths, strict=True)
            )
            lines.append("  " + _COLUMN_GAP.join([escape(_one_line(row.request).ljust(request_width)), *cells]))
    else:
        for row in matrix.rows:
            cells_by_name = zip(headers, row.cells, strict=True)
            criticalities = ", ".join(
                f"{name} {cell.text}" for name, cell in cells_by_name if cell.criticality is not Criticality.UNUSED
            )
            lines += map(escape, _wrap(f"{row.request}: {criticalities or 'nothing'}", "  ", "    "))
    return [*lines, *(escape(line) for note in matrix.notes for line in _wrap(note, "  ", "    "))]


def _trial_lines(table: TrialTable) -> list[str]:
    rows = [[_one_line(cell) for cell in row] for row in (table.headers, *table.rows)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    header, *lines = (escape(_COLUMN_GAP.join(map(str.ljust, row, widths)).rstrip()) for row in rows)
    notes = (escape(line) for note in table.notes for line in _wrap(note, "", ""))
    return ["", f"[bold]{header}[/]", *lines, *notes]


def _list_lines(title: str, texts: Iterable[str]) -> list[str]:
    lines = [escape(line) for text in texts for line in _wrap(text, "  - ", "    ")]
    return ["", f"[bold]{title}[/]", *lines] if lines else []


def _shortened(destinations: Sequence[str]) -> Sequence[str]:
    if len(destinations) <= _MAX_LISTED_DESTINATIONS:
        return destinations
    listed = destinations[: _MAX_LISTED_DESTINATIONS - 1]
    return [*listed, f"and {len(destinations) - len(listed)} more"]


def _wrap(text: str, first_indent: str, indent: str) -> list[str]:
    """Wrap untrusted text. Words stay whole, because users copy settings and addresses."""
    # A nonbreaking space keeps a number and its unit on one line, but would defeat a search for the text in a log.
    lines = textwrap.wrap(
        _one_line(text),
        _text_width(),
        initial_indent=first_indent,
        subsequent_indent=indent,
        break_long_words=False,
        break_on_hyphens=False,
    )
    return [line.replace("\N{NO-BREAK SPACE}", " ") for line in lines]


def _one_line(text: str) -> str:
    """Return untrusted text without control characters, and without line breaks that could forge further output."""
    return " ".join(sanitize(text).expandtabs(1).splitlines())


def _text_width() -> int:
    return max(_MIN_TEXT_WIDTH, min(TEXT_WIDTH, output_width()))
