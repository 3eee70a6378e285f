"""Metrics of the Kubernetes operator. Only the operator's process exports them."""

from typing import Final

from raftchaos.common import errors
from raftchaos.monitoring.metrics.catalog.metric import OTHER, DynamicLabel, Metric

ERROR_TYPES: Final = (
    errors.ApiServerFailed.spec.code,
    *(error.spec.code for error in (errors.Unreachable, errors.NoQuorum, errors.OutcomeUnknown, errors.Busy)),
    *(error.spec.code for error in (errors.Unauthenticated, errors.Forbidden)),
    OTHER,
)
"""The values of the `error_type` label, which are error codes."""
EVENTS: Final = ("ADDED", "MODIFIED", "DELETED")
"""The types of Kubernetes watch events."""
DURATION_BUCKETS: Final = (0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0)
_RESOURCE_LABELS: Final = {"namespace": DynamicLabel.NAMESPACES, "name": DynamicLabel.RESOURCES}

METRICS: Final = (
    Metric(
        "raftchaos_operator_leader",
        "gauge",
        "0 or 1",
        "Whether this operator is the active one",
    ),
    Metric(
        "raftchaos_operator_active_orchestrations",
        "gauge",
        "experiments",
        "Experiments in Kubernetes that have not ended",
    ),
    Metric(
        "raftchaos_operator_refused_suites",
        "gauge",
        "suites",
        "Suites in Kubernetes that were refused, and so do not run",
    ),
    Metric(
        "raftchaos_operator_reconciliations_total",
        "counter",
        "attempts",
        "Reconciliation attempts for experiments",
    ),
    Metric(
        name="raftchaos_operator_reconciliation_errors_total",
        type="counter",
        unit="attempts",
        description="Failed reconciliation attempts, by error code; they are retried",
        labels={"error_type": ERROR_TYPES},
    ),
    Metric(
        "raftchaos_operator_reconciliation_duration_seconds",
        "histogram",
        "seconds",
        "Duration of a reconciliation attempt",
        buckets=DURATION_BUCKETS,
    ),
    Metric(
        name="raftchaos_operator_crd_events_total",
        type="counter",
        unit="events",
        description="Changes of experiments that the API server has reported",
        labels={"event": EVENTS},
    ),
    Metric(
        name="raftchaos_operator_orchestration_progress",
        type="gauge",
        unit="ratio",
        description="Progress of the experiment, from 0 to 1, as reported in its status",
        labels=_RESOURCE_LABELS,
    ),
    Metric(
        name="raftchaos_operator_orchestration_step",
        type="gauge",
        unit="steps",
        description="The experiment's current step, counted from 1; 0 before the first step",
        labels=_RESOURCE_LABELS,
    ),
    Metric(
        name="raftchaos_operator_orchestration_failed_steps",
        type="gauge",
        unit="steps",
        description="Number of the experiment's steps that have failed",
        labels=_RESOURCE_LABELS,
    ),
)
"""The operator's metrics, in the order in which they are exported."""
