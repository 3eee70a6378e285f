"""The text about a suite and the progress of its runs. `matrix` shows their results."""

from collections.abc import Sequence

lazy from rich.console import RenderableType

from raftchaos.cli.views.output import colorize, escape, format_duration, format_local, table
from raftchaos.reports.text import count_of
lazy from raftchaos.cli.views.output import TableContent
lazy from raftchaos.client.messages.suites import SuiteRunRow, SuiteRunView, SuiteView
lazy from raftchaos.experiments.suites import ResolvedSuite
lazy from raftchaos.suites.judging.history import position_of
lazy from raftchaos.suites.report.matrix_text import event_label


def describe_overlap(task: str) -> str:
    """Say that an experiment waits for a task outside its run."""
    return f"Waiting for the task {task}, which tests the same service or dependency."


def describe_resumption(view: SuiteRunView) -> str:
    """Say how much a run has taken over from the one that it resumes."""
    total = len(view.cells) + len(view.other_experiments)
    return f"Resuming the run {view.resumed_run}: {view.kept_count} of {total} experiments keep their result."


def describe_progress(view: SuiteRunView) -> str | None:
    """Say what a run is doing, such as "12 of 29: …". Return None if it has finished or is between two tasks."""
    progress = view.progress
    if progress is None:
        return None
    if progress.waiting_for_run is not None:
        return f"Waiting for the run {progress.waiting_for_run}, since only one suite runs at a time."
    if progress.remaining_seconds is None:
        return None if view.stop_reason else "Checking the experiments against the running services."
    if progress.waiting_for_task is not None:
        return describe_overlap(progress.waiting_for_task)
    if progress.task is None:
        return None
    remaining = f" (about {format_duration(progress.remaining_seconds)} left)" if progress.remaining_seconds else ""
    if progress.restarted_service is not None:
        return f"Restarting {progress.restarted_service}, which {progress.experiment} has left broken{remaining}"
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


def plan_parts(suite: ResolvedSuite, estimated_seconds: float) -> list[RenderableType]:
    """Return what gets faults in a run of a suite, and how long that takes."""
    events_by_link: dict[tuple[str, str | None], list[str]] = {}
    for experiment in suite.experiments:
        if (cell := experiment.cell) is not None:
            position = position_of(cell)
            event = cell.fault if position is None else event_label(position)
            events_by_link.setdefault((cell.service, cell.dependency), []).append(event)
    rows = table("service", "dependency", "events", no_wrap=["service", "dependency"])
    for (service, dependency), events in events_by_link.items():
        event_labels = dict.fromkeys(events)
        rows.add_row(escape(service), escape(dependency or "(one instance)"), escape(", ".join(event_labels)))
    parts: list[RenderableType] = ["These get faults:", rows] if events_by_link else []
    if other_names := [experiment.name for experiment in suite.experiments if experiment.cell is None]:
        parts.append(escape(f"Experiments outside the result matrix: {', '.join(other_names)}"))
    experiments = count_of(len(suite.experiments), "experiment")
    parts.append(f"A run of {experiments} takes about {format_duration(estimated_seconds)}, and longer if some fail.")
    parts += _limit_parts(suite.window_seconds, may_restart_services=suite.may_restart_services)
    if suite.window_seconds is not None and suite.window_seconds < estimated_seconds:
        parts.append("[yellow]That is too short for all of them, so each run will leave some for the next.[/]")
    return parts


def suite_parts(suite: SuiteView) -> list[RenderableType]:
    """Return the lines that describe a saved suite, with times in the local time zone."""
    services = f" on {', '.join(suite.services)}" if suite.services else ""
    owner = f", saved by {suite.saved_by}" if suite.saved_by else ""
    contents = f"{count_of(len(suite.experiments), 'experiment')}{services}{owner}"
    return [
        f"[bold]{escape(suite.name)}[/]: {escape(contents)}",
        *schedule_parts(suite),
        *_limit_parts(suite.window_seconds, may_restart_services=suite.may_restart_services),
    ]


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
        line = f"Its schedule is {timing}. Next: {', '.join(map(format_local, schedule.upcoming_ms))}."
    else:
        line = f"Its schedule, {timing}, has ended."
    skipped_lines = [
        f"[yellow]The run of {format_local(firing.at_ms)} was skipped:[/] {escape(firing.reason)}"
        for firing in schedule.firings
        if not firing.task
    ]
    return [line, *skipped_lines]


def _limit_parts(window_seconds: float | None, *, may_restart_services: bool) -> list[RenderableType]:
    parts: list[RenderableType] = []
    if may_restart_services:
        parts.append(
            "A service that an experiment leaves broken is restarted, if it is a systemd unit, a container or a pod, "
            "or has a --restart-command."
        )
    if window_seconds is not None:
        parts.append(f"A run ends within {format_duration(window_seconds)}.")
    return parts


def suites_table(suites: Sequence[SuiteView]) -> TableContent:
    """Return a table with the schedule of each saved suite."""
    rows = table("suite", "experiments", "when", "next", right=["experiments"], no_wrap=["suite", "next"])
    for suite in suites:
        when = None if suite.schedule is None else f"{suite.schedule.when} ({suite.schedule.time_zone})"
        rows.add_row(escape(suite.name), str(len(suite.experiments)), escape(when), _format_next_time(suite))
    return rows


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
            colorize(run.stop_reason or run.status),
            _format_passed(run),
            str(run.counts.failed),
            str(run.counts.untested),
            escape(run.exit_code),
        )
    return rows


def _format_passed(run: SuiteRunRow) -> str:
    if run.ended_ms is None:
        return f"{run.counts.passed} so far"
    return f"{run.counts.passed} of {run.counts.applicable}" if run.counts.tested else "none tested"
