"""Serialization of the data that raftchaos sends between processes or stores on disk.

A *record* is an immutable msgspec struct whose annotations give the type and range of each field. Decoding validates a
record completely, so later code does not check it again. Records are encoded as MessagePack. On a socket, each message
is sent as a length-prefixed *frame*. On disk, a file starts with a header that names its *format* and version, and its
content is protected by checksums.

Modules:

- `record` defines the base classes of records, and the functions that encode and decode them.
- `wire` implements frames. It also provides untyped messages for processes that must start quickly.
- `frames` sends and receives typed records in frames.
- `formats` lists the stored formats and their versions, and `migrations` converts earlier versions.
- `releases` lists the versions of the releases to which a peer can be rolled back.
- `checksummed` implements the on-disk layout, which detects corruption and torn writes.
- `files` reads and writes files that hold a single record.
"""
