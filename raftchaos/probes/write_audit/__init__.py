"""Write audits, which write numbered records to a data store at a constant rate and read them back after the faults.

An audit detects writes that the store confirmed but then lost, duplicated or reordered. In an experiment document, the
field `audit` configures the audit. Each audit has a random *audit ID*, which distinguishes its records from those of
other audits in the same store.

- `recorder` performs and logs the writes, reads the records back and reports the findings.
- `store` defines the interface of a store client, and the connection pool that the TCP clients use.
- `http`, `redis`, `postgresql` and `kafka` are minimal clients for these protocols.
- `jobs` takes the place of `recorder` for a load that submits jobs to a queue, and `job_operations` runs its commands.
"""
