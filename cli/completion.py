"""Expansion of abbreviated task IDs, and shell completion of names such as those of tasks, nodes and proxies.

A task's ID begins with the experiment's name. Most names are fetched from a peer.
"""

from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Final
lazy import asyncio

import click
lazy from click.shell_completion import CompletionItem

from raftchaos.common import limits
from raftchaos.common.errors import NotFound, RaftchaosError, UsageError
from raftchaos.common.network.address import AUTO_PEER
lazy from raftchaos.cli.peers.connection import call_peer
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.faults.spec.registry import FAULTS

_COMPLETION_TIMEOUT_SECONDS: Final = 1.5
"""The longest time that the user has to wait after pressing Tab."""


async def with_task_id[T](client: Client, task: str, request: Callable[[str], Awaitable[T]]) -> T:
    """Call `request` with `task` as the task ID.

    If no task has that ID, expand `task` with `expand_task_id` and call `request` again.
    """
    try:
        return await request(task)
    except NotFound:
        task_id = await expand_task_id(client, task)
        if task_id == task:
            raise
        return await request(task_id)


async def expand_task_id(client: Client, task: str) -> str:
    """Return the full ID of the task that `task` refers to, or `task` unchanged if nothing matches.

    `task` is either the name of an experiment, which selects that experiment's newest task, or a prefix of the ID of a
    recent task.

    Raises:
        UsageError: The prefix matches several tasks.
    """
    if not task:  # An empty string, such as from an unset shell variable, would be a prefix of every ID.
        return task
    recent_tasks = (await client.tasks(limit=limits.MAX_PAGE_SIZE)).tasks
    if tasks_of_experiment := [summary for summary in recent_tasks if summary.name == task]:
        return max(tasks_of_experiment, key=lambda summary: summary.submitted_ms).id
    task_ids = [summary.id for summary in recent_tasks]
    matches = [task_id for task_id in task_ids if task_id.startswith(task)]
    if not matches or task in task_ids:
        return task
    if len(matches) > 1:
        raise UsageError(
            f"{len(matches)} task ids begin with {task!r}: {', '.join(matches[:5])}", hint="type more of the id"
        )
    return matches[0]


def _completer(fetch_names: Callable[[Client], Awaitable[Iterable[str]]]) -> Callable[..., list[str]]:
    """Return a shell completion callback for the names that `fetch_names` gets from a peer.

    The callback offers nothing if no peer responds in time.
    """

    def complete(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
        async def request(client: Client) -> Iterable[str]:
            async with asyncio.timeout(_COMPLETION_TIMEOUT_SECONDS):
                return await fetch_names(client)

        try:
            peers = context.params.get("peers") or AUTO_PEER
            names = call_peer(peers, request, warn_if_stale=False, try_kubernetes=False)  # kubectl would take too long.
        except RaftchaosError, TimeoutError, OSError:
            return []
        return [name for name in names if name.startswith(incomplete)]

    return complete


async def _task_ids(client: Client) -> list[str]:
    return [task.id for task in (await client.tasks(limit=limits.MAX_PAGE_SIZE)).tasks]


async def _node_names(client: Client) -> list[str]:
    return [node.name for node in await client.nodes()]


async def _proxy_names(client: Client) -> list[str]:
    return [proxy.name for proxy in await client.proxies()]


def complete_fault_type(_: click.Context, __: click.Parameter, incomplete: str) -> list[str]:
    """Complete the name of a fault type, without calling a peer."""
    return [name for name in FAULTS if name.startswith(incomplete)]


async def _schedule_names(client: Client) -> list[str]:
    return [schedule.name for schedule in await client.schedules()]


async def _suite_names(client: Client) -> list[str]:
    return [suite.name for suite in await client.suites()]


async def _suite_names_and_run_ids(client: Client) -> list[str]:
    return [*await _suite_names(client), *(run.id for run in await client.suite_runs())]


async def _token_names(client: Client) -> list[str]:
    response = await client.tokens()
    return [*(token.name for token in response.tokens), *(token.id for token in response.join_tokens)]


complete_task: Final[Any] = _completer(_task_ids)
complete_node: Final[Any] = _completer(_node_names)
complete_proxy: Final[Any] = _completer(_proxy_names)
complete_schedule: Final[Any] = _completer(_schedule_names)
complete_suite: Final[Any] = _completer(_suite_names)
complete_suite_run: Final[Any] = _completer(_suite_names_and_run_ids)
complete_token: Final[Any] = _completer(_token_names)


def complete_suite_or_file(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[CompletionItem]:
    """Offer the saved suites whose names begin with `incomplete` or, if there are none, the files."""
    names = complete_suite(context, parameter, incomplete)
    return list(map(CompletionItem, names)) or [CompletionItem(incomplete, type="file")]
