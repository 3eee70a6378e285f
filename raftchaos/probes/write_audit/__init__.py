"""Write audits, which write numbered records to a data store at a constant rate and read them back after the faults.

An audit detects writes that the store confirmed but then lost, duplicated or reordered. In an experiment document, the
field `audit` configures the audit. Each audit has a random *audit ID*, which distinguishes its records from those of
other audits in the same store.

- `recorder` performs and logs the writes, reads the records back and reports the findings.
- `jobs` chooses the records to read while the load runs, which shows whether a worker finishes its jobs.
- `http` is the client that writes and reads the records through the service.
"""
