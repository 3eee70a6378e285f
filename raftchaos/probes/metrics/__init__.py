"""Reads metrics, and finds out which period of time the value of a PromQL query describes.

`client` is the only client for Prometheus and its relatives, and `responses` has the types of their API.

`promql` finds the selectors in a query, and `inspector` asks the server about their samples and recording rules. The
result is a `raftchaos.probes.results.metric_timing.MetricReading`. Nothing here knows about probes or experiments.

`limit_check` finds a limit that a query cannot reach, from the tree of `expressions` and the rules of `value_range`.

`queries` defines the requests for whole series and their results, and `query_handler` answers them in the sandbox.
"""
