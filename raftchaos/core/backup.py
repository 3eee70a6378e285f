"""A backup: the cluster's state in one file, which is used only after every check."""

from __future__ import annotations

from typing import Final

from raftchaos import limits
from raftchaos.records import formats, sealed
from raftchaos.records.record import Count, Record, pack, unpack

LARGEST: Final = limits.SNAPSHOT + 4 * 1024
"""Bytes of a backup, at most: the state, and the fields around it."""


class Backup(Record, frozen=True):
    """A consistent snapshot of the state, and where it came from."""

    cluster: str
    """Id of the cluster."""
    peer: str
    """Name of the peer that made it."""
    release: str
    """Version of raftchaos that the peer ran."""
    index: Count
    """Everything up to this entry of the Raft log is in it."""
    wall_ms: Count
    """When it was made, by the peer's clock."""
    state: bytes
    """What `ReplicatedState.snapshot` gave."""


def encode(backup: Backup) -> bytes:
    """The bytes of the file."""
    return sealed.seal(formats.BACKUP.header, pack(backup))


def decode(data: bytes, source: str = "the backup") -> Backup:
    """Return the backup in these bytes, which error messages call `source`.

    Raises:
        UnsupportedFormat: If the backup has another format version.
        ValueError: If the bytes are damaged or are not a backup.
    """
    formats.BACKUP.check_version(data, source)
    body = sealed.unseal(formats.BACKUP.header, data)
    try:
        return unpack(body, Backup)
    except ValueError as error:
        raise ValueError(f"its content is damaged: {error}") from None
