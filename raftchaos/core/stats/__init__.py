"""Counters, histograms and scores with which a peer measures traffic and health.

A *peer* is a running raftchaos instance. Its main process and its *data plane* (the process that runs the proxies) both
use these modules, so none of them needs numpy or performs I/O. The central data structure is the *traffic bucket*: the
requests of one interval, usually a second, as counts and latency histograms that can be added up.

- `traffic_bucket` defines the bucket and its encoding, and `traffic_totals` the cumulative counters for metrics.
- `histogram` has the latency histograms, and `operations` the statistics of database and broker commands.
- `health` computes a score from 0 to 100 for a node or service.
- `active_intervals` computes when faults were active, and `response_times` a probe's latency around those intervals.
- `write_audit` compares the writes that a service confirmed with the contents of its store.
- `anomaly_merge` merges the anomalies that several peers detected.
- `counters` is the interface through which components report metrics, and `rolling_counter` counts events per minute.
"""
