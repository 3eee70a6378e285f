"""What the node, the leader and the API of a peer share."""

import logging
from dataclasses import dataclass
from functools import partial

from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.system.clock import Clock
from raftchaos.monitoring.metrics.counts import PeerCounters
from raftchaos.node.config import PeerSettings
from raftchaos.node.context import PeerContext
from raftchaos.node.data_directory import DataDirectory, StoredIdentity
from raftchaos.node.fanout import PeerFanout
from raftchaos.node.joining.peer_replica import PeerReplica
from raftchaos.node.log_clock import LogClock
from raftchaos.node.security.identity import PeerIdentity
from raftchaos.peer.lifecycle.shutdown import ShutdownMonitor

LOGGER = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class PeerCore:
    """The settings and the identity of a peer, and its access to the cluster."""

    settings: PeerSettings
    directory: DataDirectory
    identity: StoredIdentity
    tls_identity: PeerIdentity | None
    """The peer's TLS credentials, or None with `--insecure`."""
    replica: PeerReplica
    context: PeerContext
    fanout: PeerFanout
    clock: Clock
    counts: PeerCounters
    shutdown_monitor: ShutdownMonitor


def build_core(
    settings: PeerSettings,
    directory: DataDirectory,
    replica: PeerReplica,
    machine: ReplicatedState,
    clock: Clock,
    log_clock: LogClock,
    tls_identity: PeerIdentity | None,
) -> PeerCore:
    """Connect an opened replica with its state machine. The directory must have recorded this start of the peer."""
    identity = directory.identity
    assert identity is not None
    shutdown_monitor = ShutdownMonitor(directory, replica, machine)
    counts = PeerCounters()
    context = PeerContext(
        settings.name,
        identity.incarnation,
        identity.directory_id,
        log=replica,
        machine=machine,
        clock=log_clock,
        meter=counts,
    )
    # A fault of the toxiproxy API can be set at any moment, and must end when this node loses its cluster.
    context.activity.may_rest = settings.toxiproxy_listen is None
    replica.meter = counts
    replica.nodes = lambda: machine.state.nodes
    replica.revoked_directories = lambda: machine.state.access.revoked_directories
    replica.on_applied(partial(_log_internal_errors, machine))
    return PeerCore(
        settings=settings,
        directory=directory,
        identity=identity,
        tls_identity=tls_identity,
        replica=replica,
        context=context,
        fanout=PeerFanout(context, tls_identity),
        clock=clock,
        counts=counts,
        shutdown_monitor=shutdown_monitor,
    )


def _log_internal_errors(machine: ReplicatedState) -> None:
    while machine.internal_errors:
        LOGGER.error("a bug in raftchaos: %s", machine.internal_errors.popleft())
