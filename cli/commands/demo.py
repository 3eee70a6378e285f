"""`raftchaos demo`: a complete demonstration on this machine, in about a minute.

The demonstration injects faults into a sample web shop. It uses a cluster of three peers.
"""

import signal
import time
lazy import asyncio

import click
lazy from rich.console import RenderableType

from raftchaos.cli.options import output_option
from raftchaos.cli.views.output import colorize, emit, escape, print_note, render, show
lazy from raftchaos.analytics.results.views import Forecast
lazy from raftchaos.cli.commands.status import status_parts
lazy from raftchaos.cli.demo.demonstration import Demonstration, DemoOutcome
lazy from raftchaos.cli.demo.disk_forecast import DISK_LIMIT, HISTORY_DAYS
lazy from raftchaos.cli.demo.events import DemoEvent, Part, Progress, ScanEnded, ScanLeftOut, ServiceMap
lazy from raftchaos.cli.demo.failover import Failover
lazy from raftchaos.cli.views.scan import scan_parts
lazy from raftchaos.cli.views.series import crossing_line
lazy from raftchaos.cli.views.task import latency_part
lazy from raftchaos.client.messages.cluster import ClusterStatus
lazy from raftchaos.common.verdict import Verdict
lazy from raftchaos.faults.results.service_map import ServiceLink
lazy from raftchaos.peer.local.local_peer import kill_marked
lazy from raftchaos.verdicts.results.tasks import TaskView
lazy from raftchaos.verdicts.wording.explanations import explain_verdict


@click.command("demo")
@output_option
def command(output: str) -> int:
    """Run a demonstration with three peers and a small shop.

    The peers form a cluster, and a generated history of a disk is forecast. The shop fails an experiment, and a
    corrected release passes it, even though the cluster's leader is killed meanwhile. A scan finds four weaknesses in
    the shop's orders service.

    Everything runs on loopback in a temporary folder, and is stopped at the end. Exit code 0 means that the findings
    and verdicts are as expected, the experiment survived the loss of the leader, and no fault was left behind.

    \b
    Example:
      raftchaos demo
      raftchaos demo -o json
    """
    outcome = _run_demo(prints_results=output not in ("json", "yaml"))
    show(output, outcome, *outcome_parts(outcome))
    return outcome.exit_code


def _run_demo(*, prints_results: bool) -> DemoOutcome:
    """Run the demonstration, print its progress on stderr, and always stop its child processes afterward."""
    started_at = time.monotonic()

    def print_event(event: DemoEvent) -> None:
        if isinstance(event, Progress):
            print_note(f"{time.monotonic() - started_at:4.0f} s  {event.text}")
        elif prints_results and (parts := event_parts(event)):
            render(*parts)
            emit("")

    demonstration = Demonstration(print_event)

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


def event_parts(event: DemoEvent) -> list[RenderableType]:
    """Return the lines and tables that show one result, or the heading of a part. Progress has none."""
    headings = {Part.WATCH: "Watch a system", Part.TEST: "Test a running system", Part.SCAN: "Scan a service"}
    match event:
        case Part():
            return [f"[bold]== {headings[event]} ==[/]"]
        case ClusterStatus():
            return ["$ raftchaos status", *status_parts(event)]
        case Forecast():
            return [_forecast_line(event)]
        case TaskView():
            return _verdict_parts(event)
        case Failover():
            return [*_failover_lines(event)]
        case ServiceMap(links):
            return [*_map_lines(links)]
        case ScanEnded(scan_command, report):
            return [f"$ {escape(scan_command)}", *scan_parts(report)]
        case ScanLeftOut(explanation):
            return [f"The scan is left out: {escape(explanation)}"]
    return []


def _forecast_line(forecast: Forecast) -> str:
    return (
        f"New peers have no history, so the demo generated {HISTORY_DAYS} days of a disk's usage, in percent.\n"
        f"{crossing_line(forecast, DISK_LIMIT)}"
    )


def _verdict_parts(task: TaskView) -> list[RenderableType]:
    verdict_line = f"{colorize(task.verdict)}: {escape(explain_verdict(task))}"
    if task.verdict is not Verdict.PASSED or task.service is None:
        return [verdict_line]
    return [verdict_line, *latency_part(task.service.probes)]


def _failover_lines(failover: Failover) -> list[str]:
    lines = [
        f"The leader, {escape(failover.killed)}, was killed: {failover.without_leader_seconds * 1000:.0f} ms later "
        f"{escape(failover.leader)} took over, and {escape(failover.killed)} "
        f"was back after {failover.restart_seconds:.1f} s."
    ]
    if failover.time_to_revert_seconds is not None:
        lines.append(
            f"Its fault was reverted within {failover.time_to_revert_seconds * 1000:.0f} ms, by its "
            "surviving processes."
        )
    return lines


def _map_lines(links: list[ServiceLink]) -> list[str]:
    if not links:
        return []
    calls = dict.fromkeys(f"  {escape(link.service)} -> {escape(link.dependency)}" for link in links)
    return ["`raftchaos discover` saw these calls. raftchaos probes the shop, and relays its payments.", *calls]


def outcome_parts(outcome: DemoOutcome) -> list[RenderableType]:
    """Return the last lines of the demonstration, which say whether everything went as expected."""
    # An exit code above 1 means that a fault may not have been reverted.
    cleanup_message = (
        "[bold red]A FAULT MAY BE LEFT BEHIND.[/]" if outcome.exit_code > 1 else "[green]No fault left behind.[/]"
    )
    return [
        f"{cleanup_message} The demo took {outcome.seconds:.0f} s.",
        *(f"[red]not as expected:[/] {escape(problem)}" for problem in outcome.problems),
    ]
