"""`raftchaos schedule`: experiments that the cluster runs by itself."""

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
    found = ask(peers, lambda client: client.schedules())
    rows = table("schedule", "when", "next", "last", "started", "verdict", firm=["schedule", "next"])
    for one in found:
        last = one.firings[-1] if one.firings else None
        rows.add_row(
            plain(one.name),
            plain(f"{one.when} ({one.time_zone})"),
            _next(one),
            local(last.at_ms) if last else "-",
            plain(last.task or last.reason) if last else "-",
            word(last.outcome) if last else "-",
        )
    show(output, {"schedules": found}, rows)


@command.command("show")
@NAME
@client_options
def show_(name: str, peers: str, output: str) -> None:
    """Show the schedule NAME: its next times, in the time zone of this machine, and the outcome of the last ones.

    \b
    Example:
      raftchaos schedule show nightly
    """
    one = ask(peers, lambda client: client.schedule(name))
    show(output, one, *schedule_parts(one))


@command.command("suspend")
@NAME
@client_options
def suspend(name: str, peers: str, output: str) -> None:
    """Suspend the schedule NAME. A task that it has started continues.

    \b
    Example:
      raftchaos schedule suspend nightly
    """
    one = ask(peers, lambda client: client.suspend_schedule(name))
    show(output, one, *schedule_parts(one))


@command.command("resume")
@NAME
@client_options
def resume(name: str, peers: str, output: str) -> None:
    """Resume the schedule NAME. Missed runs are not made up for.

    \b
    Example:
      raftchaos schedule resume nightly
    """
    one = ask(peers, lambda client: client.resume_schedule(name))
    show(output, one, *schedule_parts(one))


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


def schedule_parts(one: ScheduleView) -> list[RenderableType]:
    """A schedule for people; times are those of this machine's time zone."""
    rows = table("was due", "task", "verdict", "reason", firm=["was due", "task"])
    for firing in one.firings:
        rows.add_row(local(firing.at_ms), plain(firing.task), word(firing.outcome), plain(firing.reason))
    upcoming = [local(at_ms) for at_ms in one.upcoming_ms[1:]]
    return [
        f"{plain(one.name)}: {plain(one.when)} ({plain(one.time_zone)}), {_MEANWHILE[one.policy]}"
        + (f", saved by {plain(one.saved_by)}" if one.saved_by else ""),
        f"next: {_next(one)}" + (f", then {', '.join(upcoming)}" if upcoming else ""),
        *([rows] if one.firings else []),
    ]


def _next(one: ScheduleView) -> str:
    if one.upcoming_ms:
        return local(one.upcoming_ms[0])
    return "suspended" if one.suspended else "never again"
