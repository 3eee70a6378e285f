"""Finds the metrics that moved during an experiment's faults, and those that did not return afterward.

A series has *moved* if several readings in a row lie far outside the range that it had before the faults.

- `counters` turns the raw series of a Prometheus into comparable ones: rates of counters, and means of histograms.
- `comparison` compares each series with its history, and ranks those that moved.

Nothing here imports numpy, because a peer's main process builds reports, with or without an analyst.
"""
