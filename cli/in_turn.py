"""Runs the experiments of `raftchaos run` one after another, so that none spoils the verdict of the next, and writes
their reports."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from raftchaos.cli.files import check_report, scenarios_of, write_reports
from raftchaos.cli.output import plain, table, word
from raftchaos.errors import RaftchaosError, UsageError
from raftchaos.model.explained import verdict_words

if TYPE_CHECKING:
    from raftchaos.cli.output import TableContent
    from raftchaos.client import Client
    from raftchaos.model.api.report import TaskReport
    from raftchaos.model.api.tasks import TaskView
    from raftchaos.model.loading import Document

_SEVERAL: Final = ".xml"
"""The end of the names of reports that have room for several experiments."""


class Waiting(NamedTuple):
    """How the end of the tasks is waited for."""

    timeout: float | None
    """Seconds for each, or for all if they run together."""
    keep_running: bool
    together: bool
    reports: tuple[Path, ...]


def check_reports(files: Sequence[Path], experiments: int) -> None:
    """Raises UsageError if the reports of this many experiments cannot be written to these files."""
    for file in files:
        check_report(file)
        if experiments > 1 and file.suffix != _SEVERAL:
            raise UsageError(
                f"found {experiments} experiments for the report {file}, which can hold only one",
                hint="JUnit (.xml) can hold all; `raftchaos report NAME --output FILE` writes others later",
            )


async def run_in_turn(
    client: Client, chosen: Sequence[Document], documents: Sequence[Document], waiting: Waiting, ended: list[TaskView]
) -> None:
    """Runs all, each once the one before it has ended, and adds them to `ended`. The reports are also written if the
    wait is broken off: CI shows what there is."""
    reports: list[TaskReport] = []
    complete = False
    try:
        for group in [chosen] if waiting.together else [[one] for one in chosen]:
            await _run(client, group, documents, waiting, ended, reports)
        complete = True
    finally:
        for file in waiting.reports if reports else ():
            try:
                write_reports(reports, file)
            except RaftchaosError as error:
                if complete:
                    raise
                print(f"there is no report: {error}", file=sys.stderr, flush=True)


async def _run(
    client: Client,
    group: Sequence[Document],
    documents: Sequence[Document],
    waiting: Waiting,
    ended: list[TaskView],
    reports: list[TaskReport],
) -> None:
    """Submits a group and waits for one after the other."""
    from raftchaos.cli.unused import tell_unused
    from raftchaos.cli.waiting import see_through, wait_for

    telling: list[asyncio.Task[None]] = []

    async def begin() -> list[TaskView]:
        views = await submit(client, group, documents, end_all=not waiting.keep_running)
        telling.append(asyncio.create_task(tell_unused(client, views)))
        return views

    submitting = begin()
    tasks: list[str] = []
    complete = False
    try:
        if waiting.keep_running:
            tasks = [view.id for view in await submitting]
            for place, task in enumerate(tasks):
                ended.append(await wait_for(client, task, waiting.timeout, tasks[place + 1 :]))
        else:
            ended += await see_through(client, submitting, waiting.timeout, tasks)
        complete = True
    finally:
        for one in telling:
            one.cancel()
        for task in tasks if waiting.reports else ():
            try:
                reports.append(await client.report(task))
            except RaftchaosError as error:
                if complete:
                    raise
                print(f"there is no report: {error}", file=sys.stderr, flush=True)


async def submit(
    client: Client, chosen: Sequence[Document], documents: Sequence[Document], *, end_all: bool
) -> list[TaskView]:
    """Submits all. If one is refused, those before it continue, unless they are to `end_all`."""
    views: list[TaskView] = []
    for orchestration in chosen:
        try:
            views.append(await client.submit(orchestration.written, scenarios=scenarios_of(orchestration, documents)))
        except RaftchaosError as error:
            before = [view.id for view in views]
            if before and end_all:
                from raftchaos.cli.waiting import end

                await end(client, before)
            elif before:
                error.message += f" (submitted before it: {', '.join(before)})"
            raise
    return views


def verdicts_table(views: Sequence[TaskView]) -> TableContent:
    """One row for each experiment."""
    rows = table("experiment", "verdict", "why", firm=["experiment", "verdict"])
    for view in views:
        rows.add_row(plain(view.name), word(view.verdict or view.status), plain(verdict_words(view)))
    return rows
