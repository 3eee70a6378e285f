"""`raftchaos task`: inspect and control tasks, which are the experiments that the cluster has accepted."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any
lazy from contextlib import aclosing

import click

from raftchaos.cli.completion import complete_task, with_task_id
from raftchaos.cli.options import CommandGroup, duration_seconds, scoped_client_options
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.tasks.stop_task import stop_task
from raftchaos.cli.tasks.task_reports import report_to_show
from raftchaos.cli.views.output import emit, escape, show, to_builtins
from raftchaos.cli.views.reverts import unconfirmed_parts
from raftchaos.cli.views.task import task_exit_code, task_parts, tasks_table
from raftchaos.common import limits
lazy from raftchaos.cli.tasks.runner import wait_timeout_error, watch_task
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.verdicts.results.tasks import TaskView

TASK_ARGUMENT = click.argument("task", metavar="TASK", shell_complete=complete_task)
"""The argument that selects a task: its ID, a unique prefix of its ID, or the name of its experiment.

An experiment's name selects the newest task of that experiment.
"""


@click.group("task", cls=CommandGroup)
def command() -> None:
    """List, show, watch, approve, cancel, rerun, pause and resume tasks."""


@command.command("list")
@click.option(
    "--limit",
    type=click.IntRange(1, limits.MAX_PAGE_SIZE),
    default=limits.DEFAULT_PAGE_SIZE,
    show_default=True,
    help="Maximum number of tasks.",
)
@click.option("--after", metavar="TASK", default="", help="Continue after this task of the previous page.")
@scoped_client_options
def list_(limit: int, after: str, peers: str, output: str) -> None:
    """List the tasks: unfinished ones first, then the newest.

    \b
    Example:
      raftchaos task list --limit 10
    """
    page = call_peer(peers, lambda client: client.tasks(limit=limit, after=after))
    rows = tasks_table(page.tasks)
    next_page_hint = [f"more: raftchaos task list --after {escape(page.next)}"] if page.next else []
    faults = [fault for task in page.tasks for fault in task.unconfirmed_faults]
    show(output, page, rows, *next_page_hint, *unconfirmed_parts(faults))


@command.command("show")
@TASK_ARGUMENT
@click.option("--verbose", is_flag=True, help="Also show the counters of each fault.")
@scoped_client_options
def show_(task: str, verbose: bool, peers: str, output: str) -> None:
    """Show the task TASK with its steps, its runs and what they did.

    \b
    Example:
      raftchaos task show checkout-resilience-1a2b3c4d
    """
    view = call_peer(peers, lambda client: with_task_id(client, task, client.task))
    show(output, view, *task_parts(view, report_to_show(peers, output, view), verbose=verbose))


@command.command("watch")
@TASK_ARGUMENT
@click.option("--timeout", type=duration_seconds, metavar="TIME", help="Maximum time to wait.")
@scoped_client_options
def watch(task: str, timeout: float | None, peers: str, output: str) -> int:
    """Follow the task TASK until it ends; the exit code is its outcome.

    With `-o json` each event is written as a line of JSON, as it happens. The last line holds the finished task.

    \b
    Example:
      raftchaos task watch checkout-resilience-1a2b3c4d
    """
    if output == "json":
        return task_exit_code(
            call_peer(peers, lambda client: with_task_id(client, task, partial(_stream_events, client, timeout)))
        )
    view = call_peer(
        peers, lambda client: with_task_id(client, task, lambda task_id: watch_task(client, task_id, timeout))
    )
    show(output, view, *task_parts(view, report_to_show(peers, output, view)))
    return task_exit_code(view)


async def _stream_events(client: Client, timeout: float | None, task: str) -> TaskView:
    """Print the task's events as JSON lines as they arrive, and return the task once it has ended."""
    try:
        async with asyncio.timeout(timeout), aclosing(client.watch(task)) as events:
            async for event in events:
                emit(json.dumps(event, ensure_ascii=False))
    except TimeoutError:
        raise wait_timeout_error(task, timeout) from None
    view = await client.task(task)
    emit(json.dumps({"type": "task", "task": to_builtins(view)}, ensure_ascii=False))
    return view


@command.command("cancel")
@TASK_ARGUMENT
@click.option("--reason", default="", help="The reason; stored with the task.")
@scoped_client_options
def cancel(task: str, reason: str, peers: str, output: str) -> int:
    """Revert the faults of the task TASK and end it.

    The exit code is 6 if a node does not confirm its reverts within five seconds.

    \b
    Example:
      raftchaos task cancel checkout-resilience-1a2b3c4d --reason "wrong service"
    """
    return stop_task(peers, output, task, lambda client, task_id: client.cancel(task_id, reason=reason))


@command.command("rerun")
@TASK_ARGUMENT
@click.option(
    "--seed",
    type=click.Choice(["same", "new"]),
    default="same",
    show_default=True,
    help="new: choose random targets and times again.",
)
@scoped_client_options
def rerun(task: str, seed: str, peers: str, output: str) -> None:
    """Run the experiment of the task TASK again, as a new task.

    \b
    Example:
      raftchaos task rerun checkout-resilience-1a2b3c4d --seed new
    """
    _change_task(peers, output, task, lambda client, task_id: client.rerun(task_id, new_seed=seed == "new"))


@command.command("pause")
@TASK_ARGUMENT
@scoped_client_options
def pause(task: str, peers: str, output: str) -> int:
    """Pause the task TASK and revert its faults.

    The exit code is 6 if a node does not confirm its reverts within five seconds.

    \b
    Example:
      raftchaos task pause checkout-resilience-1a2b3c4d
    """
    return stop_task(peers, output, task, lambda client, task_id: client.pause(task_id))


@command.command("resume")
@TASK_ARGUMENT
@scoped_client_options
def resume(task: str, peers: str, output: str) -> None:
    """Resume the paused task TASK.

    Each step continues for its remaining time.

    \b
    Example:
      raftchaos task resume checkout-resilience-1a2b3c4d
    """
    _change_task(peers, output, task, lambda client, task_id: client.resume_task(task_id))


@command.command("approve")
@TASK_ARGUMENT
@scoped_client_options
def approve(task: str, peers: str, output: str) -> None:
    """Approve the task TASK, so that it begins.

    You cannot approve a task that you submitted yourself.

    \b
    Example:
      raftchaos task approve checkout-resilience-1a2b3c4d
    """
    _change_task(peers, output, task, lambda client, task_id: client.approve(task_id))


def _change_task(peers: str, output: str, task: str, change: Callable[[Client, str], Awaitable[Any]]) -> None:
    """Call `change` with the task's full ID, and show the task that `change` returns."""
    view = call_peer(peers, lambda client: with_task_id(client, task, partial(change, client)))
    show(output, view, *task_parts(view))
