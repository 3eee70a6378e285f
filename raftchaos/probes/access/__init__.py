"""What the sandboxed code of probes, loads and queries may reach, and how much it may compute.

- `interface` defines `ProbeAccess`, through which that code obtains sockets, files and secrets, and `ProbePolicy`.
  The implementations are in `raftchaos.probes.runtime.access`.
- `unprivileged_ops` connects, resolves names and reads files, as far as the policy allows.
- `cpu_limit` limits the time for evaluating an untrusted response.
"""
