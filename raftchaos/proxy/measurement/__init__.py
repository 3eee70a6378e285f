"""Measurements of the traffic that passes through the proxies, and of what faults do to it.

Requests are measured as the client experiences them, including the delays and errors that faults add. Each request is
counted when it ends. Counts are grouped by *endpoint*: the request's method and path, with identifiers replaced by
`{id}`. Once per second, the counts of all proxies are combined into a traffic bucket, which the main process fetches.

An *operation* is a database command or query, counted by its name.

- `counters` holds the totals of one proxy, and the outcomes of its requests in the current second.
- `command_timer` measures the latency of the operations on one connection.
- `opaque_timer` measures latency and errors on a connection that is not parsed.
- `calls` records when clients call the servers behind the proxies.
- `effects` defines effects and adds them up.

`raftchaos.proxy.runtime.aggregator` builds the traffic buckets from these.

The main process imports `effects` and should not load the rest of the proxy code with it. This `__init__` therefore
must not import the other submodules.
"""
