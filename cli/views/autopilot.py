"""The autopilot's settings and changes, for `status` and `autopilot`."""

from collections.abc import Sequence
from typing import Final

from raftchaos.cli.views.output import TableContent, escape, format_age, format_duration, table
from raftchaos.common.text import format_names
lazy from raftchaos.client.messages.autopilot import AutopilotView, MemberChangeView
lazy from raftchaos.client.messages.cluster import ClusterStatus
lazy from raftchaos.cluster.autopilot.wording import describe_change

_RECENT_CHANGE_MS: Final = 24 * 3600 * 1000
_MAX_RECENT_CHANGES: Final = 3


def settings_table(autopilot: AutopilotView) -> TableContent:
    """Return the table of the settings."""
    rows = table("", "")
    rows.show_header = False
    rows.add_row("autopilot", "on" if autopilot.enabled else "[yellow]off[/]")
    rows.add_row("wanted voters", str(autopilot.voters))
    rows.add_row("remove after", format_duration(autopilot.remove_after_seconds))
    return rows


def change_lines(changes: Sequence[MemberChangeView], now_ms: float) -> list[str]:
    """Return a line for each change, with its age and its reason."""
    lines = []
    for change in changes:
        sentence = describe_change(change.node, change.action, change.reason)
        lines.append(f"{format_age(change.wall_ms, now_ms)} ago: {escape(sentence)}")
    return lines


def recent_change_lines(autopilot: AutopilotView, now_ms: float) -> list[str]:
    """Return the lines for the last few changes of the past day."""
    changes = [change for change in autopilot.changes if now_ms - change.wall_ms < _RECENT_CHANGE_MS]
    lines = change_lines(changes[-_MAX_RECENT_CHANGES:], now_ms)
    if len(changes) > _MAX_RECENT_CHANGES:
        lines.append("`raftchaos autopilot show` lists the earlier changes.")
    return lines


def autopilot_text(status: ClusterStatus) -> str | None:
    """Return why the cluster may lack voters, or keeps an absent one, or None if there is nothing to say."""
    autopilot = status.autopilot
    voter_count = len(status.quorum.voters)
    if not autopilot.enabled:
        return "[yellow]off[/]: no voter is replaced, and no node removed"
    absent_voters = [name for name in status.quorum.voters if name not in status.quorum.available]
    if absent_voters and status.quorum.has_quorum and len(status.observers) == len(status.failed_observers):
        return f"has no observer to replace {escape(format_names(absent_voters))}; let another peer join"
    if voter_count >= autopilot.voters or not status.observers:
        return None
    next_step = "two at a time, once two observers are" if voter_count % 2 else "one, once an observer is"
    return (
        f"wants {autopilot.voters} voters, but has {voter_count}; "
        f"it adds {next_step} healthy and not restricted by --observer"
    )
