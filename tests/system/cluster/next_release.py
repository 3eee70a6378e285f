"""A peer of a simulated next release, which adds a command that records on a node who drained it.

Run it like `raftchaos`, with an extra first argument that selects a variant:

- `hasty` proposes commands without checking that all nodes know them.
- `snapshot` writes snapshots early, in a newer format version.
- `protocol` has a newer protocol between peers.
- An empty argument changes nothing else.
"""

import sys
from functools import partial
from typing import ClassVar

from msgspec.structs import replace

from raftchaos import _version
from raftchaos.common.records import formats

VERSION = "99.0.0"
_version.VERSION = VERSION
VARIANT = sys.argv[1]
if VARIANT == "protocol":
    formats.PEER_PROTOCOL += 1  # type: ignore[misc]

from raftchaos.cli.main import main  # noqa: E402
from raftchaos.cluster.state import results  # noqa: E402
from raftchaos.cluster.state.results import CommandResult  # noqa: E402
from raftchaos.cluster.state_machine import commands, snapshot, version_gate  # noqa: E402
from raftchaos.cluster.state_machine.apply import dispatch as apply_dispatch  # noqa: E402
from raftchaos.cluster.state_machine.apply.transaction import Transaction  # noqa: E402
from raftchaos.node.context import PeerContext  # noqa: E402 - after the version and the protocol
from raftchaos.node.joining import join  # noqa: E402
from raftchaos.raft.replicated_log import ProposalResult  # noqa: E402

if VARIANT == "snapshot":
    join.ReplicaConfig = partial(join.ReplicaConfig, entries_before_snapshot=4)


class NoteNode(commands.Command, frozen=True):
    """A command that puts a label on a node."""

    min_release: ClassVar[str] = VERSION
    name: str
    note: str


def note_node(transaction: Transaction, command: NoteNode) -> CommandResult:
    """Apply `NoteNode` to the replicated state."""
    node = transaction.nodes[command.name]
    transaction.nodes.put(node.name, replace(node, labels={**node.labels, "note": command.note}))
    return results.ok()


original_write = PeerContext.write


async def note_and_drain(self: PeerContext, command: commands.Command, request_id: str = "") -> ProposalResult:
    """Propose a command, preceded by a `NoteNode` if it drains a node."""
    if isinstance(command, commands.DrainNode):
        await original_write(self, NoteNode(command.name, f"drained-by-{self.name}"))
    return await original_write(self, command, request_id)


commands.KINDS[NoteNode.kind] = NoteNode
apply_dispatch.HANDLERS[NoteNode] = note_node
PeerContext.write = note_and_drain  # type: ignore[method-assign]
if VARIANT == "hasty":
    version_gate.check = lambda *_: None
if VARIANT == "snapshot":
    snapshot.VERSION += 1  # type: ignore[misc]


if __name__ == "__main__":
    sys.exit(main(sys.argv[2:]))
