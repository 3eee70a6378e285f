"""The records in which loads and proxies count traffic.

- `traffic_bucket` aggregates one interval, and `traffic_totals` the whole life of the proxy process.
- `endpoint_names` turns paths into the names of endpoints.
- `operations` counts commands and queries, and `operation_view` presents them.
- `failure_counts` counts the ways in which requests have failed.
- `call_log` records when calls and requests took place, and `call_units` names what is counted in each protocol.
"""
