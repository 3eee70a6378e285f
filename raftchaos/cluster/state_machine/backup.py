"""The backup file format: a snapshot of the cluster's state with a version header and a checksum."""

from typing import Final

from raftchaos.common.records import formats
from raftchaos.common.records.record import Count, Record, pack, unpack

MAX_SNAPSHOT_BYTES: Final = 56 * 1024 * 1024
"""Enough for ten suites of 2,000 cells with their runs. Without large suites, the state stays far smaller."""
MAX_BACKUP_BYTES: Final = MAX_SNAPSHOT_BYTES + 4 * 1024
"""The maximum size of a backup: that of the largest snapshot, plus space for the other fields."""


class Backup(Record, frozen=True):
    """A consistent snapshot of the state, and where it came from."""

    cluster: str
    """The ID of the cluster."""
    peer: str
    """The name of the peer that made the backup."""
    release: str
    """The version of raftchaos that the peer ran."""
    index: Count
    """The index of the last Raft entry that the snapshot includes."""
    wall_ms: Count
    """The time of the backup, by the peer's clock."""
    state: bytes
    """The output of `ReplicatedState.snapshot`."""


def encode(backup: Backup) -> bytes:
    """Return the contents of the backup file."""
    return formats.BACKUP.seal(pack(backup))


def decode(data: bytes, source: str = "the backup") -> Backup:
    """Decode the contents of a backup file. `source` is the name of the file in error messages.

    Raises:
        UnsupportedFormat: If the backup has another format version.
        ValueError: If the bytes are damaged or are not a backup.
    """
    body = formats.BACKUP.unseal(data, source)
    try:
        return unpack(body, Backup)
    except ValueError as error:
        raise ValueError(f"its content is damaged: {error}") from None
