"""The text of a panel without data, which says what its metric is waiting for."""

import re
from typing import Final

_METRIC_PREFIXES_BY_TEXT: Final = {
    "Waiting for traffic through a proxy": ("latency_observed_", "protocol_events_", "requests_"),
    "Waiting for the first readings of a host": ("chaos_impact_severity", "health_score"),
    "Waiting for six minutes of readings": ("insight", "time_to_limit_"),
    "Waiting for an objective: raftchaos objective add": ("objective_",),
    "Waiting for a command or query through a proxy": ("operation_",),
    "Waiting for an event in the cluster": ("chaos_events_", "raft_commit_seconds"),
    "Waiting for an experiment": ("lease_age_", "orchestration_", "step_status", "task_status"),
    "Waiting for an experiment to end": ("task_duration_",),
    "Waiting for a run of a suite to end": ("suite_",),
    "Waiting for a step to end": ("step_duration_",),
    "Waiting for a fault": ("fault_effect_", "fault_injections_"),
    "Waiting for a fault to affect a request": ("endpoint_affected_",),
    "Waiting for a fault to end": ("revert_seconds",),
    "Waiting for a fault to cause an anomaly": ("detection_seconds",),
    "Waiting for a leader": ("raft_member_behind_",),
    "Waiting for a peer with TLS": ("certificate_end_",),
    "Waiting for an experiment in Kubernetes": ("operator_orchestration_", "operator_reconciliation_duration_"),
    "Waiting for a scrape of the operator": ("operator_",),
}
"""The first match applies. Peers always export the metrics that are not listed."""


def waiting_text(expression: str) -> str:
    """Return what to show while an expression has no result, judging by its first metric."""
    metric = re.findall(r"raftchaos_(\w+)", expression)[0]
    for text, prefixes in _METRIC_PREFIXES_BY_TEXT.items():
        if metric.startswith(prefixes):
            return text
    return "Waiting for a scrape of the peers"
