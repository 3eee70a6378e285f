"""The notes and questions of `raftchaos init` about a front whose clients cannot be read."""

from collections.abc import Sequence

from raftchaos.cli.init.files import has_terminal
from raftchaos.cli.init.prompts import prompt_front_url
from raftchaos.common.text import format_names
from raftchaos.suites.planning.unread_fronts import UnreadFront


def ask_for_url(front: UnreadFront) -> str | None:
    """Ask for a URL that passes through a front. Return None without a terminal, or if the user gives none."""
    if not has_terminal():
        return None
    return prompt_front_url(f"The cells of {front.service} will be inconclusive, {_reason([front])}.")


def front_note(fronts: Sequence[UnreadFront], option: str) -> str | None:
    """Return the note on some fronts, if there are any. `option` is how the command takes a URL."""
    if not fronts:
        return None
    return (
        f"the cells of {format_names([front.service for front in fronts])} will be inconclusive, {_reason(fronts)}. "
        f"Name a request of those clients: repeat this with {option}, and with --ca-file FILE if its CA is private"
    )


def _reason(fronts: Sequence[UnreadFront]) -> str:
    ports = format_names(list(dict.fromkeys(str(front.port) for front in fronts)))
    protocol = "TLS" if all(front.uses_tls for front in fronts) else "TLS or another protocol that cannot be read"
    return f"because the clients of port {ports} use {protocol}, so that their errors go unseen"
