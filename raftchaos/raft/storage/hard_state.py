"""The file `vote`, which stores a peer's Raft term and vote, and detects when it has been restored from a backup.

The file has two slots of one disk sector each, and every write overwrites the older slot in place. Such a write needs
no new disk space, except on a copy-on-write file system. An interrupted or failed write leaves the other slot intact.
"""

import ctypes
import errno
import os
import struct
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from raftchaos.common.records import checksummed
from raftchaos.common.records.formats import RAFT_VOTE
from raftchaos.common.records.record import Record, pack, unpack
from raftchaos.common.system import files, portability

SLOT_SIZE: Final = 512
"""The size of a slot in bytes. This is one sector, which a disk writes completely or not at all."""
SLOT_DISTANCE: Final = 4096
"""The distance between the slots in bytes.

This is the physical block size of current disks, so writing one slot does not rewrite the other.
"""

# From statx(2). Python's os.stat does not report a file's birth time on Linux.
_STATX_BTIME: Final = 0x800
_AT_EMPTY_PATH: Final = 0x1000
_STATX_SIZE: Final = 256
_STATX_BTIME_OFFSET: Final = 80


class HardState(Record, frozen=True):
    """The content of one slot."""

    write_count: int = 0
    """The number of writes so far, which shows which slot is newer."""
    term: int = 0
    voted_for: str | None = None
    recovering: bool = False
    """Whether the peer may have lost votes it cast or log entries it acknowledged. The flag survives restarts."""
    file_id: str = ""
    """The `file_identity` of the file that this state was written to.

    A copy of the file has a different identity, which no longer matches this field.
    """

    def encode(self) -> bytes:
        """Return the content of a slot."""
        return checksummed.seal(RAFT_VOTE.header, pack(self)).ljust(SLOT_SIZE, b"\0")

    @classmethod
    def decode(cls, slot: bytes) -> HardState:
        """Parse a slot.

        Raises:
            ValueError: The slot is damaged.
        """
        if not slot.startswith(RAFT_VOTE.header):
            raise ValueError(f"it does not begin with {RAFT_VOTE.header!r}")
        for _, body in checksummed.iter_records(slot[len(RAFT_VOTE.header) :], len(RAFT_VOTE.header)):
            return unpack(body, cls)
        raise ValueError("its record is incomplete")


def file_identity(descriptor: int) -> str:
    """Return a string made of an open file's inode number and birth time. A copy of the file yields another string."""
    birth_ns = 0
    statx_buffer = ctypes.create_string_buffer(_STATX_SIZE)
    statx = getattr(ctypes.CDLL(None), "statx", None)
    if statx is not None and statx(descriptor, b"", _AT_EMPTY_PATH, _STATX_BTIME, statx_buffer) == 0:
        (filled_fields,) = struct.unpack_from("=I", statx_buffer, 0)
        if filled_fields & _STATX_BTIME:
            seconds, nanoseconds = struct.unpack_from("=qI", statx_buffer, _STATX_BTIME_OFFSET)
            birth_ns = seconds * 10**9 + nanoseconds
    return f"{os.fstat(descriptor).st_ino}-{birth_ns}"


class HardStateFile:
    """The open `vote` file. A method that changes it syncs the change to disk before returning, or raises OSError."""

    def __init__(self, path: Path) -> None:
        """Read the file without changing it.

        Raises:
            DataCorrupt: The file is missing, or both slots are damaged.
            UnsupportedFormat: The file has another format version.
        """
        self.path = path
        self.is_stored = True
        """Whether `state` is on disk. After a failed `update`, it is not until the next one succeeds."""
        try:
            self._descriptor = os.open(path, os.O_RDWR)
        except FileNotFoundError:
            raise files.corruption_error(path, "it is missing, but other files of this peer exist") from None
        try:
            self.state = self._read()
        except BaseException:
            self.close()
            raise

    @staticmethod
    def create(path: Path, state: HardState | None = None) -> None:
        """Write a new file with this state, or else with that of a peer that has never started."""
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            slot = replace(state or HardState(), file_id=file_identity(descriptor)).encode()
            files.write_all(descriptor, slot.ljust(SLOT_DISTANCE, b"\0") + slot)
            os.fsync(descriptor)
        finally:
            os.close(descriptor)

    def copy_to(self, path: Path) -> None:
        """Write a copy that counts as restored only if this file does. The caller must rule out that both vote."""
        is_copy = self.state.file_id != file_identity(self._descriptor)
        self.create(path, replace(self.state, recovering=self.state.recovering or is_copy))

    def _read(self) -> HardState:
        slots = [os.pread(self._descriptor, SLOT_SIZE, offset) for offset in (0, SLOT_DISTANCE)]
        states = []
        problems = []
        for slot in slots:
            try:
                states.append(HardState.decode(slot))
            except ValueError as error:
                problems.append(str(error))
        if not states:
            RAFT_VOTE.check_version(slots[0], self.path)
            raise files.corruption_error(self.path, problems[0])
        newest = max(states, key=lambda state: state.write_count)
        if problems:  # The damaged slot may have held a later vote.
            return replace(newest, recovering=True)
        return newest

    def detect_restore(self, *, log_is_older: bool) -> None:
        """Mark the peer as recovering if this file is a copy or if the log was rolled back. Call this at each start.

        A damaged slot needs no separate repair, because both slots get overwritten: one by this call, and the other by
        the `update` that ends the recovery.

        Args:
            log_is_older: Whether the Raft log has been rolled back to an older version.
        """
        file_id = file_identity(self._descriptor)
        is_copy = self.state.file_id != file_id
        self.update(recovering=self.state.recovering or is_copy or log_is_older, file_id=file_id)

    def update(self, **changes: Any) -> None:
        """Change the given fields of the state, and write the result to the older slot.

        After a failure, `state` keeps the changes, and the next call writes the same slot again.
        """
        self.state = replace(self.state, **changes)
        self.is_stored = False
        state = replace(self.state, write_count=self.state.write_count + 1)
        offset = SLOT_DISTANCE * (state.write_count % 2)
        if os.pwrite(self._descriptor, state.encode(), offset) != SLOT_SIZE:
            raise OSError(errno.EIO, "the vote was only partly written", str(self.path))
        portability.fdatasync(self._descriptor)
        self.state = state
        self.is_stored = True

    def close(self) -> None:
        """Release the file. Calling this again has no effect."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1
