"""`raftchaos demo`: a complete demonstration on this machine, in about a minute.

The demonstration injects faults into a sample web shop. It uses a cluster of three peers.
"""

from __future__ import annotations

import signal
import time
from typing import TYPE_CHECKING

import click

from raftchaos.cli.options import output_option
from raftchaos.cli.views.output import colorize, escape, print_note, show
from raftchaos.cli.views.progress import task_display
from raftchaos.cli.views.task import latency_part

if TYPE_CHECKING:
    from rich.console import RenderableType

    from raftchaos.analytics.results.views import Forecast
    from raftchaos.cli.demo.demonstration import DemoOutcome
    from raftchaos.experiments.results.tasks import TaskView
    from raftchaos.faults.results.service_map import ServiceLink
    from raftchaos.scan.results.report import ScanReport


@click.command("demo")
@output_option
def command(output: str) -> int:
    """Run a demonstration with three peers and a small shop.

    A scan finds four weaknesses in the shop. Then it fails an experiment, and a corrected release passes the same
    experiment, even though the cluster's leader is killed while the experiment runs. The demo also shows which of the
    shop's services calls which, and a forecast from a generated history.

    Everything runs on loopback in a temporary folder, and is stopped at the end. Exit code 0 means that the findings
    and verdicts are as expected, the experiment survived the loss of the leader, and no fault was left behind.

    \b
    Example:
      raftchaos demo
      raftchaos demo -o json
    """
    outcome = run_demo()
    show(output, outcome, *outcome_parts(outcome))
    return outcome.exit_code


def run_demo() -> DemoOutcome:
    """Run the demonstration, print its progress on stderr, and always stop its child processes afterward."""
    import asyncio

    from raftchaos.cli.demo.demonstration import Demonstration
    from raftchaos.peer.local_peer import kill_marked

    started_at = time.monotonic()
    with task_display() as display:
        demonstration = Demonstration(
            lambda text: print_note(f"{time.monotonic() - started_at:5.1f} s  {text}"), _print_scan, display.update
        )

        async def run_until_signal() -> DemoOutcome:
            loop = asyncio.get_running_loop()
            task = asyncio.current_task()
            assert task is not None
            for signal_number in (signal.SIGTERM, signal.SIGHUP):
                loop.add_signal_handler(signal_number, task.cancel)
            return await demonstration.run()

        try:
            return asyncio.run(run_until_signal())
        except asyncio.CancelledError:
            raise KeyboardInterrupt from None
        finally:
            # The marker identifies the processes that the demonstration has started.
            if demonstration.process_marker:
                kill_marked(demonstration.process_marker)


def _print_scan(report: ScanReport) -> None:
    """Print the scan's report as part of the progress, so that there is something to read during the experiments."""
    from raftchaos.cli.views.markup import render_markup
    from raftchaos.cli.views.scan import scan_parts

    print_note("".join(f"{render_markup(str(line), color=False)}\n" for line in scan_parts(report)))


def _format_map(links: list[ServiceLink]) -> list[str]:
    if not links:
        return []
    calls = dict.fromkeys(f"{escape(link.service)} -> {escape(link.dependency)}" for link in links)
    return ["\n[bold]Who calls whom[/]", *calls, "raftchaos probes the shop, and its proxies relay the payments."]


def _format_forecast(forecast: Forecast) -> str:
    from raftchaos.cli.demo.disk_forecast import DISK_LIMIT, HISTORY_DAYS
    from raftchaos.cli.views.series import crossing_line

    return (
        f"\n[bold]A forecast from a generated history[/]\nThe demo generated {HISTORY_DAYS} days of a disk's usage, "
        f"in percent. {crossing_line(forecast, DISK_LIMIT)}"
    )


def _format_findings(report: ScanReport | None) -> list[str]:
    if report is None:
        return []
    return [
        f"\n[bold]The scan found: {escape(finding.title)}[/]\n{escape(finding.text)}" for finding in report.findings
    ]


def outcome_parts(outcome: DemoOutcome) -> list[RenderableType]:
    """Return the lines and tables that summarize the demonstration."""
    failover = outcome.failover
    service_summary = outcome.task.service
    failover_lines = [
        f"The leader, {escape(failover.killed)}, was killed: {failover.without_leader_seconds * 1000:.0f} ms later "
        f"{escape(failover.leader)} took over, and {escape(failover.killed)} "
        f"was back after {failover.restart_seconds:.1f} s."
    ]
    if failover.time_to_revert_seconds is not None:
        failover_lines.append(
            f"Its fault was reverted within {failover.time_to_revert_seconds * 1000:.0f} ms, by its "
            "surviving processes."
        )
    # An exit code above 1 means that a fault may not have been reverted.
    cleanup_message = (
        "[bold red]A FAULT MAY BE LEFT BEHIND.[/]" if outcome.exit_code > 1 else "[green]No fault left behind.[/]"
    )
    return [
        *_format_map(outcome.links),
        _format_forecast(outcome.generated_forecast),
        *_format_findings(outcome.scan),
        _format_verdict("The shop that needs payments", outcome.first_task),
        _format_verdict("The shop that charges later, in the same experiment", outcome.task),
        *latency_part(service_summary.probes if service_summary else ()),
        *failover_lines,
        f"{cleanup_message} {outcome.seconds:.0f} s in all.",
        *(f"[red]not as expected:[/] {escape(problem)}" for problem in outcome.problems),
    ]


def _format_verdict(shop: str, task: TaskView) -> str:
    from raftchaos.experiments.results.explanations import explain_verdict

    return f"\n[bold]{shop}[/]\n{colorize(task.verdict)}: {escape(explain_verdict(task))}\n"
