"""The part of a scan that is the same for all workloads and checks.

- `loop` learns, plans, runs, judges and confirms. `agenda` tells it which trials are due.
- `coverage` derives the status of each case and each site from the plans and the judgments.
- `finding_details` gathers the logs and the source lines of the findings.
"""
