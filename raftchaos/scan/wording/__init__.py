"""Turns the result of a scan into a `ScanReport`, which `raftchaos.scan.reports` renders.

Nothing here depends on the evidence of a check.

- `summary` builds the report, `ending` words its summary, and `coverage` the matrix and the gaps.
- `explanations` has the cause and the remedy of each gap.
- `sentences` and `workers` have the phrases that several checks share.
- `accepted` reads and writes the file of accepted findings.
"""
