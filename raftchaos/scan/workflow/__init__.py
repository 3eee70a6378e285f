"""A whole scan, from its plan to its result.

- `scan` defines `Scan`, the entry point, which starts the target and a task on the peer.
- `dependencies` chooses the proxies that may get faults.
- `phases` runs the engine for the requests of a service, and then for its deployment.
"""
