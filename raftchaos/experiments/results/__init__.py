"""The request and response bodies of the HTTP API, with one class per body.

The API server uses these classes to decode requests and encode responses. The Python client returns them, so their
fields are part of the public interface. `openapi.json` is generated from them, so their docstrings appear in the API
reference. Field names are converted to camelCase in JSON.

A class whose name ends in `Body` is a request. A *view* is the public form of something that the cluster stores.

- `base` defines the base classes and the shared field types.
- `tasks` covers validating, previewing, submitting and inspecting tasks, and `report` covers a task's report.
- `diagnosis` defines the causes of a failure that a report can name, and `scan_report` the report of a scan.
- `cluster` covers the status of the cluster, its nodes, joining, and halts (emergency stops).
- `faults` covers active faults, fault types and proxies.
- `reverts` covers the confirmation that faults are reverted.
- `scans` covers starting, driving and finishing a scan.
- `schedules` covers schedules and freezes (periods in which the cluster accepts no tasks).
- `scenarios` covers the built-in experiment templates.
- `analytics` covers recorded metrics, anomalies, trends, forecasts and health.
- `access` covers tokens, certificates and the audit trail.

The command line imports this package at startup. To keep startup fast, the package must not depend on any third-party
library other than msgspec.
"""
