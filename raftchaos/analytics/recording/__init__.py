"""A bounded-memory, multi-resolution store of events and host metrics, similar to RRDtool.

A *ring* is a circular buffer of *time buckets* that all have the same duration, the *step*. Steps range from a second
to a day. A bucket's *number* is its start time divided by the step, and its *slot* is its position in the ring. Each
bucket holds event counts, latency histograms and *gauges* (averaged measurements such as CPU usage).

Events are counted by *dimension*, such as endpoint or status. A *name* is one value of a dimension, such as a
particular endpoint. Each name has two counters, called *columns*: one for its events and one for its errors.

- `store` has `ChaosAnalytics`, the public interface, with its queries. Start reading there.
- `recorder` has its methods that write, and `tables` the data that both work on.
- `events` validates incoming events, and `ingest` converts them into increments of columns and histograms.
- `buckets` implements the rings, and `columns` assigns the columns to names.
- `cardinality` bounds the number of names, and chooses the endpoints that get their own histograms.
- `latencies` stores the histograms of a ring, and `histogram` computes and compresses them.
- `proxies` knows which proxies are open, and the proxy of each endpoint.
- `metrics` parses metric names and computes each metric's values from buckets.
- `uptime` tracks when recording was active, so that a count of zero can be distinguished from missing data.
- `faults` records when faults were active, and `recovery` measures how long they affected the traffic.
- `host_metrics` samples CPU, memory, disk and open files.
- `file_systems` finds and samples the local file systems, and `gauges` gives each of them a place in the rings.
- `storage` saves and loads the recorded data, and `packing` compresses its arrays.
"""
