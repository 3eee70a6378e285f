"""`raftchaos schedule`: manage the experiments that the cluster starts at scheduled times.

A firing either starts a task or is skipped, in which case the reason is recorded.
"""

from typing import Final

import click
lazy from rich.console import RenderableType

from raftchaos.cli.completion import complete_schedule
from raftchaos.cli.options import CommandGroup, client_options, scoped_client_options
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.views.output import colorize, escape, format_local, show, table
from raftchaos.cli.views.task import task_parts
from raftchaos.experiments.statuses import ConcurrencyPolicy
lazy from raftchaos.client.messages.schedules import ScheduleView

SCHEDULE_ARGUMENT = click.argument("name", shell_complete=complete_schedule)
_POLICY_DESCRIPTIONS: Final = {
    ConcurrencyPolicy.FORBID: "skipped while its last task runs",
    ConcurrencyPolicy.ALLOW: "also while its last task runs",
    ConcurrencyPolicy.REPLACE: "cancels its last task if that still runs",
}
"""For each policy, a phrase that says what a schedule does if it is due while its previous task is still running."""


@click.group("schedule", cls=CommandGroup)
def command() -> None:
    """List, show, suspend, resume, trigger and remove schedules.

    `raftchaos run FILE` adds one if the experiment has a `schedule`.
    """


@command.command("list")
@scoped_client_options
def list_(peers: str, output: str) -> None:
    """List the schedules with their next and their most recent start time.

    \b
    Example:
      raftchaos schedule list
    """
    schedules = call_peer(peers, lambda client: client.schedules())
    rows = table("schedule", "when", "next", "last", "started", "verdict", no_wrap=["schedule", "next"])
    for schedule in schedules:
        last_firing = schedule.firings[-1] if schedule.firings else None
        rows.add_row(
            escape(schedule.name),
            escape(f"{schedule.when} ({schedule.time_zone})"),
            _format_next_time(schedule),
            format_local(last_firing.at_ms) if last_firing else "-",
            escape(last_firing.task or last_firing.reason) if last_firing else "-",
            colorize(last_firing.outcome) if last_firing else "-",
        )
    listing = rows if schedules else "No single experiment has a schedule."
    show(output, {"schedules": schedules}, listing, "For the schedules of suites, see `raftchaos suite list`.")


@command.command("show")
@SCHEDULE_ARGUMENT
@scoped_client_options
def show_(name: str, peers: str, output: str) -> None:
    """Show the schedule NAME: its next start times, in this machine's time zone, and its recent outcomes.

    \b
    Example:
      raftchaos schedule show nightly
    """
    schedule = call_peer(peers, lambda client: client.schedule(name))
    show(output, schedule, *schedule_parts(schedule))


@command.command("suspend")
@SCHEDULE_ARGUMENT
@client_options
def suspend(name: str, peers: str, output: str) -> None:
    """Suspend the schedule NAME. A task that it has started continues.

    \b
    Example:
      raftchaos schedule suspend nightly
    """
    schedule = call_peer(peers, lambda client: client.suspend_schedule(name))
    show(output, schedule, *schedule_parts(schedule))


@command.command("resume")
@SCHEDULE_ARGUMENT
@client_options
def resume(name: str, peers: str, output: str) -> None:
    """Resume the schedule NAME. Start times that were missed while it was suspended are skipped.

    \b
    Example:
      raftchaos schedule resume nightly
    """
    schedule = call_peer(peers, lambda client: client.resume_schedule(name))
    show(output, schedule, *schedule_parts(schedule))


@command.command("trigger")
@SCHEDULE_ARGUMENT
@client_options
def trigger(name: str, peers: str, output: str) -> None:
    """Run the experiment of the schedule NAME now, in addition to its scheduled times.

    \b
    Example:
      raftchaos schedule trigger nightly
    """
    view = call_peer(peers, lambda client: client.trigger_schedule(name))
    show(output, view, *task_parts(view))


@command.command("remove")
@SCHEDULE_ARGUMENT
@client_options
def remove(name: str, peers: str, output: str) -> None:
    """Remove the schedule NAME. A task that it has started continues.

    \b
    Example:
      raftchaos schedule remove nightly
    """
    call_peer(peers, lambda client: client.remove_schedule(name))
    show(output, {"removed": name}, f"removed {escape(name)}")


def schedule_parts(schedule: ScheduleView) -> list[RenderableType]:
    """Return the lines and the table that describe a schedule, with times in the local time zone."""
    rows = table("was due", "task", "verdict", "reason", no_wrap=["was due", "task"])
    for firing in schedule.firings:
        rows.add_row(format_local(firing.at_ms), escape(firing.task), colorize(firing.outcome), escape(firing.reason))
    later_times = [format_local(at_ms) for at_ms in schedule.upcoming_ms[1:]]
    heading = (
        f"{escape(schedule.name)}: {escape(schedule.when)} ({escape(schedule.time_zone)}), "
        f"{_POLICY_DESCRIPTIONS[schedule.policy]}"
    )
    if schedule.saved_by:
        heading += f", saved by {escape(schedule.saved_by)}"
    next_times = f"next: {_format_next_time(schedule)}"
    if later_times:
        next_times += f", then {', '.join(later_times)}"
    return [heading, next_times, rows] if schedule.firings else [heading, next_times]


def _format_next_time(schedule: ScheduleView) -> str:
    if schedule.upcoming_ms:
        return format_local(schedule.upcoming_ms[0])
    if schedule.missing_secrets:
        return escape(f"suspended: it lacks {', '.join(schedule.missing_secrets)}")
    return "suspended" if schedule.suspended else "never again"
