"""The traffic and the effects that the proxies report, as data. Nothing here performs I/O.

- `proxy_statistics` has the counters of each proxy, and `effects` names those of faults that other code reads.
- `coverage` says how much of its target a fault affected, and `coverage_text` words the gaps.
- `calls` has the calls that a scan records.
"""
