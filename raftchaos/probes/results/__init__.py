"""The results of probes, loads and audits, as data. Nothing here performs I/O.

- `response_shapes` describes what the good responses to a request have in common.
- `service_activity` records what an observed service did in one second.
- `write_audit` and `job_ledger` record what became of writes and of jobs.
"""
