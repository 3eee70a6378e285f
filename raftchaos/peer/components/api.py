"""Builds the HTTP API of a peer."""

from dataclasses import dataclass

from raftchaos.api.events import EventFeed
from raftchaos.api.server import ApiServer
from raftchaos.node.agent.revert_check import RevertChecker
from raftchaos.peer.backend import PeerBackend
from raftchaos.peer.components.core import PeerCore
from raftchaos.peer.components.leader import LeaderComponents
from raftchaos.peer.components.node import NodeComponents
from raftchaos.peer.lifecycle.reload import Reloader


@dataclass(frozen=True, slots=True)
class ApiComponents:
    """The components of the API."""

    server: ApiServer
    backend: PeerBackend
    feed: EventFeed


def build_api(core: PeerCore, node: NodeComponents, leader: LeaderComponents, reloader: Reloader) -> ApiComponents:
    """Create the server, and the backend through which it reaches the other components."""
    runs = node.runs
    monitoring = node.monitoring
    feed = EventFeed(core.context.machine.events)
    backend = PeerBackend(
        peer=core.context,
        replica=core.replica,
        identity=core.tls_identity,
        peers=core.fanout,
        clock=core.clock,
        counts=core.counts,
        agent=runs.agent,
        halts=runs.halts,
        lease=runs.lease_renewer.lease,
        revert_checker=RevertChecker(core.context, unreverted_faults=runs.agent.unreverted_faults, halts=runs.halts),
        executor=node.data_plane.executor,
        proxy_manager=node.data_plane.proxies,
        discovery=node.services.mapper.discovery,
        service_mapper=node.services.mapper,
        service_accounts=node.kubernetes.account_reviewer,
        kubernetes_users=node.kubernetes.user_reviewer,
        state_comparison=node.member.state_comparison,
        submissions=node.submissions,
        reports=node.report_collector,
        children=node.health.processes,
        readiness=node.health.readiness,
        drift_checker=node.health.drift_checker,
        warnings=node.health.own_warnings,
        report_exchange=node.health.reports,
        analyst=monitoring.analyst,
        collector=monitoring.collector,
        analytics_feed=monitoring.analytics_feed,
        public_traffic=monitoring.public_traffic,
        node_health=monitoring.health,
        records=monitoring.report_store,
        queries=monitoring.queries,
        membership=leader.membership,
        audit_file=leader.reporting.audit,
        feed=feed,
        reloader=reloader,
    )
    return ApiComponents(server=ApiServer(backend, core.clock), backend=backend, feed=feed)
