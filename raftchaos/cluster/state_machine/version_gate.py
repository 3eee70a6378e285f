"""The version gate for rolling upgrades: a node proposes only those Raft commands that every node supports.

A node that encounters a command from a later release has to exit (see `commands.UnknownCommandError`). An upgraded node
therefore refuses to propose new kinds of commands until the node registry shows that all nodes have been upgraded.

The gate only limits proposals. A node with an old release can still join or rejoin after a new kind of command has been
committed. Such a node exits when it reaches that command, so its state never diverges.
"""

import re
from collections.abc import Mapping

from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state_machine import commands
from raftchaos.common.errors import Refused
from raftchaos.common.text import join_names

_VERSION_PATTERN = re.compile(r"(\d{1,9})\.(\d{1,9})\.(\d{1,9})")


def check(command: bytes, nodes: Mapping[str, Node]) -> None:
    """Check that every registered node supports an encoded command.

    A node whose release is unknown is assumed to support only the first release's commands.

    Raises:
        Refused: If a node runs a release that is too old.
    """
    command_type = commands.kind_of(command)
    if command_type.min_release == commands.FIRST_RELEASE:
        return
    outdated_nodes = sorted(
        name for name, node in nodes.items() if parse_version(node.version) < parse_version(command_type.min_release)
    )
    if outdated_nodes:
        raise Refused(
            f"{command_type.kind} needs release {command_type.min_release}; these nodes run an older one, "
            f"or have not reported theirs yet: {join_names(outdated_nodes)}",
            hint="upgrade them first (`raftchaos node list -o json` shows the version of each), "
            "or use `raftchaos node remove` for a node that is permanently gone",
        )


def parse_version(release: str) -> tuple[int, ...]:
    """Return the three numbers of a release, or zeros if it is unknown."""
    match = _VERSION_PATTERN.match(release)
    return tuple(map(int, match.groups())) if match else (0, 0, 0)
