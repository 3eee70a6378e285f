"""A peer of the release after this one: it has learned to note on a node who drained it.

Run like `raftchaos`, after a word that says what else is different about it: `hasty` does not ask whether all nodes
know what it proposes, `snapshot` writes snapshots of a version of its own, and soon; empty: nothing.
"""

from __future__ import annotations

import sys
from typing import ClassVar

from msgspec.structs import replace

from raftchaos import _version, limits

VERSION = "0.2.0"
_version.VERSION = VERSION
DIFFERENT = sys.argv[1]
if DIFFERENT == "snapshot":
    limits.LOG_ENTRIES_BEFORE_SNAPSHOT = 4  # type: ignore[misc]

from raftchaos.agent.context import PeerContext  # noqa: E402 - after the version and the limits
from raftchaos.cli.main import main  # noqa: E402
from raftchaos.core.apply import dispatch as apply_dispatch  # noqa: E402
from raftchaos.core.apply.transaction import Transaction  # noqa: E402
from raftchaos.core.fsm import commands, results, snapshot, version_gate  # noqa: E402
from raftchaos.core.fsm.results import CommandResult  # noqa: E402
from raftchaos.core.ports.components import ProposalResult  # noqa: E402


class NoteNode(commands.Command, frozen=True):
    """Puts a label on a node."""

    since: ClassVar[str] = VERSION
    name: str
    note: str


def note_node(draft: Transaction, command: NoteNode) -> CommandResult:
    """What it does to the state."""
    node = draft.nodes[command.name]
    draft.nodes.put(node.name, replace(node, labels={**node.labels, "note": command.note}))
    return results.ok()


write = PeerContext.write


async def note_and_drain(self: PeerContext, command: commands.Command, request_id: str = "") -> ProposalResult:
    """Draining as the next release does it."""
    if isinstance(command, commands.DrainNode):
        await write(self, NoteNode(command.name, f"drained-by-{self.name}"))
    return await write(self, command, request_id)


commands.KINDS[NoteNode.kind] = NoteNode
apply_dispatch.HANDLERS[NoteNode] = note_node
PeerContext.write = note_and_drain  # type: ignore[method-assign]
if DIFFERENT == "hasty":
    version_gate.check = lambda *_: None
if DIFFERENT == "snapshot":
    snapshot.VERSION += 1  # type: ignore[misc]


if __name__ == "__main__":
    sys.exit(main(sys.argv[2:]))
