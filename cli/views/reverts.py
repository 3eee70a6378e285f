"""The text that says whether faults are reverted. It makes that claim only if all nodes have confirmed it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftchaos.cli.views.output import escape
from raftchaos.common.errors import RevertFailed

if TYPE_CHECKING:
    from raftchaos.cluster.messages.reverts import RevertConfirmation


def revert_parts(situation: str, confirmation: RevertConfirmation | None, success: str) -> list[str]:
    """Return the lines that report a confirmation.

    Args:
        situation: What has been done, such as "halted".
        confirmation: None if the peer stopped responding before it had asked the nodes.
        success: The clause to show if all nodes have confirmed.
    """
    from raftchaos.cluster.reverts.wording import advise, describe_unconfirmed

    if confirmation is not None and confirmation.reverted:
        return [f"{escape(situation)}: {success}"]
    headline = f"{escape(situation)}, but [bold red]not every revert is confirmed[/]:"
    if confirmation is None:
        return [headline, "  the peer stopped responding before the nodes had confirmed", "Repeat the command."]
    problems = [f"  {escape(line)}" for line in describe_unconfirmed(confirmation)]
    return [headline, *problems, *map(escape, advise(confirmation))]


def revert_exit_code(confirmation: RevertConfirmation | None) -> int:
    """Return 0 if all nodes have confirmed their reverts, and 6 otherwise."""
    return 0 if confirmation is not None and confirmation.reverted else RevertFailed.spec.exit_code
