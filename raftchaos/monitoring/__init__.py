"""The means by which a cluster is watched: metrics, dashboards, logs and notifications.

- `metrics` declares and exports the Prometheus metrics, and `dashboards` provides the Grafana dashboards for them.
- `notifiers` sends important events to webhooks and Slack. `problem_text` words the problems among them.
- `live_events` counts and logs the cluster's events, and `audit_file` writes and reads the audit trail.
- `peer_health` holds the results of a peer's checks of itself.
"""
