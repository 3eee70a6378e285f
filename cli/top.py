"""`raftchaos top`: the cluster and what runs in it, as a screen that changes by itself."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final, NamedTuple

import click

from raftchaos.cli.connection import ask
from raftchaos.cli.display import bar, behind
from raftchaos.cli.nodes_table import nodes_table
from raftchaos.cli.options import peer_option
from raftchaos.cli.output import fitted, obeying, plain, redraws, render, table, word
from raftchaos.cli.status import notes
from raftchaos.cli.task_view import task_parts, tasks_table
from raftchaos.errors import RaftchaosError
from raftchaos.model.statuses import FINAL

if TYPE_CHECKING:
    from rich.console import Console, RenderableType

    from raftchaos.client import Client
    from raftchaos.model.api.cluster import NodeView, Status
    from raftchaos.model.api.report import TaskReport
    from raftchaos.model.api.tasks import TaskRow, TaskView

_SHOWN: Final = 2  # running tasks with all their runs
_LISTED: Final = 5  # others
_LOOK: Final = 2.0  # seconds after which the cluster is asked without an event: who leads may have changed
_PAUSE: Final = 1.0  # seconds between two looks, however much happens


@click.command("top")
@peer_option
def command(peers: str) -> None:
    """Show the cluster and its running experiments until q or Ctrl-C.

    If the output is not an interactive terminal, it is printed once.

    \b
    Example:
      raftchaos top
    """
    if redraws(sys.stdout):
        ask(peers, _watch, tell_stale=False)
    else:
        render(*ask(peers, look).parts())


class Seen(NamedTuple):
    """The cluster at one moment."""

    status: Status
    nodes: tuple[NodeView, ...]
    running: tuple[tuple[TaskView, TaskReport | None], ...]
    """With what was seen so far, if the peers could tell."""
    others: tuple[TaskRow, ...]
    ahead_ms: float
    """How far the peer's clock is ahead of ours."""

    def parts(self) -> list[RenderableType]:
        """What is shown, the most important first: a terminal cuts off the end."""
        status, quorum = self.status, self.status.quorum
        voters = f"{len(quorum.reachable)} of {len(quorum.voters)} voters reachable"
        unsafe = f"[yellow]not safe to start[/]: {plain('; '.join(status.unsafe))}"
        found: list[RenderableType] = [
            f"leader [bold]{plain(status.leader)}[/], "
            + (voters if quorum.has_quorum else f"[red]no quorum: {voters}[/]")
            + f", {unsafe if status.unsafe else '[green]safe to start[/]'}",
            *notes(status),
        ]
        for task, report in self.running:
            now = time.time() * 1000 + self.ahead_ms
            found += ["", bar(behind(task, now)), *task_parts(task), *(seen_parts(report) if report else [])]
        if self.others:
            found.append(tasks_table(self.others))
        return [*found, nodes_table(sorted(self.nodes, key=lambda node: node.status == "active"))]


async def look(client: Client) -> Seen:
    """What there is to see now."""
    status, nodes = await client.status(), await client.nodes()
    tasks = (await client.tasks(limit=_SHOWN + _LISTED)).tasks
    going = [task.id for task in tasks if task.status not in FINAL][:_SHOWN]
    running = tuple([(await client.task(task), await _so_far(client, task)) for task in going])
    ahead = running[0][0].now_ms - time.time() * 1000 if running else 0.0
    return Seen(status, nodes, running, tuple(task for task in tasks if task.id not in going), ahead)


async def _so_far(client: Client, task: str) -> TaskReport | None:
    with contextlib.suppress(RaftchaosError):  # it has ended meanwhile, or the peers are busy
        return await client.report(task, so_far=True)
    return None


def seen_parts(report: TaskReport) -> list[RenderableType]:
    """What clients saw before the first fault and see now, and how the probes of the steady state do."""
    from raftchaos.report.words import of_phase

    heads = ["requests/s", "failed", "p50", "p95"]
    clients = table("clients", *heads, right=heads)
    for name in ("before", "now"):
        phase = report.traffic.phases.get(name)
        if phase and (phase.requests or phase.hung_seconds):
            clients.add_row(name, *of_phase(phase))
    probes = table("probe", "now", "asked", "not as expected", right=["asked", "not as expected"])
    for probe in report.probes:
        now = next((state for state in reversed(probe.states) if state), None)
        probes.add_row(plain(probe.name), word(now), str(probe.asked), str(probe.bad))
    return [one for one in (clients, probes) if one.row_count]


async def _watch(client: Client) -> None:
    """Draws the screen until somebody ends it."""
    from rich.console import Console

    screen = Screen(Console(file=obeying(sys.stdout), highlight=False, emoji=False), await look(client))
    following = asyncio.create_task(screen.follow(client))
    with _keys(following.cancel):
        await asyncio.wait([following])
    if not following.cancelled():
        following.result()


class Screen:
    """What the terminal shows."""

    def __init__(self, console: Console, seen: Seen) -> None:
        self._console, self._seen = console, seen
        self._away = ""

    def render(self) -> RenderableType:
        """As it is now; the time of running tasks continues without news."""
        from rich.console import Group
        from rich.table import Table

        parts = [fitted(part, self._console) if isinstance(part, Table) else part for part in self._seen.parts()]
        return Group(*([f"[red]{plain(self._away)}[/]"] if self._away else []), *parts)

    async def follow(self, client: Client) -> None:
        """Looks again whenever something happens."""
        from rich.live import Live

        changed = asyncio.Event()
        listening = asyncio.create_task(_listen(client, changed))
        try:
            with Live(console=self._console, get_renderable=self.render, screen=True, refresh_per_second=2) as live:
                while True:
                    with contextlib.suppress(TimeoutError):
                        async with asyncio.timeout(_LOOK):
                            await changed.wait()
                    changed.clear()
                    try:
                        self._seen, self._away = await look(client), ""
                    except RaftchaosError as error:
                        self._away = f"what follows is old: {error}"
                    live.refresh()
                    await asyncio.sleep(_PAUSE)
        finally:
            listening.cancel()
            await asyncio.gather(listening, return_exceptions=True)


async def _listen(client: Client, changed: asyncio.Event) -> None:
    while True:
        with contextlib.suppress(RaftchaosError):  # the screen says so
            async with contextlib.aclosing(client.events()) as events:
                async for _ in events:
                    changed.set()
        await asyncio.sleep(_LOOK)


@contextlib.contextmanager
def _keys(end: Callable[[], object]) -> Iterator[None]:
    """Calls `end` for q, Ctrl-C and SIGTERM; the terminal takes letters without Enter meanwhile."""
    import termios
    import tty

    loop = asyncio.get_running_loop()
    for number in (signal.SIGINT, signal.SIGTERM):
        loop.add_signal_handler(number, end)
    if sys.stdin is None or not sys.stdin.isatty():
        yield
        return
    keys = sys.stdin.fileno()
    before = termios.tcgetattr(keys)
    tty.setcbreak(keys)
    loop.add_reader(keys, lambda: end() if b"q" in (os.read(keys, 64).lower() or b"q") else None)
    try:
        yield
    finally:
        loop.remove_reader(keys)
        termios.tcsetattr(keys, termios.TCSADRAIN, before)
