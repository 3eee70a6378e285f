"""The content of a snapshot, on disk and on the network."""

from __future__ import annotations

from raftchaos.consensus.entries import Configuration, LogEntry
from raftchaos.records import checksummed
from raftchaos.records.formats import RAFT_SNAPSHOT
from raftchaos.records.record import Record, pack, unpack


class Snapshot(Record, frozen=True):
    """The replicated state after a committed entry."""

    previous_entry: LogEntry
    last_entry: LogEntry
    """The last entry that the state includes. PySyncObj's log begins with this entry and the one before it."""
    configuration: Configuration
    """The members as of `last_entry`."""
    state: bytes
    """The state machine's own serialization; `core.fsm.snapshot` defines its format."""

    @property
    def index(self) -> int:
        """The index of the last entry that the state includes."""
        return self.last_entry[1]

    @property
    def term(self) -> int:
        """The term of that entry."""
        return self.last_entry[2]

    def encode(self) -> bytes:
        """Return the content of a snapshot file, with its format version and checksum."""
        return checksummed.seal(RAFT_SNAPSHOT.header, pack(self))

    @classmethod
    def decode(cls, data: bytes) -> Snapshot:
        """Parse the content of a snapshot file.

        Raises:
            ValueError: The data is damaged or has another format.
        """
        return unpack(checksummed.unseal(RAFT_SNAPSHOT.header, data), cls)
