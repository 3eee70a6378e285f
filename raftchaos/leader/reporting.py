"""Writes a peer's audit trail, and delivers notifications while the peer is the cluster's leader."""

import asyncio

from raftchaos.common.system.clock import Clock
from raftchaos.leader.loop import Leader
from raftchaos.monitoring.audit_file import AuditFile
from raftchaos.monitoring.metrics.counts import PeerCounters
from raftchaos.monitoring.notifiers.dispatcher import NoticeDispatcher
from raftchaos.monitoring.notifiers.notifier import Notifier, RunProbe
from raftchaos.node.config import PeerSettings
from raftchaos.node.context import PeerContext


class Reporting:
    """The audit trail and the notifiers. Create this object before the peer applies its first Raft log entry."""

    def __init__(
        self,
        settings: PeerSettings,
        peer: PeerContext,
        *,
        cluster: str,
        leader: Leader,
        clock: Clock,
        counts: PeerCounters,
        run_probe: RunProbe,
    ) -> None:
        """Create the notifiers and open the audit trail.

        Args:
            cluster: The ID of the cluster.
            counts: The counters that this peer exports as metrics.
            run_probe: Runs a probe (a check such as an HTTP request) once in a sandboxed process. The notifiers send
                their requests as such probes.

        Raises:
            HostEnvironmentError: If a notifier's secret is unreadable, or the audit trail is not writable.
        """
        notifiers = [Notifier(notifier_settings, clock, cluster, run_probe) for notifier_settings in settings.notifiers]
        self._dispatchers = [
            NoticeDispatcher(
                notifier,
                replicated=peer.log,
                is_active_leader=lambda: leader.acting,
                state=lambda: peer.state,
                request_ids=peer.request_ids,
                clock=peer.clock,
                meter=counts,
            )
            for notifier in notifiers
        ]
        self.audit = AuditFile(settings.data_dir / "audit", on_lost=counts.audit_lines_lost)
        peer.machine.audit_sink = self.audit.enqueue

    async def run(self) -> None:
        """Write the audit trail and deliver notifications until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self.audit.run())
            for dispatcher in self._dispatchers:
                group.create_task(dispatcher.run())

    def close(self) -> None:
        """Flush and close the audit trail."""
        self.audit.close()
