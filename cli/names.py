"""Names as people type them: the beginning of a task's id, and what Tab completes by asking a peer."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click

from raftchaos import limits
from raftchaos.address import DEFAULT_API
from raftchaos.errors import NotFound, RaftchaosError, UsageError

if TYPE_CHECKING:
    from raftchaos.client import Client

T = TypeVar("T")
_PATIENCE: Final = 1.5
"""Seconds that a person waits after Tab."""


async def by_id(client: Client, task: str, question: Callable[[str], Awaitable[T]]) -> T:
    """Asks the question about the task that a person names by its id, see `whole_id`."""
    try:
        return await question(task)
    except NotFound:
        found = await whole_id(client, task)
        if found == task:
            raise
        return await question(found)


async def whole_id(client: Client, task: str) -> str:
    """The newest task of an experiment with this name, or the only id among the newest that begins so; `task` itself if
    there is none. Raises UsageError for several."""
    if not task:  # an unset variable of a script, which every id begins with
        return task
    rows = (await client.tasks(limit=limits.PAGE)).tasks
    if named := [row for row in rows if row.name == task]:
        return max(named, key=lambda row: row.submitted_ms).id
    known = [row.id for row in rows]
    found = [one for one in known if one.startswith(task)]
    if not found or task in known:
        return task
    if len(found) > 1:
        raise UsageError(
            f"found {len(found)} tasks that begin with {task!r}: {', '.join(found[:5])}", hint="type more of the id"
        )
    return found[0]


def completed(names: Callable[[Client], Awaitable[Iterable[str]]]) -> Callable[..., list[str]]:
    """What completes a word by these names of the asked peer; nothing where none answers in time."""

    def complete(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
        from raftchaos.cli.connection import ask

        async def question(client: Client) -> Iterable[str]:
            async with asyncio.timeout(_PATIENCE):
                return await names(client)

        try:
            found = ask(context.params.get("peers") or DEFAULT_API, question, tell_stale=False)
        except (RaftchaosError, TimeoutError, OSError):
            return []
        return [name for name in found if name.startswith(incomplete)]

    return complete


async def _tasks(client: Client) -> list[str]:
    return [task.id for task in (await client.tasks(limit=limits.PAGE)).tasks]


async def _nodes(client: Client) -> list[str]:
    return [node.name for node in await client.nodes()]


async def _proxies(client: Client) -> list[str]:
    return [proxy.name for proxy in await client.proxies()]


def fault_types(_: click.Context, __: click.Parameter, incomplete: str) -> list[str]:
    """The fault types that begin so. Asks nobody."""
    from raftchaos.model.faults import FAULTS

    return [name for name in FAULTS if name.startswith(incomplete)]


async def _schedules(client: Client) -> list[str]:
    return [schedule.name for schedule in await client.schedules()]


async def _tokens(client: Client) -> list[str]:
    found = await client.tokens()
    return [*(token.name for token in found.tokens), *(token.id for token in found.join_tokens)]


TASKS: Final[Any] = completed(_tasks)
NODES: Final[Any] = completed(_nodes)
PROXIES: Final[Any] = completed(_proxies)
SCHEDULES: Final[Any] = completed(_schedules)
TOKENS: Final[Any] = completed(_tokens)
