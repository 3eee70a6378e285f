"""The files of a replica, in the folder `raft` of its data directory.

- `log` is a write-ahead log of the entries after the snapshot (`wal`).
- `snapshot` is the state after some committed entry (`snapshot`).
- `vote` holds the term, the vote, and the evidence that the folder is not a restored copy (`hard_state`).
- `synced-N` is an empty file whose name reveals whether the log has been rolled back (`sequence_marker`).
- `snapshot.pysyncobj` is PySyncObj's working copy of the snapshot. It is never synced, and is replaced at each start.

The first three begin with a line that names their kind and format version (`records.formats`).
`journal` is the interface that PySyncObj uses.
"""
