"""Shows a task while it continues: bars on a terminal, a line a change elsewhere. Always on stderr."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Protocol

from raftchaos.cli.output import obeying, plain, redraws, word
from raftchaos.cli.task_view import runs_of, searched_quietly, under_way
from raftchaos.model.explained import explained
from raftchaos.model.runs import RunStatus
from raftchaos.model.statuses import FINAL

if TYPE_CHECKING:
    from rich.console import RenderableType

    from raftchaos.model.api.tasks import RunView, StepView, TaskView

BAR = 24
OTHER_LINES = 5  # of the screen: the task, what it waits for, what is hidden, the command, and one to breathe
FEWEST_LINES = 5
SEARCH_LINE = 15  # seconds between two lines about the progress of a search


class Display(Protocol):
    """Takes the whole task after every change."""

    def update(self, view: TaskView) -> None:
        """Shows what is new."""


@contextmanager
def task_display() -> Iterator[Display]:
    """The display that fits where stderr goes."""
    if not redraws(sys.stderr):
        yield Lines()
        return
    from rich.console import Console
    from rich.live import Live

    console = Console(file=obeying(sys.stderr))
    bars = Bars(lambda line: console.print(plain(line), highlight=False))
    with Live(console=console, get_renderable=bars.render, refresh_per_second=8, transient=True):
        yield bars


def to_stderr(line: str) -> None:
    """Writes a line to stderr."""
    print(line, file=sys.stderr, flush=True)


class Search:
    """Follows a search for weak spots: says each one once, when it is found."""

    def __init__(self, say: Callable[[str], None]) -> None:
        self._say = say
        self._said: dict[str, int] = {}

    def update(self, view: TaskView) -> tuple[float, str] | None:
        """Returns how far it is, 0 to 1 and in a line; None unless it is a search that runs."""
        if view.exploration is None or view.findings is None or view.status in FINAL or not view.started_ms:
            return None
        from raftchaos.report.weak_spots import found, progress, weak_spots

        for spot in weak_spots(view.exploration, view.findings)[self._said.get(view.id, 0) :]:
            self._said[view.id] = spot.number
            self._say(found(spot))
        return progress(view.exploration, view.findings)


class Lines:
    """A line for each change of the task, or of a run once it has begun."""

    def __init__(self, say: Callable[[str], None] = to_stderr) -> None:
        self._say = say
        self._known: dict[str, str] = {}
        self._search = Search(say)

    def update(self, view: TaskView) -> None:
        """Writes what differs from what was told before."""
        count = view.step_count
        ended = view.status in FINAL  # then its runs have ended before it, and are told before it
        if not ended:
            told = under_way(view)
            self._tell("task", view.status, f"task {view.id}: {view.status}{told and f' ({told})'}")
        for step, run in () if searched_quietly(view) else runs_of(view):
            if run.status in (RunStatus.PLANNED, RunStatus.GRANTED):  # nothing has happened to the service yet
                continue
            reason = f" ({explained(run.reason)})" if run.reason else ""
            place = f"step {step.index + 1}/{count} {step.name}"
            self._tell(run.id, run.status, f"{place}: {run.node} {run.status}{reason}")
        if (far := self._search.update(view)) and view.findings:
            # the first requests are news, too: else the last line would say that it waits for them
            self._tell("search", f"{view.findings.seconds // SEARCH_LINE} {view.findings.requests > 0}", far[1])
        if ended:
            self._tell("task", view.status, f"task {view.id}: {view.status}")

    def _tell(self, key: str, status: str, line: str) -> None:
        if self._known.get(key) != status:
            self._known[key] = status
            self._say(line)


class Bars:
    """A bar for each run; between the changes it grows by this machine's clock."""

    def __init__(self, say: Callable[[str], None] = to_stderr) -> None:
        """`say` takes the lines that stay above the bars."""
        self._search = Search(say)
        self._far: tuple[float, str] | None = None
        self._view: TaskView | None = None
        self._ahead_ms = 0.0

    def update(self, view: TaskView) -> None:
        """Takes the task; the next refresh shows it."""
        # how far the peer's wall clock is ahead of ours
        self._ahead_ms = view.now_ms - time.time() * 1000 if view.now_ms else self._ahead_ms
        self._far = self._search.update(view)
        self._view = view

    def render(self) -> RenderableType:
        """What the terminal shows now."""
        import shutil

        from rich.console import Group
        from rich.table import Table

        view = self._view
        grid = Table.grid(padding=(0, 1))
        if view is None:
            grid.add_row("waiting for the cluster")
            return grid
        if far := self._far:  # its runs last until the deadline, which says nothing of how far it is
            grid.add_row(f"[bold]{plain(view.id)}[/]", word(view.status), bar(far[0]))
            return Group(grid, plain(under_way(view) or far[1]))
        now = time.time() * 1000 + self._ahead_ms
        grid.add_row(f"[bold]{plain(view.id)}[/]", word(view.status), bar(behind(view, now)), "")
        shown, hidden = fitting(list(runs_of(view)), shutil.get_terminal_size().lines - OTHER_LINES)
        if hidden:
            grid.add_row(f"  … {hidden} more runs", "", "", "")
        for step, run in shown:
            name = f"  {step.index + 1} {plain(step.name)}"
            grid.add_row(name, plain(run.node), bar(share(run, now)), word(run.status))
        told = under_way(view)
        return Group(grid, *([plain(told)] if told else []))


def behind(view: TaskView, now_ms: float) -> float:
    """How much of a task is behind it, 0 to 1: what its peer said, and what its runs have gained since."""
    told = view.progress
    then = view.now_ms or now_ms
    seconds = sum(step.duration_seconds + step.delay_before_seconds for step in view.steps)
    if not seconds:
        return told
    everybody = view.mode in ("parallel", "sequential")
    for step, run in runs_of(view):
        beside = len(view.targets) if everybody else len({one.node for one in step.runs})
        gained = share(run, now_ms) - share(run, then)
        told += gained * step.duration_seconds / seconds / max(beside, 1)
    return min(told, 1.0)


def fitting(runs: list[tuple[StepView, RunView]], lines: int) -> tuple[list[tuple[StepView, RunView]], int]:
    """As many runs as fit on this many lines, in order: those that continue, then the latest that ended; and the
    rest."""
    room = max(lines, FEWEST_LINES)
    if len(runs) <= room:
        return runs, 0
    going = [place for place, (_, run) in enumerate(runs) if not run.ended_ms]
    ended = [place for place, (_, run) in enumerate(runs) if run.ended_ms]
    chosen = sorted([*going, *reversed(ended)][:room])
    return [runs[place] for place in chosen], len(runs) - room


def share(run: RunView, now_ms: float) -> float:
    """How much of a run is behind it, 0 to 1."""
    if run.ended_ms:
        return 1.0
    if not run.active_ms or run.duration_seconds <= 0:
        return 0.0
    behind: float = (now_ms - run.active_ms) / 1000 / run.duration_seconds
    return min(1.0, max(0.0, behind))


def bar(part: float) -> str:
    """A bar that is full to this part."""
    full = round(BAR * min(1.0, max(0.0, part)))
    return f"[cyan]{'━' * full}[/][dim]{'─' * (BAR - full)}[/] {part * 100:3.0f} %"
