"""The files of a replica, in the folder `raft` of its data directory.

- `log` is a write-ahead log of the entries after the snapshot (`wal`).
- `snapshot` is the state after some committed entry (`snapshot`).
- `vote` holds the term, the vote, and the evidence that the folder is not a restored copy (`hard_state`).
- `snapshot.pysyncobj` is PySyncObj's working copy of the snapshot. It is never synced, and is replaced at each start.

Each file begins with a line that names its kind and format version (`records.formats`).
`journal` is the interface that PySyncObj uses.
"""
