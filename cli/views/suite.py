"""The text about a suite and the progress of its runs. `matrix` shows their results."""

from collections.abc import Mapping, Sequence
from typing import Final

lazy from rich.console import RenderableType

from raftchaos.cli.views.output import colorize, escape, format_age, format_duration, format_local, table
from raftchaos.common.text import format_names
from raftchaos.reports.text import count_of
lazy from raftchaos.cli.views.output import TableContent
lazy from raftchaos.client.messages.suites import SuiteRunRow, SuiteRunView, SuiteView
lazy from raftchaos.suites.report.summary_text import format_share

_STOP_LABELS: Final[Mapping[str, str]] = {
    "outOfTime": "window ended",
    "tokenInvalid": "token invalid",
    "stateFull": "state full",
    "checkFailed": "check failed",
}
"""The words for the reasons whose codes are not words."""
_MAX_UPCOMING: Final = 3


def describe_overlap(task: str) -> str:
    """Say that an experiment waits for a task outside its run."""
    return f"Waiting for the task {task}, which tests the same service or dependency."


def describe_resumption(view: SuiteRunView) -> str:
    """Say how much a run that was asked to resume another has taken over from that."""
    if view.resumed_run is None:
        return "There is no incomplete run of the last day to resume, so everything is tested."
    total = len(view.cells) + len(view.other_experiments)
    return f"Resuming the run {view.resumed_run}: {view.kept_count} of {total} experiments keep their result."


def describe_progress(view: SuiteRunView) -> str | None:
    """Say what a run is doing, such as "12 of 29: …". Return None if it has finished or is between two tasks."""
    progress = view.progress
    if progress is None:
        return None
    if progress.waiting_for_run is not None:
        return f"Waiting for the run {progress.waiting_for_run}, whose faults may reach the same services."
    if progress.remaining_seconds is None:
        return None if view.stop_reason else "Checking the experiments against the running services."
    if progress.waiting_for_task is not None:
        return describe_overlap(progress.waiting_for_task)
    if progress.task is None:
        return None
    remaining = f" (about {format_duration(progress.remaining_seconds)} left)" if progress.remaining_seconds else ""
    if progress.restarted_service is not None:
        return f"Restarting {progress.restarted_service}, which {progress.experiment} may have left broken{remaining}"
    if progress.is_repetition:
        return f"Trying again: {progress.experiment}{remaining}"
    return f"{progress.done + 1} of {progress.total}: {progress.experiment}{remaining}"


def run_heading(view: SuiteRunView) -> str:
    """Return the line that tells which run a table belongs to, with times in the local time zone."""
    ending = "" if view.ended_ms is None else f", ended {format_local(view.ended_ms)}"
    return f"Run {escape(view.id)}: submitted {format_local(view.submitted_ms)}{ending}"


def submission_parts(view: SuiteRunView) -> list[str]:
    """Return the lines about a run that is left to the cluster."""
    run_id = escape(view.id)
    progress = describe_progress(view) if view.progress and view.progress.waiting_for_run else None
    return [
        f"submitted {run_id}",
        *([escape(progress)] if progress else []),
        f"`raftchaos suite watch {run_id}` follows it, and `raftchaos suite cancel {run_id}` ends it",
    ]


def suite_parts(suite: SuiteView) -> list[RenderableType]:
    """Return the lines that describe a saved suite, with times in the local time zone."""
    services = f" on {format_names(suite.services)}" if suite.services else ""
    owner = f", saved by {suite.saved_by}" if suite.saved_by else ""
    contents = f"{count_of(suite.cell_count, 'cell')}{services}{owner}"
    return [
        f"[bold]{escape(suite.name)}[/]: {escape(contents)}",
        *schedule_parts(suite),
        *limit_parts(suite.window_seconds, may_restart_services=suite.may_restart_services),
    ]


def saved_parts(suite: SuiteView) -> list[RenderableType]:
    """Return when a suite that has just been saved takes effect."""
    parts = schedule_parts(suite)
    if suite.schedule is not None and suite.schedule.suspended:
        parts.append("[yellow]Saving does not end a suspension.[/]")
    if unfinished_ids := [run.id for run in reversed(suite.runs) if run.ended_ms is None]:
        parts.append(escape(f"From the next fault on, this also holds in the run {', '.join(unfinished_ids)}."))
    return parts


def schedule_parts(suite: SuiteView) -> list[RenderableType]:
    """Return when a saved suite runs, and the firings that started no run."""
    name = escape(suite.name)
    schedule = suite.schedule
    if suite.missing_secrets:
        return [escape(f"It cannot run until it is saved again with {', '.join(suite.missing_secrets)}.")]
    if schedule is None:
        return [f"It has no `schedule`, so it runs only after `raftchaos suite start {name}`."]
    timing = escape(f"{schedule.when} ({schedule.time_zone})")
    if schedule.suspended:
        line = f"Its schedule, {timing}, is suspended until `raftchaos suite resume {name}`."
    elif schedule.upcoming_ms:
        line = f"Its schedule is {timing}. Next: {', '.join(map(format_local, schedule.upcoming_ms[:_MAX_UPCOMING]))}."
    else:
        line = f"Its schedule, {timing}, has ended."
    skipped_lines = [
        f"[yellow]The run of {format_local(firing.at_ms)} was skipped:[/] {escape(firing.reason)}"
        for firing in schedule.firings
        if not firing.task
    ]
    return [line, *skipped_lines]


def limit_parts(window_seconds: float | None, *, may_restart_services: bool) -> list[RenderableType]:
    """Return the lines on what a run may restart, and when it ends."""
    parts: list[RenderableType] = []
    if may_restart_services:
        parts.append(
            "A service that an experiment leaves broken is restarted, if it is a systemd unit, a container or a pod, "
            "or has a restart command."
        )
    if window_seconds is not None:
        parts.append(f"A run ends within {format_duration(window_seconds)}.")
    return parts


def suites_table(suites: Sequence[SuiteView], now_ms: int) -> TableContent:
    """Return a table with the standing share, the latest run and the schedule of each saved suite."""
    unwrapped = ["suite", "passed", "last run", "next"]
    rows = table("suite", "cells", "passed", "last run", "when", "next", right=["cells", "passed"], no_wrap=unwrapped)
    for suite in suites:
        counts = suite.counts
        share = None
        if counts.applicable:
            share = f"{counts.passed} of {counts.applicable} ({format_share(counts.passed, counts.applicable)})"
        when = None if suite.schedule is None else f"{suite.schedule.when} ({suite.schedule.time_zone})"
        rows.add_row(
            escape(suite.name),
            str(suite.cell_count),
            escape(share),
            _format_last_run(suite, now_ms),
            escape(when),
            _format_next_time(suite),
        )
    return rows


def _format_last_run(suite: SuiteView, now_ms: int) -> str:
    if not suite.runs:
        return "never"
    if any(run.ended_ms is None for run in suite.runs):
        return colorize("running")
    return f"{format_age(suite.runs[0].ended_ms, now_ms)} ago"


def _format_next_time(suite: SuiteView) -> str:
    if suite.schedule is None:
        return "-"
    if suite.schedule.upcoming_ms:
        return format_local(suite.schedule.upcoming_ms[0])
    return "suspended" if suite.schedule.suspended else "never again"


def runs_table(runs: Sequence[SuiteRunRow]) -> TableContent:
    """Return a table with the counts of each suite run."""
    counted = ["passed", "failed", "untested", "exit code"]
    rows = table("run", "submitted", "status", *counted, right=counted, no_wrap=["run", "submitted", "passed"])
    for run in runs:
        rows.add_row(
            escape(run.id),
            format_local(run.submitted_ms),
            colorize(_STOP_LABELS.get(run.stop_reason or "", run.stop_reason or run.status)),
            _format_passed(run),
            "-" if run.ended_ms is None else str(run.counts.failed),
            str(run.counts.untested),
            escape(run.exit_code),
        )
    return rows


def _format_passed(run: SuiteRunRow) -> str:
    if run.ended_ms is None:
        return f"{run.counts.tested} tested"  # Until then, the other counts are mostly those of earlier runs.
    return f"{run.counts.passed} of {run.counts.applicable}" if run.counts.tested else "none tested"
