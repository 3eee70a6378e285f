"""Fetching the report of a finished task, from which a command shows what clients saw and why the service failed."""

import contextlib
from collections.abc import Iterator, Sequence
from typing import Final
lazy from pathlib import Path

lazy from msgspec.structs import replace
lazy from rich.console import RenderableType

from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.views.output import escape, print_note, render
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.statuses import FINAL_TASK_STATUSES
lazy from raftchaos.analytics.results.moved import MovedMetrics
lazy from raftchaos.cli.report_files import write_reports
lazy from raftchaos.cli.views.task import diagnosis_parts
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.verdicts.report.junit import MissingReport
lazy from raftchaos.verdicts.report.moved_text import metric_line
lazy from raftchaos.verdicts.results.report import TaskReport
lazy from raftchaos.verdicts.results.tasks import TaskView

_MAX_PRINTED_METRICS: Final = 5


def report_to_show(peers: str, output: str, task: TaskView) -> TaskReport | None:
    """Return a task's report, or None if the task has not ended or the output format has no use for it.

    An error is only noted, because the command must still print the verdict and exit with its code.
    """
    if output != "table" or task.status not in FINAL_TASK_STATUSES:
        return None
    try:
        return call_peer(peers, lambda client: client.report(task.id, anomalies=False, moved_metrics=False))
    except RaftchaosError as error:
        print_note(f"note: some details are missing, because the report could not be fetched: {error}")
        return None


def failure_cause_parts(peers: str, output: str, tasks: Sequence[TaskView]) -> list[RenderableType]:
    """Return the name and the diagnoses of each failed task that has any."""
    parts: list[RenderableType] = []
    for task in tasks:
        if task.verdict is Verdict.FAILED and (diagnoses := diagnosis_parts(report_to_show(peers, output, task))):
            parts += [f"[bold]{escape(task.name)}[/]", *diagnoses]
    return parts


def add_moved_metrics(
    peers: str,
    output: str,
    tasks: Sequence[TaskView],
    reports: Sequence[TaskReport | MissingReport],
    files: Sequence[Path],
) -> None:
    """Print the moved metrics of a single task, and add those of all tasks to the reports that were written.

    This is a step of its own, so that neither a verdict nor the next experiment waits for Prometheus.
    """
    should_print = output == "table" and len(tasks) == 1
    if not (should_print or files):
        return
    moved_by_task = fetch_moved_metrics(peers, [task.id for task in tasks])
    if moved_by_task:
        completed_reports = [
            report
            if isinstance(report, MissingReport)
            else replace(report, moved_metrics=moved_by_task.get(report.task.id))
            for report in reports
        ]
        for file in files:
            if file.is_file():  # A pipe cannot be written anew.
                write_reports(completed_reports, file)
    if should_print and (moved := moved_by_task.get(tasks[0].id)):
        _print_moved_metrics(moved, tasks[0].id)


def fetch_moved_metrics(peers: str, task_ids: Sequence[str]) -> dict[str, MovedMetrics]:
    """Return the metrics that moved, for each of the tasks that has any. An error is only noted."""
    moved_by_task: dict[str, MovedMetrics] = {}

    async def fetch_all(client: Client) -> None:
        for task_id in task_ids:
            with _noting_fetch_errors():
                if moved := await client.moved_metrics(task_id):
                    moved_by_task[task_id] = moved

    if task_ids:
        with _noting_fetch_errors():
            call_peer(peers, fetch_all, warn_if_stale=False)
    return moved_by_task


@contextlib.contextmanager
def _noting_fetch_errors() -> Iterator[None]:
    try:
        yield
    except RaftchaosError as error:
        print_note(f"note: the metrics that moved could not be fetched: {error}")


def _print_moved_metrics(moved: MovedMetrics, task_id: str) -> None:
    lines = [f"[bold]metrics:[/] {escape(moved.summary)}"]
    lines += [f"  {escape(metric_line(metric))}" for metric in moved.metrics[:_MAX_PRINTED_METRICS]]
    if len(moved.metrics) > _MAX_PRINTED_METRICS:
        lines.append(f"  `raftchaos report {escape(task_id)}` lists more")
    render(*lines, *(f"[dim]{escape(note)}[/]" for note in moved.notes))
