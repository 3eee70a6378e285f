"""The note about a request that is repeated because a node was busy."""

from raftchaos.cli.views.output import print_note, sanitize
from raftchaos.common.errors import NodeTooSlow


def print_pause(error: NodeTooSlow, pause_seconds: int) -> None:
    """Say on standard error why and when a request is repeated."""
    print_note(sanitize(f"Trying again in {pause_seconds} s: {error.message}."))
