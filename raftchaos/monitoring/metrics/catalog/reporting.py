"""Metrics about the delivery of notifications, and about lines that could not be written to the audit trail."""

from typing import Final

from raftchaos.common import limits
from raftchaos.monitoring.metrics.catalog.metric import Metric
from raftchaos.monitoring.notifiers.config import NOTIFIER_TYPES

SENT: Final = "sent"
FAILED: Final = "failed"

METRICS: Final = (
    Metric(
        name="raftchaos_notification_attempts_total",
        type="counter",
        unit="attempts",
        description="Attempts by this peer, as the leader, to deliver a notification to a receiver",
        labels={"notifier": NOTIFIER_TYPES, "result": (SENT, FAILED)},
    ),
    Metric(
        "raftchaos_notifications_pending",
        "gauge",
        "notifications",
        f"Notifications not yet confirmed by every receiver; {limits.MAX_PENDING_NOTICES} at most",
        cluster_wide=True,
    ),
    Metric(
        "raftchaos_notifications_dropped_total",
        "counter",
        "notifications",
        "Notifications that were dropped in favor of newer ones, or abandoned after failed attempts",
        cluster_wide=True,
    ),
    Metric(
        "raftchaos_audit_lines_lost_total",
        "counter",
        "lines",
        "Lines of the audit trail that this peer lost because its disk failed or was too slow",
    ),
)
