"""`raftchaos report`: what a finished task has shown, as a file for people, for CI or for other tools."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftchaos.cli.connection import ask
from raftchaos.cli.files import check_report, report_text, write_reports
from raftchaos.cli.names import TASKS, by_id
from raftchaos.cli.options import peer_option
from raftchaos.cli.output import as_yaml, emit, say
from raftchaos.errors import UsageError
from raftchaos.report import FORMATS

if TYPE_CHECKING:
    from raftchaos.model.api.report import TaskReport


@click.command("report")
@click.argument("task", shell_complete=TASKS)
@click.option(
    "--format",
    "form",
    type=click.Choice(list(FORMATS)),
    help="Default: from the name of the file; markdown without one.",
)
@click.option(
    "--output",
    "files",
    type=click.Path(path_type=Path),
    multiple=True,
    metavar="FILE",
    help="The file; default: stdout. Repeatable.",
)
@click.option(
    "--experiment",
    "number",
    type=click.IntRange(min=1),
    metavar="N",
    help="In place of the report: an experiment that shows weak spot N of a search again, on stdout.",
)
@peer_option
def command(task: str, form: str | None, files: tuple[Path, ...], number: int | None, peers: str) -> None:
    """Write the report of the finished task TASK: its verdict, what was done, and what all nodes saw.

    \b
    Examples:
      raftchaos report checkout-resilience-1a2b3c4d --output report.html
      raftchaos report checkout-resilience-1a2b3c4d --format junit
      raftchaos report weak-spots-1a2b3c4d --experiment 2 > payments-and-redis.yaml
    """
    if number is not None:
        if form or files:
            raise UsageError("found --experiment with --format or --output", hint="save it with `> FILE.yaml`")
        _experiment(ask(peers, lambda client: by_id(client, task, partial(client.report, so_far=True))), number)
        return
    for file in files:
        check_report(file, form)
    found = ask(peers, lambda client: by_id(client, task, client.report))
    if not files:
        emit(report_text([found], form or "markdown"))
    for file in files:
        write_reports([found], file, form)


def _experiment(report: TaskReport, number: int) -> None:
    from raftchaos.report.regression import regression

    made = regression(report, number)
    emit("".join(f"# {line}\n" for line in made.remarks) + as_yaml([made.document]))
    if made.incomplete:
        say(f"note: {made.remarks[-1]}")
