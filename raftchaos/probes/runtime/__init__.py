"""The sandboxed processes that run probes, loads and queries of metrics, and their helpers.

- `supervisor` runs in the main process, and `ipc` connects it to the children.
- `runner` runs each prober at its interval.
- `query_process` supervises the process for queries and limits their rate, and `query_runner` is its main loop.
- `access` implements `ProbeAccess`, `broker` sends requests to the helpers, and `broker_helpers` serves the requests.
- `privileged_ops` and `secret_files` contain the operations of the privileged helper. Those of the unprivileged one
  are in `raftchaos.probes.access.unprivileged_ops`.
"""
