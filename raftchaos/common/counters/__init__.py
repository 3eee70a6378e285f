"""Counting in bounded memory, without numpy.

- `histogram` has latency histograms, and `rolling_counter` counts by key and minute.
- `interface` is how the components of a peer report counts and durations for its metrics.
"""
