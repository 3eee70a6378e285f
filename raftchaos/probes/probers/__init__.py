"""The implementations of the probe types. That of the HTTP probe is in `raftchaos.probes.http`.

- `base` defines `Prober` and `ProbeAccess`.
- `tcp` checks connections, `prometheus` queries, `alert` alerts, and `kubernetes` pods.
- `local` checks commands, processes and files on this machine.
"""
