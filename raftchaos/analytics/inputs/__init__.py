"""Reads the series that come from outside a recording, for `raftchaos.analytics.external` to analyze.

- `csv_files` reads those of a file, and `prometheus` those of a PromQL query.
- `timestamps` parses the times that both files and options may hold.
"""
