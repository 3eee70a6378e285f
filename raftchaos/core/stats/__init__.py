"""Counters, histograms and scores with which a peer measures traffic and health.

A peer's main process and its *data plane* (the process that runs the proxies) both use these modules. Neither process
should load numpy or block, so the modules avoid numpy and I/O. The central data structure is the *traffic bucket*: the
requests of one interval, usually a second, as counts and latency histograms that can be added up.

- `traffic_bucket` defines the bucket and its encoding. `traffic_totals` defines the cumulative counters for metrics.
- `histogram` has the latency histograms. `operations` has the statistics of database and broker commands.
- `call_log` records when a service called its dependencies, and when requests to the service were in progress.
- `failure_counts` counts the ways in which requests have failed.
- `health` computes a score from 0 to 100 for a peer or service.
- `active_intervals` computes when faults were active.
- `response_times` computes the latency of a probe (a repeated check of a service) before, during and after faults.
- `write_audit` compares the writes that a service confirmed with the contents of its store.
- `anomaly_merge` merges the anomalies that several peers detected.
- `counters` is the interface through which components report metrics. `rolling_counter` counts events per minute.
"""
