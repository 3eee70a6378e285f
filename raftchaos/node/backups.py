"""Makes a backup of the replicated state that this node has applied."""

from raftchaos._version import VERSION
from raftchaos.cluster.secrets import state_without_secrets
from raftchaos.cluster.state_machine.backup import Backup
from raftchaos.cluster.state_machine.backup import encode as encode_backup
from raftchaos.node.context import PeerContext


def encode_state(peer: PeerContext, cluster: str) -> bytes:
    """Return an encoded backup of the cluster with this ID, without the secret values of experiments."""
    machine = peer.machine
    wall_ms = int(peer.clock.wall() * 1000)
    backup = Backup(
        cluster=cluster,
        peer=peer.name,
        release=VERSION,
        index=machine.applied_index,
        wall_ms=wall_ms,
        state=machine.snapshot(state_without_secrets(machine.state)),
    )
    return encode_backup(backup)
