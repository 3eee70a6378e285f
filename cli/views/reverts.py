"""The text that says whether faults are reverted. It makes that claim only if all nodes have confirmed it."""

from collections.abc import Iterable, Sequence

from raftchaos.cli.views.output import escape
from raftchaos.cluster.state.unconfirmed import UnconfirmedFault, left_behind
from raftchaos.common.errors import RevertFailed
from raftchaos.verdicts.wording.unconfirmed_text import advise_on_faults, describe_faults
lazy from raftchaos.client.messages.reverts import RevertConfirmation
lazy from raftchaos.client.reverts.wording import advise, describe_unconfirmed


def revert_parts(situation: str, confirmation: RevertConfirmation | None, success: str) -> list[str]:
    """Return the lines that report a confirmation.

    Args:
        situation: What has been done, such as "halted".
        confirmation: None if the peer stopped responding before it had asked the nodes.
        success: The clause to show if all nodes have confirmed.
    """
    if confirmation is not None and confirmation.reverted:
        return [f"{escape(situation)}: {success}"]
    if confirmation is not None and confirmation.settled:
        subject = "no fault of an experiment" if confirmation.exempt_nodes else "no fault"
        exception = ", except possibly those that were dismissed" if confirmation.unchecked_faults else ""
        unchecked = [f"  {escape(line)}" for line in describe_unconfirmed(confirmation)]
        return [f"{escape(situation)}: {subject} remains{exception}:", *unchecked]
    headline = f"{escape(situation)}, but [bold red]not every revert is confirmed[/]:"
    if confirmation is None:
        return [headline, "  the peer stopped responding before the nodes had confirmed", "Repeat the command."]
    problems = [f"  {escape(line)}" for line in describe_unconfirmed(confirmation)]
    return [headline, *problems, *map(escape, advise(confirmation))]


def revert_exit_code(confirmation: RevertConfirmation | None) -> int:
    """Return 0 if no node has to confirm anything and no fault needs attention, and 6 otherwise."""
    return 0 if confirmation is not None and confirmation.settled else RevertFailed.spec.exit_code


def unconfirmed_parts(faults: Sequence[UnconfirmedFault]) -> list[str]:
    """Return the lines that name the faults of ended runs that may still be active, and say what to do about them."""
    lines = [f"  {escape(line)}" for line in describe_faults(faults)]
    if not lines:
        return []
    headline = "[bold red]not every revert is confirmed[/]:" if left_behind(faults) else "dismissed faults:"
    return [headline, *lines, *map(escape, advise_on_faults(faults))]


def unconfirmed_exit_code(faults: Iterable[UnconfirmedFault]) -> int:
    """Return 6 if one of the faults is left behind, and 0 otherwise."""
    return RevertFailed.spec.exit_code if left_behind(faults) else 0
