"""`raftchaos report`: write the report of a finished task for people, CI or other tools.

A *task* is an experiment that the cluster has accepted. Some tasks search for *weak spots*: minimal sets of faults that
break a service.
"""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftchaos.cli.completion import complete_task, with_task_id
from raftchaos.cli.connection import call_peer
from raftchaos.cli.files import check_report, report_text, write_reports
from raftchaos.cli.options import peer_option
from raftchaos.cli.views.output import as_yaml, emit, print_note
from raftchaos.errors import UsageError
from raftchaos.report import FORMATS

if TYPE_CHECKING:
    from raftchaos.model.api.report import TaskReport


@click.command("report")
@click.argument("task", shell_complete=complete_task)
@click.option(
    "--format",
    "report_format",
    type=click.Choice(list(FORMATS)),
    help="Report format; default: from the file extension, or markdown on stdout.",
)
@click.option(
    "--output",
    "files",
    type=click.Path(path_type=Path),
    multiple=True,
    metavar="FILE",
    help="File to write; default: stdout. Repeatable.",
)
@click.option(
    "--experiment",
    "weak_spot_number",
    type=click.IntRange(min=1),
    metavar="N",
    help="Instead of the report, print an experiment that reproduces weak spot N of a search.",
)
@peer_option
def command(
    task: str, report_format: str | None, files: tuple[Path, ...], weak_spot_number: int | None, peers: str
) -> None:
    """Write the report of the finished task TASK: its verdict, what was done, and what all nodes saw.

    \b
    Examples:
      raftchaos report checkout-resilience-1a2b3c4d --output report.html
      raftchaos report checkout-resilience-1a2b3c4d --format junit
      raftchaos report weak-spots-1a2b3c4d --experiment 2 > payments-and-redis.yaml
    """
    if weak_spot_number is not None:
        if report_format or files:
            raise UsageError("--experiment cannot be used with --format or --output", hint="save it with `> FILE.yaml`")
        # `so_far=True` also accepts a task that is still running.
        _print_regression_experiment(
            call_peer(peers, lambda client: with_task_id(client, task, partial(client.report, so_far=True))),
            weak_spot_number,
        )
        return
    for file in files:
        check_report(file, report_format)
    report = call_peer(peers, lambda client: with_task_id(client, task, client.report))
    if not files:
        emit(report_text([report], report_format or "markdown"))
    for file in files:
        write_reports([report], file, report_format)
        print_note(f"wrote {file}")


def _print_regression_experiment(report: TaskReport, weak_spot_number: int) -> None:
    """Print an experiment that reproduces one of the report's weak spots."""
    from raftchaos.report.regression import regression_experiment

    experiment = regression_experiment(report, weak_spot_number)
    emit("".join(f"# {line}\n" for line in experiment.remarks) + as_yaml([experiment.document]))
    # Reports omit secrets, so the experiment may contain placeholders for them. Its last remark then says so.
    if experiment.needs_secrets:
        print_note(f"note: {experiment.remarks[-1]}")
