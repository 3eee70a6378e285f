"""The Prometheus metrics of a peer.

This package uses the terminology of Prometheus. A *family* is a metric with all its *series*, one for each combination
of label values. A *scrape* is a request for `/metrics`, and the *exposition* is the text of the response. Most values
are read from the peer at the time of the scrape, and the rest are accumulated between scrapes. Label values are either
fixed or limited in number, so the number of series stays bounded.

- `catalog` declares every metric with its type, unit, labels and description.
- `exposition` renders the response to a scrape.
- `source` defines the interface through which `exposition` reads from the peer.
- `counts` holds the counters and histograms that the peer's components update between scrapes.
- `peer_series`, `task_series`, `fault_series`, `analytics_series` and `insight_series` compute the families' values.
  So do `matrix_series` and `problem_series`, for the suites.
- `families` builds prometheus_client's objects from the catalog and those values.
"""
