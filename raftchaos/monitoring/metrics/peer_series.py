"""The metric families for the cluster's nodes, Raft, notifications and this peer's processes.

The `catalog` package declares and describes each family.
"""

import math
import platform
from collections.abc import Iterator

from raftchaos._version import VERSION
from raftchaos.common.events import EventType
from raftchaos.monitoring.metrics.catalog.coordination import NODE_STATUSES
from raftchaos.monitoring.metrics.catalog.process import COMPONENTS
from raftchaos.monitoring.metrics.counts import PeerCounters
from raftchaos.monitoring.metrics.families import Family, by_label, family, histogram, unlabeled
from raftchaos.monitoring.metrics.source import MetricsSource, ProcessUsage


def coordination_families(source: MetricsSource, counts: PeerCounters, now: float) -> Iterator[Family]:
    """Yield the families for the nodes, the leader and this peer's lease.

    `now` is the current time in seconds since boot, from `Clock.boot()`.
    """
    state = source.state
    raft_status = source.status()
    health = source.health()
    # If every peer exported every node, the number of series would grow with the square of the nodes.
    is_voter = source.name in raft_status.quorum.voters
    nodes = [state.nodes[name] for name in sorted(state.nodes) if is_voter or name == source.name]
    yield family(
        "raftchaos_node_status",
        [
            ((node.name, node_status), float(node.status == node_status))
            for node in nodes
            for node_status in NODE_STATUSES
        ],
    )
    yield family("raftchaos_node_drained", [((node.name,), float(node.drained)) for node in nodes])
    for removed_node in counts.heartbeats.keys() - state.nodes.keys():
        del counts.heartbeats[removed_node]  # A removed node no longer has a series.
    yield by_label("raftchaos_node_heartbeat_total", {node.name: counts.heartbeats.get(node.name, 0) for node in nodes})
    yield unlabeled("raftchaos_leader_term", raft_status.term)
    yield unlabeled("raftchaos_is_leader", raft_status.role == "leader")
    yield unlabeled("raftchaos_is_voter", is_voter)
    yield unlabeled("raftchaos_leader_changes_total", counts.events[EventType.LEADER_CHANGED])
    yield unlabeled("raftchaos_ready", health.live and health.ready)
    yield unlabeled("raftchaos_halted", state.halted or bool(source.local_halts()))
    yield unlabeled("raftchaos_insecure", source.insecure)
    yield unlabeled("raftchaos_certificate_expiration_timestamp_seconds", source.certificate_expiry)
    lease_age = source.lease.age(now)
    yield unlabeled("raftchaos_lease_age_seconds", math.nan if lease_age is None else lease_age)


def raft_families(source: MetricsSource, counts: PeerCounters) -> Iterator[Family]:
    """Yield the families for this peer's view of Raft."""
    status = source.status()
    replica_metrics = source.replica_metrics()
    voter_count = len(status.quorum.voters)
    reachable_count = len(status.quorum.reachable)
    yield unlabeled("raftchaos_raft_quorum", status.quorum.has_quorum)
    yield unlabeled("raftchaos_raft_quorum_margin", len(status.quorum.available) - (voter_count // 2 + 1))
    yield unlabeled("raftchaos_raft_disk_full", status.disk_full)
    yield unlabeled("raftchaos_raft_voters", voter_count)
    yield unlabeled("raftchaos_raft_voters_reachable", reachable_count)
    yield unlabeled("raftchaos_raft_observers", len(status.observers))
    yield family(
        "raftchaos_raft_peer_connected",
        [((source.name, peer), is_connected) for peer, is_connected in sorted(replica_metrics.links.items())],
    )
    yield unlabeled("raftchaos_raft_log_index", status.last_index)
    yield unlabeled("raftchaos_raft_log_entries", replica_metrics.entries)
    yield unlabeled("raftchaos_raft_commit_index", status.commit_index)
    yield unlabeled("raftchaos_raft_applied_index", status.applied_index)
    yield unlabeled("raftchaos_raft_apply_lag_entries", replica_metrics.apply_lag)
    yield by_label("raftchaos_raft_member_lag_entries", dict(sorted(source.replication_lag().items())))
    yield histogram("raftchaos_raft_commit_seconds", counts.commit_durations)
    yield histogram("raftchaos_raft_snapshot_seconds", counts.snapshot_durations)
    yield histogram("raftchaos_raft_tick_lag_seconds", counts.tick_delays)
    yield unlabeled("raftchaos_raft_election_timeout_seconds", replica_metrics.election_timeout)
    difference = source.state_difference
    yield unlabeled("raftchaos_raft_state_differs", difference is not None and source.name in difference.nodes)


def reporting_families(source: MetricsSource, counts: PeerCounters) -> Iterator[Family]:
    """Yield the families for notifications and for lost lines of the audit trail."""
    state = source.state
    yield family("raftchaos_notification_attempts_total", counts.notice_attempts.items())
    yield unlabeled("raftchaos_notifications_pending", len(state.notices))
    yield unlabeled("raftchaos_notifications_dropped_total", state.notices_dropped)
    yield unlabeled("raftchaos_audit_lines_lost_total", counts.audit_lost)


def process_families(source: MetricsSource, counts: PeerCounters) -> Iterator[Family]:
    """Yield the families for this peer's processes. A process that is down reports zeros."""
    usage_by_component = source.processes()
    usages = {name: usage_by_component.get(name) or ProcessUsage(0.0, 0, 0, 0.0) for name in COMPONENTS}
    yield by_label("raftchaos_process_cpu_seconds_total", {name: usage.cpu_seconds for name, usage in usages.items()})
    yield by_label(
        "raftchaos_process_resident_memory_bytes", {name: usage.resident_bytes for name, usage in usages.items()}
    )
    yield by_label("raftchaos_process_open_fds", {name: usage.open_fds for name, usage in usages.items()})
    yield by_label("raftchaos_process_start_time_seconds", {name: usage.started_at for name, usage in usages.items()})
    yield by_label("raftchaos_process_restarts_total", source.restarts())
    yield histogram("raftchaos_event_loop_lag_seconds", counts.loop_delays)
    yield family("raftchaos_build_info", [((source.name, VERSION, platform.python_version()), 1.0)])
