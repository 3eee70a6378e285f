"""`raftchaos report`: write the report of a finished task for people, CI or other tools."""

from pathlib import Path

import click

from raftchaos.cli.completion import complete_task, with_task_id
from raftchaos.cli.options import namespace_option, peer_option
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.report_files import check_report, report_text, write_reports
from raftchaos.cli.views.output import emit, print_note
from raftchaos.reports.formats import FORMATS


@click.command("report")
@click.argument("task", shell_complete=complete_task)
@click.option(
    "--format",
    "report_format",
    type=click.Choice(list(FORMATS)),
    help="Report format; default: from the file extension, or markdown on stdout.",
)
@click.option(
    "--output-file",
    "files",
    type=click.Path(path_type=Path),
    multiple=True,
    metavar="FILE",
    help="File to write; default: stdout. Repeatable.",
)
@peer_option
@namespace_option
def command(task: str, report_format: str | None, files: tuple[Path, ...], peers: str) -> None:
    """Write the report of the finished task TASK: its verdict, what was done, and what all nodes saw.

    \b
    Examples:
      raftchaos report checkout-resilience-1a2b3c4d --output-file report.html
      raftchaos report checkout-resilience-1a2b3c4d --format junit
    """
    for file in files:
        check_report(file, report_format)
    report = call_peer(peers, lambda client: with_task_id(client, task, client.report))
    if not files:
        emit(report_text([report], report_format or "markdown"))
    for file in files:
        write_reports([report], file, report_format)
        print_note(f"wrote {file}")
