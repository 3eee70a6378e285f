"""Running experiments from the command line: submitting tasks, waiting for them, and writing their reports.

Several experiments run one after another by default, so that the faults of one cannot affect the verdict of the next.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from raftchaos.cli.files import check_report, scenarios_of, write_reports
from raftchaos.cli.output import colorize, escape, table
from raftchaos.errors import RaftchaosError, UsageError
from raftchaos.model.explanations import explain_verdict

if TYPE_CHECKING:
    from raftchaos.cli.output import TableContent
    from raftchaos.client import Client
    from raftchaos.model.api.report import TaskReport
    from raftchaos.model.api.tasks import TaskView
    from raftchaos.model.loader import Document

_JUNIT_SUFFIX: Final = ".xml"
"""The suffix of the only report format that can hold several experiments."""


class WaitOptions(NamedTuple):
    """The options of `raftchaos run` that control how it waits for its tasks."""

    timeout: float | None
    """The time limit in seconds for each task, or for all of them if they run together."""
    keep_running: bool
    together: bool
    reports: tuple[Path, ...]


def check_reports(files: Sequence[Path], experiment_count: int) -> None:
    """Raise `UsageError` if the reports of this many experiments cannot be written to these files."""
    for file in files:
        check_report(file)
        if experiment_count > 1 and file.suffix != _JUNIT_SUFFIX:
            raise UsageError(
                f"found {experiment_count} experiments for the report {file}, which can hold only one",
                hint="JUnit (.xml) can hold all; `raftchaos report NAME --output FILE` writes others later",
            )


async def run_experiments(
    client: Client,
    experiments: Sequence[Document],
    documents: Sequence[Document],
    options: WaitOptions,
    finished: list[TaskView],
) -> None:
    """Run the experiments, sequentially unless `options.together` is set, and append their tasks to `finished`.

    The reports are written even if the wait is interrupted, so that CI can show partial results.
    """
    reports: list[TaskReport] = []
    complete = False
    try:
        groups = [experiments] if options.together else [[experiment] for experiment in experiments]
        for group in groups:
            await _run_group(client, group, documents, options, finished, reports)
        complete = True
    finally:
        if reports:
            for file in options.reports:
                try:
                    write_reports(reports, file)
                except RaftchaosError as error:
                    if complete:  # Otherwise this error would hide the one that interrupted the wait.
                        raise
                    print(f"there is no report: {error}", file=sys.stderr, flush=True)


async def _run_group(
    client: Client,
    group: Sequence[Document],
    documents: Sequence[Document],
    options: WaitOptions,
    finished: list[TaskView],
    reports: list[TaskReport],
) -> None:
    """Submit a group of experiments together, wait for each, and append the results to `finished` and `reports`."""
    from raftchaos.cli.unused import warn_about_unused_proxies
    from raftchaos.cli.waiting import submit_and_wait, watch_task

    warning_tasks: list[asyncio.Task[None]] = []

    async def submit_group() -> list[TaskView]:
        views = await submit_experiments(client, group, documents, cancel_on_error=not options.keep_running)
        warning_tasks.append(asyncio.create_task(warn_about_unused_proxies(client, views)))
        return views

    submission = submit_group()
    task_ids: list[str] = []
    complete = False
    try:
        if options.keep_running:
            task_ids = [view.id for view in await submission]
            for index, task_id in enumerate(task_ids):
                finished.append(await watch_task(client, task_id, options.timeout, task_ids[index + 1 :]))
        else:
            finished += await submit_and_wait(client, submission, options.timeout, task_ids)
        complete = True
    finally:
        for warning_task in warning_tasks:
            warning_task.cancel()
        if options.reports:
            for task_id in task_ids:
                try:
                    reports.append(await client.report(task_id))
                except RaftchaosError as error:
                    if complete:
                        raise
                    print(f"there is no report: {error}", file=sys.stderr, flush=True)


async def submit_experiments(
    client: Client, experiments: Sequence[Document], documents: Sequence[Document], *, cancel_on_error: bool
) -> list[TaskView]:
    """Submit the experiments. If one is refused, the earlier ones keep running unless `cancel_on_error` is set."""
    views: list[TaskView] = []
    for orchestration in experiments:
        try:
            views.append(
                await client.submit(orchestration.source_data, scenarios=scenarios_of(orchestration, documents))
            )
        except RaftchaosError as error:
            submitted_ids = [view.id for view in views]
            if submitted_ids and cancel_on_error:
                from raftchaos.cli.waiting import cancel_tasks

                await cancel_tasks(client, submitted_ids)
            elif submitted_ids:
                error.message += f" (submitted before it: {', '.join(submitted_ids)})"
            raise
    return views


def verdicts_table(views: Sequence[TaskView]) -> TableContent:
    """Return a table with the verdict of each experiment."""
    rows = table("experiment", "verdict", "why", no_wrap=["experiment", "verdict"])
    for view in views:
        rows.add_row(escape(view.name), colorize(view.verdict or view.status), escape(explain_verdict(view)))
    return rows
