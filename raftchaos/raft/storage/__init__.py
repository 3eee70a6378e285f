"""The files of a Raft replica, in the folder `raft` of its data directory.

- `log` is a write-ahead log of the entries after the snapshot (module `wal`).
- `snapshot` is the state after some committed entry (module `snapshot`).
- `vote` holds the term and the vote. It also records its own inode number and creation time, so that a copy restored
  from a backup can be detected (module `hard_state`).
- `synced-N` is an empty file, where N is the sequence number of the last synced write to the log. If the log ends
  before write N, it has been replaced by an older copy (module `sequence_marker`).
- `snapshot.pysyncobj` is the working copy of the snapshot for the Raft library PySyncObj. It is never synced, and is
  replaced at each start.

The first three files begin with a line that names their kind and format version (see `common.records.formats`). The
module `journal` has the interface through which PySyncObj uses the storage.
"""
