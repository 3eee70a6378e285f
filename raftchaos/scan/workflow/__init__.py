"""A whole scan, from its plan to its result.

- `scan` defines `Scan`, the entry point, which starts the proxies, runs the engine and completes the result.
- `environment` holds the scanned program, and what watches it.
- `startup` starts a service or a batch job, and waits until it works. `start_errors` words the failures of that.
- `request_source` provides the requests of a service one flow at a time, whether from URLs, flows or OpenAPI.
"""
