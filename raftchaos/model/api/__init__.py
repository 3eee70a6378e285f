"""The request and response bodies of the HTTP API, with one class for each.

The API server decodes and encodes with these classes, `openapi.json` is generated from them, and the client returns
them. Their docstrings therefore appear in the API reference, and their fields are part of the public interface. Field
names are converted to camelCase in JSON.

A class whose name ends in `Body` is a request. A *view* is the public form of something that the cluster stores.

- `base` defines the base classes and the shared field types.
- `tasks` covers validating, previewing, submitting and inspecting tasks, and `report` covers a task's report.
- `cluster` covers the status of the cluster, its nodes, joining, and halts (emergency stops).
- `faults` covers active faults, fault types and proxies.
- `schedules` covers schedules and freezes (periods in which the cluster accepts no tasks).
- `scenarios` covers the built-in experiment templates.
- `analytics` covers recorded metrics, anomalies, trends, forecasts and health.
- `access` covers tokens, certificates and the audit trail.

The command line imports this package at startup, so it must not depend on any library other than msgspec.
"""
