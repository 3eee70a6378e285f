"""The sandboxed processes that run probes and loads, and their helpers.

- `supervisor` runs in the main process, and `ipc` connects it to the children.
- `runner` runs each prober at its interval.
- `access` implements `ProbeAccess`, `broker` sends requests to the helpers, and `broker_helpers` serves the requests.
- `unprivileged_ops`, `privileged_ops` and `secret_files` contain the operations that the helpers perform.
"""
