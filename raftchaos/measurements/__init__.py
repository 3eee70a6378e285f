"""The records in which proxies, probes and loads count what they have seen. Nothing here performs I/O.

- `traffic_bucket` aggregates one interval, and `traffic_totals` the whole life of the proxy process.
- `merging` adds up the traffic of several proxy processes.
- `endpoint_names` turns paths into the names of endpoints.
- `operations` counts commands and queries, and `operation_view` presents them.
- `failure_counts` counts the ways in which requests have failed.
- `call_log` records when calls and requests took place, and `call_units` names what is counted in each protocol.
- `probe_failures` defines the ways in which a check can fail, and `probe_failure_text` words them.
"""
