"""The scan's connection to the proxies of a peer.

- `session` is the interface of a scan's task on the peer.
- `tracer` uses it to switch faults, and to collect the calls that the proxies have seen.
- `addresses` tells the tracer which recipients of mail belong to a run of a flow.
"""
