"""The Prometheus metrics, the audit trail on disk, and the event log of a *peer* (a running `raftchaos peer`).

The terms are those of Prometheus. A *family* is a metric with all its *series*, one for each combination of label
values. The *exposition* is the text that a *scrape* of `/metrics` returns. Most values are read from the peer at the
time of the scrape, and the rest are counted as things happen. Label values are either fixed or limited in number, so
the number of series stays bounded.

- `catalogue` declares every metric with its type, unit, labels and description.
- `exposition` renders a scrape, and `source` defines what it reads from the peer.
- `counts` holds the counters and histograms that the peer's components update between scrapes.
- `peer_series`, `task_series`, `fault_series` and `analytics_series` compute the values of the families.
- `families` builds prometheus_client's objects from the catalog and those values.
- `live_events` counts and logs the cluster's events as they are applied.
- `audit_file` writes and reads the audit trail.
"""
