"""The content of a Raft snapshot, on disk and on the network."""

from raftchaos.common.records import checksummed
from raftchaos.common.records.formats import RAFT_SNAPSHOT
from raftchaos.common.records.record import Record, pack, unpack
from raftchaos.raft.entries import Configuration, LogEntry


class Snapshot(Record, frozen=True):
    """The replicated state after a committed entry."""

    previous_entry: LogEntry
    """The entry before `last_entry`. The Raft library PySyncObj needs both entries to start a log from a snapshot."""
    last_entry: LogEntry
    """The last entry that the state includes."""
    configuration: Configuration
    """The members of the cluster as of `last_entry`."""
    state: bytes
    """The serialized state of the state machine, in the format that `cluster.state_machine.snapshot` defines."""

    @property
    def index(self) -> int:
        """The index of the last entry that the state includes."""
        _, index, _ = self.last_entry
        return index

    @property
    def term(self) -> int:
        """The term of the last entry that the state includes."""
        _, _, term = self.last_entry
        return term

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
