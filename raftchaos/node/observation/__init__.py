"""The components that collect what a peer observes, and pass it on.

- `probe_manager` connects probes, loads and the analyst to the users of their results.
- `service_observers` watches the services of `service` probes.
- `analytics_feed` sends traffic, events and active faults to the analyst.
- `public_traffic` conceals secrets in the names that proxies take from their traffic.
- `moved_search` reads from Prometheus which metrics moved during a task.
- `metric_preview` tries the `prometheus` probes of a dry run.
- `report_store` keeps the data for reports, and `report_collector` merges that of all nodes into a task's report.
"""
