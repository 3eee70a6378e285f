"""The output of a running scan: its progress on stderr, and each finding as soon as it is confirmed."""

import math
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Final, assert_never

lazy from rich.console import Console, RenderableType
lazy from rich.live import Live
lazy from rich.text import Text

from raftchaos.cli.views.markup import render_markup
from raftchaos.cli.views.output import (
    OutputClosedError,
    OutputFailedError,
    can_redraw,
    emit,
    escape,
    print_note,
    progress_bar,
    raw_stream,
    render,
)
from raftchaos.cli.views.scan_findings import FindingsView
from raftchaos.cli.views.scan_text import COLUMN_GAP, first_destinations, one_line, wrap
from raftchaos.common.schema.errors import spelling_hint
from raftchaos.reports.text import count_of, format_duration
from raftchaos.scan.reports.findings import check_label, status_label
from raftchaos.scan.results import progress
from raftchaos.scan.wording.coverage import describe_destinations
from raftchaos.scan.wording.findings import describe_finding
from raftchaos.scan.wording.refusals import describe_refusal
from raftchaos.scan.wording.sentences import describe_damage, site_label
lazy from raftchaos.capture.untouched import UntouchedDestination
lazy from raftchaos.scan.model.accepted_entries import AcceptedEntry
lazy from raftchaos.scan.results.report import ReportedFinding
lazy from raftchaos.scan.results.scan_result import Dependency, NeededRestart

SILENCE_SECONDS: Final = 20
"""Without a terminal, the status is printed after this time without a line on stderr. It must never reach 30 s."""
_SILENCE_CHECK_SECONDS: Final = 0.5
_ROUND_NAMES: Final = {
    1: "the most promising trials",
    2: "more races, slow dependencies",
    3: "all commit points",
    4: "all calls",
}

AddressSource = Callable[[], Mapping[str, str]]
"""A function that returns the address of each dependency, by the dependency's name."""
UntouchedSource = Callable[[], Sequence["UntouchedDestination"]]
"""A function that returns the destinations whose connections have passed without a proxy so far."""


class ScanDisplay:
    """The progress of a scan. Targets and findings are printed as lines, and the current trial is a status.

    Args:
        addresses: Is called once, before the first fault. So is `untouched`.
        output: The format of stdout. If that is meant for a program, the findings are printed on stderr.
        accepted: The findings that were known before the scan, so that their titles are enough.
    """

    def __init__(
        self,
        findings: FindingsView,
        addresses: AddressSource = dict,
        untouched: UntouchedSource = tuple,
        *,
        output: str = "table",
        accepted: Sequence[AcceptedEntry] = (),
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._findings = findings
        self._addresses = addresses
        self._untouched = untouched
        self._output = output
        self._accepted = accepted
        self._clock = clock
        self._live: Live | None = None
        self._lock = threading.RLock()
        """Keeps the status from being printed within a finding."""
        self._heading = "Starting"
        self._announced_headings: set[str] = set()
        self._trial: progress.TrialStarted | None = None
        self._started_at = clock()
        self._deadline = math.inf
        self._fraction = 0.0
        self._activity = "Checking that everything works without faults"
        self._last_line_at = clock()
        self._ends_with_blank_line = False
        self._restart_reasons: set[str] = set()
        self._has_met_rate_limit = False
        self._accepted_numbers: set[int] = set()
        self._is_worker = False
        self._is_paused = False

    @contextmanager
    def running(self) -> Iterator[None]:
        """Show a progress bar during the block. Without a terminal, print the status whenever there is a silence."""
        if not can_redraw(sys.stderr):
            has_ended = threading.Event()
            # A thread works even while the event loop is busy.
            thread = threading.Thread(target=self._break_silences, args=[has_ended], daemon=True)
            thread.start()
            try:
                yield
            finally:
                has_ended.set()
                thread.join()
            return
        console = Console(file=raw_stream(sys.stderr), highlight=False, emoji=False)
        # Without `redirect_stdout=False`, rich would send to stderr what the command prints to stdout.
        self._live = Live(console=console, get_renderable=self._render_status, transient=True, redirect_stdout=False)
        with self._live:
            yield

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Show neither the status nor a line during the block, in which the user answers a question."""
        with self._lock:
            self._is_paused = True
            if self._live is not None:
                self._live.stop()
        try:
            yield
        finally:
            self._is_paused = False
            if self._live is not None:
                self._live.start()

    def _break_silences(self, has_ended: threading.Event) -> None:
        while not has_ended.wait(_SILENCE_CHECK_SECONDS):
            with self._lock:
                if self._clock() - self._last_line_at >= SILENCE_SECONDS:
                    self.print_line(self._status())

    def update(self, event: progress.ScanEvent) -> None:
        """Show an event of the scan."""
        with self._lock:
            self._show(event)

    def _show(self, event: progress.ScanEvent) -> None:
        match event:
            case progress.OperationStarted() | progress.FlowStarted() | progress.LearningStarted():
                self._trial = None
                self._set_status(*_describe_preparation(event))
            case progress.LearningFinished(dependencies, requests, may_have_more_requests):
                is_batch_job = any(request.normal_outcome.exit_code is not None for request in requests)
                subject = "the command as a batch job" if is_batch_job else count_of(len(requests), "request")
                self._print_targets(f"Scanning {subject}{' first' if may_have_more_requests else ''}.", dependencies)
            case progress.DependenciesAdded(dependencies):
                self._print_dependencies("A further flow calls other servers.", dependencies)
            case progress.LastFlowLearned(request_count):
                self.print_line(f"Scanning {count_of(request_count, 'request')} in all.")
            case progress.TableNotFound():
                self.print_line(one_line(_describe_unknown_table(event)))
            case progress.WorkerMeasured(dependencies, jobs_per_second, backlog):
                self._is_worker = True
                self.print_line(f"The worker does {jobs_per_second:.1f} jobs per second.")
                self._print_targets(f"Scanning it with backlogs of {count_of(backlog, 'job')}.", dependencies)
            case progress.TrialStarted():
                self._show_trial(event)
            case progress.FindingConfirmed(finding, number):
                self._print_finding(describe_finding(finding, number, self._accepted))
            case progress.ServiceRestarting() | progress.RequestRefused() | progress.RateLimitReached():
                self._show_obstacle(event)
            case progress.FlowFinishing(seconds):
                self._trial = None
                self._set_status("Finishing", f"The flow gets up to {format_duration(seconds)} to clean up")
            case _:
                assert_never(event)

    def _show_obstacle(
        self, event: progress.ServiceRestarting | progress.RequestRefused | progress.RateLimitReached
    ) -> None:
        match event:
            case progress.ServiceRestarting(restart):
                self._show_restart(restart)
            case progress.RequestRefused(refusal):
                self.print_line(one_line(describe_refusal(refusal)))
            case progress.RateLimitReached():
                self._show_rate_limit(event)
            case _:
                assert_never(event)

    def _show_rate_limit(self, event: progress.RateLimitReached) -> None:
        self._activity = f"Waiting {format_duration(event.seconds)}, because {event.request} got status 429"
        if self._findings.verbose or not self._has_met_rate_limit:
            self.print_line(one_line(f"{self._activity}. A higher rate limit makes the scan faster."))
        self._has_met_rate_limit = True

    def _show_trial(self, event: progress.TrialStarted) -> None:
        self._trial = event
        self._deadline = self._clock() + event.available_seconds
        elapsed_seconds = self._clock() - self._started_at
        needed_seconds = math.inf if event.needed_seconds is None else event.needed_seconds
        seconds = min(needed_seconds, event.available_seconds)
        # Trials reveal further trials, but a progress bar should not move backward.
        self._fraction = max(self._fraction, elapsed_seconds / max(elapsed_seconds + seconds, 1.0))
        checks = ", ".join(map(check_label, event.checks))
        if not checks:
            checks = "all checks" if event.site.call else "outage"
        heading = "Faults of the worker" if self._is_worker else _describe_round(event.round_number)
        self._set_status(heading, f"Trying {site_label(event.site)}: {checks}")

    def _show_restart(self, restart: NeededRestart) -> None:
        reason = describe_damage(restart)
        if self._findings.verbose or reason not in self._restart_reasons:
            self._restart_reasons.add(reason)
            self.print_line(one_line(f"Restarting the service, because {reason}."))

    def print_line(self, line: str) -> None:
        """Print a line on stderr, above the progress bar if there is one."""
        with self._lock:
            self._last_line_at = self._clock()
            self._ends_with_blank_line = False
            if self._is_paused:
                return
            if self._live is None:
                print_note(line)
            else:
                with suppress(OSError):  # The terminal may be closed, and its SIGHUP still on the way.
                    self._live.console.print(line, markup=False, soft_wrap=True)

    def _render_status(self) -> RenderableType:
        """Return the status as a single line with a progress bar."""
        status = Text.from_markup(f"{progress_bar(self._fraction)}  {escape(self._status())}", emoji=False)
        status.no_wrap = True
        status.overflow = "ellipsis"
        return status

    def _status(self) -> str:
        """Return a line such as "[1:05] Round 4 of 4 (all calls): 12 of 63 trials, about 2 min left. Trying GET /"."""
        minutes, seconds = divmod(int(self._clock() - self._started_at), 60)
        text = f"[{minutes}:{seconds:02}] {self._heading}"
        if (trial := self._trial) is not None:
            if trial.needed_seconds is None:  # Most trials are not planned yet, so a total would mislead.
                text += f": {count_of(trial.finished_trials, 'trial')} so far"
            else:
                text += f": {trial.finished_trials} of {count_of(trial.planned_trials, 'trial')}"
                text += f", {_describe_estimate(trial.needed_seconds, self._deadline - self._clock())}"
        return one_line(f"{text}. {self._activity}")

    def _set_status(self, heading: str, activity: str) -> None:
        # Suspects and newly revealed trials return to an earlier round, which is not worth a line each time.
        is_wanted = heading not in self._announced_headings or (self._findings.verbose and activity != self._activity)
        self._announced_headings.add(heading)
        self._heading = heading
        self._activity = activity
        if self._live is None and is_wanted:
            self.print_line(self._status())

    def _print_finding(self, finding: ReportedFinding) -> None:
        if finding.accepted is not None:
            if finding.number not in self._accepted_numbers:
                self.print_line(one_line(f"Found: {finding.number}. {finding.title} ({status_label(finding)})"))
            self._accepted_numbers.add(finding.number)
            return
        lines = self._findings.lines(finding)
        if not lines:
            return
        headline = f"Found: {render_markup(lines[0], color=False)}"
        if self._output != "table":
            self.print_line(headline)
            for line in lines[1:]:
                self.print_line(render_markup(line, color=False))
            return
        if self._live is not None and not can_redraw(sys.stdout):
            self.print_line(headline)  # The person at the terminal may not see stdout.
        self._print_on_stdout(lines)

    def _print_on_stdout(self, lines: Sequence[str]) -> None:
        if self._live is not None:
            self._live.stop()
        # The scan continues, because it may have files to write. The end of the report meets the same error.
        with suppress(OutputClosedError, OutputFailedError):
            if not self._ends_with_blank_line:
                emit("")
            render(*lines)
            emit("")
        self._ends_with_blank_line = True
        if self._live is not None:
            self._live.start()

    def _print_dependencies(self, introduction: str, dependencies: Sequence[Dependency]) -> None:
        lines = []
        if dependencies:
            lines.append(f"{introduction} Faults will be injected into:")
        addresses = self._addresses()
        name_width = max((len(one_line(dependency.name)) for dependency in dependencies), default=0)
        for dependency in dependencies:
            address = one_line(addresses.get(dependency.name, ""))
            lines.append(f"  {one_line(dependency.name):{name_width}}{COLUMN_GAP}{address}".rstrip())
        for line in lines:
            self.print_line(line)

    def _print_targets(self, introduction: str, dependencies: Sequence[Dependency]) -> None:
        self._print_dependencies(introduction, dependencies)
        if untouched := describe_destinations(self._untouched()):
            self.print_line("Called without faults:")
            for text in first_destinations(untouched):
                for line in wrap(text, "  ", "    "):
                    self.print_line(line)


def _describe_round(number: int | None) -> str:
    return "Starts and stops" if number is None else f"Round {number} of {len(_ROUND_NAMES)} ({_ROUND_NAMES[number]})"


def _describe_preparation(
    event: progress.OperationStarted | progress.FlowStarted | progress.LearningStarted,
) -> tuple[str, str]:
    """Return the heading and the activity for work that has no faults."""
    match event:
        case progress.OperationStarted(operation, finished, total):
            activity = f"{finished} of {count_of(total, 'operation')} done. Sending {operation}"
            return "Making flows from the OpenAPI document", activity
        case progress.FlowStarted(flow):
            return "Finding the steps of the flows", f"Running `{flow}` twice without faults"
        case progress.LearningStarted(request):
            return "Learning the calls without faults", f"Sending {request}"


def _describe_estimate(needed_seconds: float, available_seconds: float) -> str:
    text = f"about {_rounded_duration(needed_seconds)} left"
    if needed_seconds > available_seconds:
        text += f", but --max-duration ends in {format_duration(max(1, round(available_seconds)))}"
    return text


def _rounded_duration(seconds: float) -> str:
    """Round up to 10 s, or to minutes from 90 s on, since an estimate is no more precise."""
    step = 10 if seconds <= 90 else 60
    return format_duration(step * max(1, math.ceil(seconds / step)))


def _describe_unknown_table(event: progress.TableNotFound) -> str:
    option = "--data-table" if event.is_data else "--log-table"
    hint = spelling_hint(event.pattern, event.known_tables) if event.known_tables else "the scan has seen no table"
    return f"warning: {option} {event.pattern!r} names no table or column that was used without faults; {hint}"
