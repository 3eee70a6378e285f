"""Write audits, which write numbered records to a data store at a constant rate and read them back after the faults.

An audit detects confirmed writes that were lost, duplicated or reordered. Experiment documents call it a `ledger`. Each
audit has a random *audit ID*, which distinguishes its records from those of other audits in the same store.

- `recorder` records the writes, reads them back and reports the findings.
- `store` defines the interface of a store client, and the connection pool that the TCP clients share.
- `http`, `redis`, `postgresql` and `kafka` are minimal clients for these protocols.
"""
