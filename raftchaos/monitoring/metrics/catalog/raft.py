"""Metrics about the Raft replica of this peer.

They cover the quorum, the log, latencies, and the hash of the replicated state.
"""

from typing import Final

from raftchaos.monitoring.metrics.catalog.metric import DynamicLabel, Metric

COMMIT_BUCKETS: Final = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5)
LATE_BUCKETS: Final = (0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0)
"""The histogram buckets for the delay with which a timer fires, in seconds."""
SNAPSHOT_BUCKETS: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0)

METRICS: Final = (
    Metric("raftchaos_raft_quorum", "gauge", "0 or 1", "Whether this peer reaches a majority of the voters"),
    Metric(
        "raftchaos_raft_quorum_margin",
        "gauge",
        "peers",
        "Number of voters that this peer can lose and still reach a majority that can vote; if negative, the "
        "number of additional voters that a majority needs",
    ),
    Metric("raftchaos_raft_disk_full", "gauge", "0 or 1", "Whether this peer is out of Raft because its disk is full"),
    Metric("raftchaos_raft_voters", "gauge", "peers", "Voting members of the cluster"),
    Metric("raftchaos_raft_voters_reachable", "gauge", "peers", "Voters that this peer reaches, itself included"),
    Metric("raftchaos_raft_observers", "gauge", "peers", "Members that receive the log and do not vote"),
    Metric(
        name="raftchaos_raft_peer_connected",
        type="gauge",
        unit="0 or 1",
        description="Whether this peer is connected to the voter that the `peer` label names",
        labels={"node": DynamicLabel.SELF, "peer": DynamicLabel.VOTERS},
    ),
    Metric("raftchaos_raft_log_index", "gauge", "index", "Index of the last entry in this peer's Raft log"),
    Metric("raftchaos_raft_log_entries", "gauge", "entries", "Entries in this peer's Raft log"),
    Metric("raftchaos_raft_commit_index", "gauge", "index", "Index of the last entry known to be committed"),
    Metric("raftchaos_raft_applied_index", "gauge", "index", "Index of the last entry that this peer has applied"),
    Metric(
        "raftchaos_raft_apply_lag_entries",
        "gauge",
        "entries",
        "Committed entries, as the leader reported them, that this peer has not applied yet",
    ),
    Metric(
        name="raftchaos_raft_member_lag_entries",
        type="gauge",
        unit="entries",
        description="Committed entries that the member has not yet acknowledged; exported only by the leader",
        labels={"node": DynamicLabel.MEMBERS},
    ),
    Metric(
        "raftchaos_raft_commit_seconds",
        "histogram",
        "seconds",
        "Time from when this peer proposed a command until it applied the command",
        buckets=COMMIT_BUCKETS,
    ),
    Metric(
        "raftchaos_raft_snapshot_seconds",
        "histogram",
        "seconds",
        "Time to serialize a snapshot",
        buckets=SNAPSHOT_BUCKETS,
    ),
    Metric(
        "raftchaos_raft_tick_lag_seconds",
        "histogram",
        "seconds",
        "Delay of the Raft timer that sends the leader's messages and starts elections",
        buckets=LATE_BUCKETS,
    ),
    Metric(
        "raftchaos_raft_election_timeout_seconds",
        "gauge",
        "seconds",
        "The shortest time without a message from the leader after which this peer may start an election. "
        "It grows while heartbeats are late or elections recur",
    ),
    Metric(
        "raftchaos_raft_state_differs",
        "gauge",
        "0 or 1",
        "Whether the leader has found that this peer's replicated state differs from that of others at the same index",
    ),
)
