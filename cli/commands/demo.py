"""`raftchaos demo`: a complete demonstration on this machine, in about a minute.

The demonstration injects faults into a sample web shop. It uses a cluster of three *peers* (raftchaos servers).
"""

from __future__ import annotations

import os
import signal
import time
from typing import TYPE_CHECKING

import click

from raftchaos.address import DEFAULT_API, is_loopback, parse_address
from raftchaos.cli import PEER_VARIABLE
from raftchaos.cli.options import output_option
from raftchaos.cli.views.output import colorize, escape, print_note, show
from raftchaos.cli.views.progress import task_display
from raftchaos.cli.views.task import latency_part
from raftchaos.errors import UsageError

if TYPE_CHECKING:
    from rich.console import RenderableType

    from raftchaos.demo.demonstration import DemoOutcome
    from raftchaos.model.api.scan_report import ScanReport
    from raftchaos.model.api.tasks import TaskView


@click.command("demo")
@click.option(
    "--shop",
    "port",
    type=click.IntRange(1, 65_535),
    metavar="PORT",
    help="Only run the shop on this port, with a peer and its proxies, until Ctrl-C, so you can explore it.",
)
@click.option("--fixed", is_flag=True, help="With --shop: run the release that has no weak spot.")
@click.option(
    "--peer",
    "listen",
    metavar="HOST:PORT",
    envvar=PEER_VARIABLE,
    default=DEFAULT_API,
    show_default=True,
    show_envvar=True,
    help="With --shop: the API address of its peer, on loopback.",
)
@output_option
def command(port: int | None, fixed: bool, listen: str, output: str) -> int:
    """Run a demonstration with three peers and a small shop.

    A scan finds two weaknesses in the shop. Then the shop fails an experiment, and a corrected release passes the same
    experiment, even though the cluster's leader is killed while the experiment runs.

    Everything runs on loopback in a temporary folder, and is stopped at the end. Exit code 0 means that the findings
    and verdicts are as expected, the experiment survived the loss of the leader, and no fault was left behind.

    \b
    Example:
      raftchaos demo
      raftchaos demo -o json
      raftchaos demo --shop 9000
    """
    if port is not None:
        _serve_shop(port, listen, fixed)
        return 0
    if fixed:
        raise UsageError("--fixed requires --shop", hint="for example `raftchaos demo --shop 9000 --fixed`")
    outcome = run_demo()
    show(output, outcome, *outcome_parts(outcome))
    return outcome.exit_code


def _serve_shop(port: int, listen: str, fixed: bool) -> None:
    """Run the demo shop and its peer until a signal arrives."""
    import asyncio
    import contextlib

    from raftchaos.demo.explore_shop import DEPENDENCIES, ENTRY_PROXY, open_shop, watch_peer

    _check_address_is_free(listen)

    async def serve() -> None:
        loop = asyncio.get_running_loop()
        task = asyncio.current_task()
        assert task is not None

        def cancel_once() -> None:
            if not task.cancelling():  # A second signal must not interrupt the cleanup.
                task.cancel()

        for signal_number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            loop.add_signal_handler(signal_number, cancel_once)
        async with open_shop(port, listen, fixed=fixed) as peer:
            print_note(f"the shop is open: http://127.0.0.1:{port}/checkout")
            print_note(f"its peer at {listen} has the proxies {ENTRY_PROXY} (the entry), {', '.join(DEPENDENCIES)}")
            print_note("continue in another terminal; Ctrl-C stops everything")
            await watch_peer(peer)

    with contextlib.suppress(asyncio.CancelledError):
        asyncio.run(serve())


def _check_address_is_free(listen: str) -> None:
    """Raise `UsageError` unless `listen` is a free loopback address for the shop's peer.

    If another peer already listened there, the shop's proxies would be added to that peer by mistake.
    """
    import socket

    hint = f"stop the program that listens there, or set {PEER_VARIABLE}=127.0.0.1:7490 in both terminals"
    host, port = parse_address(listen)
    if not is_loopback(host):
        raise UsageError(f"the shop's peer must listen on a loopback address, not {listen}", hint=hint)
    try:
        socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET).close()
    except OSError as error:
        raise UsageError(
            f"the peer of the shop cannot listen at {listen}: {os.strerror(error.errno or 0)}", hint=hint
        ) from None


def run_demo() -> DemoOutcome:
    """Run the demonstration, print its progress on stderr, and always stop its child processes afterward."""
    import asyncio

    from raftchaos.demo.demonstration import Demonstration
    from raftchaos.subprocesses.local_peer import kill_marked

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
        f"was back after {failover.restarted_seconds:.1f} s."
    ]
    if failover.fault_off_seconds is not None:
        failover_lines.append(
            f"Its fault was reverted within {failover.fault_off_seconds * 1000:.0f} ms, by its surviving processes."
        )
    # An exit code above 1 means that a fault may not have been reverted.
    cleanup_message = (
        "[bold red]A FAULT MAY BE LEFT BEHIND.[/]" if outcome.exit_code > 1 else "[green]No fault left behind.[/]"
    )
    return [
        *_format_findings(outcome.scan),
        _format_verdict("The shop that needs payments", outcome.first_task),
        _format_verdict("The shop that charges later, in the same experiment", outcome.task),
        *latency_part(service_summary.probes if service_summary else ()),
        *failover_lines,
        f"{cleanup_message} {outcome.seconds:.0f} s in all.",
        *(f"[red]not as expected:[/] {escape(problem)}" for problem in outcome.problems),
    ]


def _format_verdict(shop: str, task: TaskView) -> str:
    from raftchaos.model.explanations import explain_verdict

    return f"\n[bold]{shop}[/]\n{colorize(task.verdict)}: {escape(explain_verdict(task))}\n"
