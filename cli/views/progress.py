"""The live progress of a task on stderr: progress bars on a terminal, and otherwise one line per change."""

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Protocol
lazy import shutil

lazy from rich.console import Console, Group, RenderableType
lazy from rich.live import Live
lazy from rich.table import Table

from raftchaos.cli.views.output import can_redraw, colorize, escape, progress_bar, raw_stream
from raftchaos.cli.views.task import current_activity, runs_of
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.statuses import FINAL_TASK_STATUSES
from raftchaos.verdicts.wording.explanations import explain_run, status_label
lazy from raftchaos.verdicts.results.tasks import RunView, StepView, TaskView

RESERVED_LINES = 5
"""The screen lines that are not available for the bars of runs.

One line each is reserved for the task's own bar, its current activity, the count of hidden runs, the command that the
user typed, and a margin.
"""
MIN_RUN_LINES = 5
"""The minimum number of lines for the bars of runs, however small the terminal is."""


class Display(Protocol):
    """A progress display, which receives the whole task after every change."""

    def update(self, view: TaskView) -> None:
        """Show what has changed since the last call."""


@contextmanager
def task_display() -> Iterator[Display]:
    """Yield progress bars if stderr is a terminal that can redraw, and a line display otherwise."""
    if not can_redraw(sys.stderr):
        yield LineDisplay()
        return
    console = Console(file=raw_stream(sys.stderr))
    bars = BarDisplay()
    with Live(console=console, get_renderable=bars.render, refresh_per_second=8, transient=True):
        yield bars


def to_stderr(line: str) -> None:
    """Write a line to stderr."""
    print(line, file=sys.stderr, flush=True)


class LineDisplay:
    """A display that prints a line whenever the status of the task or of a started run changes."""

    def __init__(self, print_line: Callable[[str], None] = to_stderr) -> None:
        self._print_line = print_line
        self._printed_statuses: dict[str, str] = {}

    def update(self, view: TaskView) -> None:
        """Print a line for each status that has changed."""
        has_ended = view.status in FINAL_TASK_STATUSES
        if not has_ended:
            activity = current_activity(view)
            detail = f" ({activity})" if activity else ""
            phase = f"{view.status} {view.redirect_phase}"
            self._print_if_changed("task", phase, f"task {view.id}: {view.status}{detail}")
        for step, run in runs_of(view):
            if run.status in (RunStatus.PLANNED, RunStatus.GRANTED):  # The service is not affected yet.
                continue
            explanation = explain_run(run)
            reason = f" ({explanation})" if explanation else ""
            step_label = f"step {step.index + 1}/{view.step_count} {step.name}"
            self._print_if_changed(
                run.id, run.status + run.target_loss_cause, f"{step_label}: {run.node} {run.status}{reason}"
            )
        if has_ended:  # The runs ended before the task, so they are printed first.
            self._print_if_changed("task", view.status, f"task {view.id}: {status_label(view)}")

    def _print_if_changed(self, key: str, status: str, line: str) -> None:
        if self._printed_statuses.get(key) != status:
            self._printed_statuses[key] = status
            self._print_line(line)


class BarDisplay:
    """A display with a progress bar for each run. Between updates the bars advance by the local clock."""

    def __init__(self) -> None:
        self._view: TaskView | None = None
        self._peer_clock_offset_ms = 0.0

    def update(self, view: TaskView) -> None:
        """Store the task for the next refresh."""
        if view.now_ms:
            self._peer_clock_offset_ms = view.now_ms - time.time() * 1000
        self._view = view

    def render(self) -> RenderableType:
        """Return the current contents of the display."""
        view = self._view
        grid = Table.grid(padding=(0, 1))
        if view is None:
            grid.add_row("waiting for the cluster")
            return grid
        now_ms = time.time() * 1000 + self._peer_clock_offset_ms
        grid.add_row(
            f"[bold]{escape(view.id)}[/]", colorize(status_label(view)), progress_bar(task_progress(view, now_ms)), ""
        )
        visible_runs, hidden_count = select_visible_runs(
            list(runs_of(view)), shutil.get_terminal_size().lines - RESERVED_LINES
        )
        if hidden_count:
            grid.add_row(f"  … {hidden_count} more runs", "", "", "")
        for step, run in visible_runs:
            name = f"  {step.index + 1} {escape(step.name)}"
            grid.add_row(name, escape(run.node), progress_bar(run_progress(run, now_ms)), colorize(run.status))
        activity = current_activity(view)
        return Group(grid, *([escape(activity)] if activity else []))


def task_progress(view: TaskView, now_ms: float) -> float:
    """Return a task's progress from 0 to 1: the last reported progress, extrapolated to `now_ms`."""
    progress = view.progress
    reported_ms = view.now_ms or now_ms
    total_seconds = sum(step.duration_seconds + step.delay_before_seconds for step in view.steps)
    if not total_seconds:
        return progress
    runs_on_all_targets = view.coordination_mode in ("parallel", "sequential")
    for step, run in runs_of(view):
        node_count = len(view.targets) if runs_on_all_targets else len({step_run.node for step_run in step.runs})
        advance = run_progress(run, now_ms) - run_progress(run, reported_ms)
        progress += advance * step.duration_seconds / total_seconds / max(node_count, 1)
    return min(progress, 1.0)


def select_visible_runs(
    runs: list[tuple[StepView, RunView]], line_count: int
) -> tuple[list[tuple[StepView, RunView]], int]:
    """Return the runs that fit on `line_count` lines, in their original order, and the number of hidden runs.

    Unfinished runs have priority. Any remaining lines go to the finished runs nearest to the end of the list.
    """
    capacity = max(line_count, MIN_RUN_LINES)
    if len(runs) <= capacity:
        return runs, 0
    unfinished_indexes = [index for index, (_, run) in enumerate(runs) if not run.ended_ms]
    finished_indexes = [index for index, (_, run) in enumerate(runs) if run.ended_ms]
    visible_indexes = sorted([*unfinished_indexes, *reversed(finished_indexes)][:capacity])
    return [runs[index] for index in visible_indexes], len(runs) - capacity


def run_progress(run: RunView, now_ms: float) -> float:
    """Return a run's progress from 0 to 1."""
    if run.ended_ms:
        return 1.0
    if not run.active_ms or run.duration_seconds <= 0:
        return 0.0
    fraction: float = (now_ms - run.active_ms) / 1000 / run.duration_seconds
    return min(1.0, max(0.0, fraction))
