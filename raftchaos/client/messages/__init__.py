"""The request and response bodies of the HTTP API that concern the cluster, with one class per body.

The Python client returns these classes, so their fields are public, and their docstrings appear in the API reference.
A class whose name ends in `Body` is a request. The bodies for tasks are in `raftchaos.verdicts.results`.

- `cluster` covers the status of the cluster, its nodes and its halts.
- `autopilot` covers the automatic changes of the members, and rejoining.
- `faults` covers faults and proxies, and `reverts` the confirmation that faults are reverted.
- `temporary_proxies` covers the proxies of captured programs.
- `objectives` covers objectives.
- `schedules` covers schedules and freezes, and `scenarios` the built-in experiments.
- `suites` covers suites and their runs, `suite_plans` their cells, and `suite_summary` what stands above a run's table.
- `access` covers tokens and certificates, and `audit` the audit trail.

The command line imports this package at startup, so it must need no third-party library other than msgspec.
"""
