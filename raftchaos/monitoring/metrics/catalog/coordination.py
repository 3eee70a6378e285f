"""Metrics about the cluster's nodes and leader, and about this peer's readiness, certificate and lease.

A *drained* node gets no new work.
"""

from typing import Final

from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.common import limits
from raftchaos.monitoring.metrics.catalog.metric import DynamicLabel, Metric

NODE_STATUSES: Final = tuple(str(status) for status in NodeStatus)

METRICS: Final = (
    Metric(
        name="raftchaos_node_status",
        type="gauge",
        unit="0 or 1",
        description="Whether the node has this status",
        labels={"node": DynamicLabel.NODES, "status": NODE_STATUSES},
        cluster_wide=True,
    ),
    Metric(
        name="raftchaos_node_drained",
        type="gauge",
        unit="0 or 1",
        description="Whether the node is drained",
        labels={"node": DynamicLabel.NODES},
        cluster_wide=True,
    ),
    Metric(
        name="raftchaos_node_heartbeat_total",
        type="counter",
        unit="pings",
        description="Pings from the node that this peer responded to as the leader",
        labels={"node": DynamicLabel.NODES},
    ),
    Metric("raftchaos_leader_term", "gauge", "terms", "The current Raft term of this peer"),
    Metric("raftchaos_is_leader", "gauge", "0 or 1", "Whether this peer is the leader"),
    Metric("raftchaos_is_voter", "gauge", "0 or 1", "Whether this peer votes, and so exports the series of all nodes"),
    Metric(
        "raftchaos_leader_changes_total",
        "counter",
        "changes",
        "Changes of leader since this peer started",
        cluster_wide=True,
    ),
    Metric("raftchaos_ready", "gauge", "0 or 1", "Whether this peer has caught up, knows a leader and is registered"),
    Metric("raftchaos_halted", "gauge", "0 or 1", "Whether this peer knows of an active halt"),
    Metric("raftchaos_insecure", "gauge", "0 or 1", "Whether this peer was started with --insecure"),
    Metric(
        "raftchaos_certificate_expiration_timestamp_seconds",
        "gauge",
        "seconds",
        "Unix time at which this peer's certificate expires; 0 if it has no certificate",
    ),
    Metric(
        "raftchaos_lease_age_seconds",
        "gauge",
        "seconds",
        "Time since this peer sent the ping that last renewed its lease, which expires after "
        f"{limits.LEASE_SECONDS:g} s; NaN before the first lease, and while the peer is idle",
    ),
)
