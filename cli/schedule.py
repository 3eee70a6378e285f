"""`raftchaos schedule`: manage the experiments that the cluster starts at scheduled times."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import click

from raftchaos.cli.connection import ask
from raftchaos.cli.names import SCHEDULES
from raftchaos.cli.options import Noun, client_options
from raftchaos.cli.output import local, plain, show, table, word
from raftchaos.cli.task_view import task_parts
from raftchaos.model.statuses import ConcurrencyPolicy

if TYPE_CHECKING:
    from rich.console import RenderableType

    from raftchaos.model.api.schedules import ScheduleView

NAME = click.argument("name", shell_complete=SCHEDULES)
_MEANWHILE: Final = {
    ConcurrencyPolicy.FORBID: "skipped while its last task runs",
    ConcurrencyPolicy.ALLOW: "also while its last task runs",
    ConcurrencyPolicy.REPLACE: "cancels its last task if that still runs",
}


@click.group("schedule", cls=Noun)
def command() -> None:
    """List, show, suspend, resume, trigger and delete schedules.

    `raftchaos run FILE` adds one if the experiment has a `schedule`.
    """


@command.command("list")
@client_options
def list_(peers: str, output: str) -> None:
    """List the schedules with their next and their last time.

    \b
    Example:
      raftchaos schedule list
    """
    schedules = ask(peers, lambda client: client.schedules())
    rows = table("schedule", "when", "next", "last", "started", "verdict", no_wrap=["schedule", "next"])
    for schedule in schedules:
        last_firing = schedule.firings[-1] if schedule.firings else None
        rows.add_row(
            plain(schedule.name),
            plain(f"{schedule.when} ({schedule.time_zone})"),
            _next(schedule),
            local(last_firing.at_ms) if last_firing else "-",
            plain(last_firing.task or last_firing.reason) if last_firing else "-",
            word(last_firing.outcome) if last_firing else "-",
        )
    show(output, {"schedules": schedules}, rows)


@command.command("show")
@NAME
@client_options
def show_(name: str, peers: str, output: str) -> None:
    """Show the schedule NAME: its next times, in the time zone of this machine, and the outcome of the last ones.

    \b
    Example:
      raftchaos schedule show nightly
    """
    schedule = ask(peers, lambda client: client.schedule(name))
    show(output, schedule, *schedule_parts(schedule))


@command.command("suspend")
@NAME
@client_options
def suspend(name: str, peers: str, output: str) -> None:
    """Suspend the schedule NAME. A task that it has started continues.

    \b
    Example:
      raftchaos schedule suspend nightly
    """
    schedule = ask(peers, lambda client: client.suspend_schedule(name))
    show(output, schedule, *schedule_parts(schedule))


@command.command("resume")
@NAME
@client_options
def resume(name: str, peers: str, output: str) -> None:
    """Resume the schedule NAME. Missed runs are not made up for.

    \b
    Example:
      raftchaos schedule resume nightly
    """
    schedule = ask(peers, lambda client: client.resume_schedule(name))
    show(output, schedule, *schedule_parts(schedule))


@command.command("trigger")
@NAME
@client_options
def trigger(name: str, peers: str, output: str) -> None:
    """Run the experiment of the schedule NAME now, in addition to its scheduled runs.

    \b
    Example:
      raftchaos schedule trigger nightly
    """
    view = ask(peers, lambda client: client.trigger_schedule(name))
    show(output, view, *task_parts(view))


@command.command("delete")
@NAME
@client_options
def delete(name: str, peers: str, output: str) -> None:
    """Delete the schedule NAME. A task that it has started continues.

    \b
    Example:
      raftchaos schedule delete nightly
    """
    ask(peers, lambda client: client.delete_schedule(name))
    show(output, {"deleted": name}, f"deleted {plain(name)}")


def schedule_parts(schedule: ScheduleView) -> list[RenderableType]:
    """Return the lines and the table that describe a schedule, with times in the local time zone."""
    rows = table("was due", "task", "verdict", "reason", no_wrap=["was due", "task"])
    for firing in schedule.firings:
        rows.add_row(local(firing.at_ms), plain(firing.task), word(firing.outcome), plain(firing.reason))
    upcoming = [local(at_ms) for at_ms in schedule.upcoming_ms[1:]]
    return [
        f"{plain(schedule.name)}: {plain(schedule.when)} ({plain(schedule.time_zone)}), {_MEANWHILE[schedule.policy]}"
        + (f", saved by {plain(schedule.saved_by)}" if schedule.saved_by else ""),
        f"next: {_next(schedule)}" + (f", then {', '.join(upcoming)}" if upcoming else ""),
        *([rows] if schedule.firings else []),
    ]


def _next(schedule: ScheduleView) -> str:
    if schedule.upcoming_ms:
        return local(schedule.upcoming_ms[0])
    return "suspended" if schedule.suspended else "never again"
