"""The options and the execution of a scan, which `raftchaos scan` and `raftchaos init` share."""

import functools
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Final, assert_never
lazy import asyncio

import click

from raftchaos.capture.compose.options import ComposeStep
from raftchaos.cli.compose_options import STEP_DESCRIPTIONS
from raftchaos.cli.error_text import format_error
from raftchaos.cli.options import duration_seconds
from raftchaos.cli.views.output import print_note
lazy from raftchaos.cli.signals import cancel_on_signal
lazy from raftchaos.cli.views.scan_findings import FindingsView
lazy from raftchaos.cli.views.scan_progress import ScanDisplay
lazy from raftchaos.cli.views.scan_question import ask_about_traffic, ask_for_token, can_ask
lazy from raftchaos.cli.views.scan_text import one_line
lazy from raftchaos.reports.text import count_of
lazy from raftchaos.scan.inputs import plan
lazy from raftchaos.scan.inputs.plan import OperationsTried, ScanNotice, ScanPlan
lazy from raftchaos.scan.results.scan_result import ScanResult
lazy from raftchaos.scan.wording.coverage import describe_skipped
lazy from raftchaos.scan.wording.databases import describe_access
lazy from raftchaos.scan.wording.left_behind import describe_left_behind
lazy from raftchaos.scan.wording.sentences import describe_failure_without_faults, request_label
lazy from raftchaos.scan.workflow.scan import Scan, ScanHalted

DEFAULT_APPLICATION: Final = Path("chaos/application.yaml")
_MAX_DURATION_SECONDS: Final = 6 * 3600
_HALTED_EXIT_CODE: Final = 4
"""The exit code of a halted scan, which is that of a halted experiment."""


def positive_duration(text: str) -> float:
    """Parse the value of an option that limits the time of a scan."""
    seconds = duration_seconds(text)
    if not 0 < seconds <= _MAX_DURATION_SECONDS:
        raise click.BadParameter(f"found {text!r}, expected more than 0 s and at most 6 h")
    return seconds


allow_host_option = click.option(
    "--allow-host",
    "hosts",
    metavar="HOST[:PORT]",
    multiple=True,
    help="Also inject faults into the command's connections to this host or tunnel. Repeatable.",
)
allow_traffic_option = click.option(
    "--allow-traffic",
    "allowed_traffic",
    metavar="HOST:PORT",
    multiple=True,
    help="Let this other machine get the writes, mails or encrypted data of each run, without faults. Repeatable.",
)
timeout_option = click.option(
    "--timeout",
    type=positive_duration,
    default="10s",
    show_default=True,
    metavar="TIME",
    help="How long a request may wait for a dependency that hangs, and how long recovery may take.",
)
report_option = click.option(
    "--report",
    "reports",
    type=click.Path(path_type=Path),
    multiple=True,
    metavar="FILE",
    help="Write a report; its format follows from the name: .html, .md, .xml (JUnit), .json, .sarif. Repeatable.",
)
start_timeout_option = click.option(
    "--start-timeout",
    type=positive_duration,
    metavar="TIME",
    help="How long the service may take to start; default 60s, or 3s without a command.",
)


def run_scan(
    plan: ScanPlan, output: str, findings: FindingsView, show_partial_result: Callable[[Scan, ScanResult], object]
) -> tuple[Scan, ScanResult | None]:
    """Run a scan with live progress. The result is None after a dry run.

    Args:
        output: The value of `--output`.
        findings: Shows each finding as soon as it is confirmed.
        show_partial_result: Prints the findings so far if the scan is interrupted.
    """
    scan = Scan(plan)
    display = ScanDisplay(findings, scan.addresses, scan.untouched_destinations, output=output, accepted=plan.accepted)
    try:
        result = _run(scan, display)
    except (KeyboardInterrupt, SystemExit, ScanHalted) as ending:
        is_halted = isinstance(ending, ScanHalted)
        # Many users press Ctrl-C twice, which must not cut the findings short.
        previous_handler = signal.signal(signal.SIGINT, signal.SIG_IGN)
        try:
            print_note("halted by `raftchaos halt`" if is_halted else "interrupted")
            print_note("the scan's faults are reverted")  # They have ended with its proxy process.
            _print_closed_proxies(plan)
            if scan.result is not None:
                show_partial_result(scan, scan.result)
        finally:
            signal.signal(signal.SIGINT, previous_handler)
        if is_halted:
            raise SystemExit(_HALTED_EXIT_CODE) from None
        raise
    _print_closed_proxies(plan)
    return scan, result


def _print_closed_proxies(plan: ScanPlan) -> None:
    """Say that a service which the user has started is still pointed at proxies that have ended with the scan."""
    if plan.starts_program:
        return
    for proxy in plan.proxies:
        print_note(
            f"note: the proxy at {proxy.listen} is closed, so your service cannot reach {proxy.name} through it. "
            f"Scan again, or point the service back at {proxy.upstream}."
        )


def print_scan_notes(scan: Scan) -> None:
    """Print why the scan has ended early, if it has, and where the command's output is."""
    if scan.end_error is not None:
        print_note(f"note: {scan.end_error.message}")
    if scan.workload_error is not None:
        error = scan.workload_error
        print_note(f"error: {format_error(error.message, error.hint) if error.has_specific_hint else error.message}")
    if scan.log_file is not None:
        print_note(f"The output of the command is in {scan.log_file}.")


def _run(scan: Scan, display: ScanDisplay) -> ScanResult | None:
    with display.running():

        def on_notice(notice: ScanNotice) -> None:
            display.print_line(_describe_notice(notice))

        ask = functools.partial(ask_about_traffic, display) if can_ask() else None
        ask_token = functools.partial(ask_for_token, display) if can_ask() else None
        return asyncio.run(cancel_on_signal(scan.run(display.update, on_notice, ask, ask_token)))


def _describe_notice(notice: ScanNotice) -> str:  # noqa: C901 - one flat case for each notice
    match notice:
        case plan.CaptureSkipped(explanation):
            return f"note: {explanation}. Only the proxies of --proxy get faults. Other traffic is not checked."
        case plan.DependencyUnreachable(proxy):
            return f"note: the proxy {proxy.name} cannot connect to {proxy.upstream}. Is that dependency running?"
        case plan.StillWaitingForService(origins, timeout_seconds):
            return f"Waiting for {', '.join(origins)}, for at most {timeout_seconds:g} s."
        case plan.RequestStillFails(request, detail, timeout_seconds):
            return f"{request}: {detail}. In case the service is starting, retrying for at most {timeout_seconds:g} s."
        case plan.RequestLeftOut(request, outcome):
            return f"note: {request_label(request)} is left out: {describe_failure_without_faults(outcome)}."
        case plan.SlowStepLeftOut(request, timeout_seconds):
            problem = f"it took longer than {timeout_seconds:g} s without faults"
            return f"note: {request_label(request)} is left out: {problem}. To scan it, raise --timeout."
        case plan.OperationsTried():
            return _describe_operations(notice)
        case plan.DataLeftBehind(changed_records, left_records, row_comparison):
            lines = describe_left_behind(changed_records, left_records, row_comparison)
            return "\n  ".join(["Left behind:", *lines])
        case plan.FlowNotRun(flow):
            return f"note: a dry run does not run the flow `{flow}`, because it would write."
        case plan.JobNotRun(command, None):
            return f"note: a dry run does not run the batch job `{command}`, so its dependencies are unknown."
        case plan.JobNotRun(command, file):
            return (
                f"note: a dry run does not run `{command}`, which may be a batch job. "
                f"If it starts your service, add --application {file}."
            )
        case plan.ApplicationIgnored(file):
            return f"note: the command does not start the application of {file}, so it is scanned as a batch job."
        case plan.HooksLeftOut():
            return "note: the service exited with the hook that finds lines of code, so it now runs without that."
        case plan.RowsNotice(dependency, login, unread_reason, server_message, address):
            return describe_access(dependency, login, unread_reason, server_message, address)
        case ComposeStep():
            return STEP_DESCRIPTIONS[notice]
        case _:
            assert_never(notice)


def _describe_operations(notice: OperationsTried) -> str:
    total = count_of(notice.total_count, "operation")
    flows = f", in {count_of(notice.flow_count, 'flow')}" if notice.flow_count else ""
    lines = [f"The scan can send {notice.scanned_count} of {total}{flows}."]
    if untried_count := notice.total_count - notice.scanned_count - len(notice.skipped):
        lines = [f"The scan got to {notice.scanned_count} of {total}{flows}, and has not tried {untried_count} others."]
    if notice.skipped:
        causes = describe_skipped(notice.skipped, notice.failing, is_brief=True)
        lines += ["Left out:", *(f"  {one_line(line)}" for line in causes)]
        lines.append("To scan one of these, send it with --url or in a --flow. To do without it, --exclude it.")
    if notice.login_advice is not None:
        lines.append(f"To log in, {notice.login_advice}.")
    return "\n".join(lines)
