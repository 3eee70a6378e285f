"""The file `vote`: Raft's term and vote, and the evidence that the folder has not been restored from a backup.

The file has two *slots* of one disk sector each, and every write overwrites the older slot in place. A voter can
therefore vote even when its disk is full, and an interrupted write leaves the previous state intact.
"""

from __future__ import annotations

import ctypes
import errno
import os
import struct
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from raftchaos import files
from raftchaos.records import checksummed
from raftchaos.records.formats import RAFT_VOTE
from raftchaos.records.record import Record, pack, unpack

SLOT_SIZE: Final = 512
"""One sector, which a disk writes completely or not at all."""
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
    """Whether the files may lack votes or entries that this peer has acknowledged. The flag survives restarts."""
    file_id: str = ""
    """The `file_identity` of the file that this state was written to. In a copy of the file, the two differ."""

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
    """Return the inode number and birth time of an open file. Every copy of the file differs in at least one."""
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
    """The open `vote` file. Every change is on disk when its method returns, or the method raises OSError."""

    def __init__(self, path: Path) -> None:
        """Read the file without changing it.

        Raises:
            DataCorrupt: The file is missing, or both slots are damaged.
            UnsupportedFormat: The file has another format version.
        """
        self.path = path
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
    def create(path: Path) -> None:
        """Write the file of a peer that has never started."""
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            slot = HardState(file_id=file_identity(descriptor)).encode()
            files.write_all(descriptor, slot.ljust(SLOT_DISTANCE, b"\0") + slot)
            os.fsync(descriptor)
        finally:
            os.close(descriptor)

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
        """Mark the peer as recovering if this file is a copy or the log was rolled back. Call this at each start.

        A damaged slot gets repaired along the way: this call writes one slot, and the end of the recovery writes the
        other.
        """
        file_id = file_identity(self._descriptor)
        is_copy = self.state.file_id != file_id
        self.update(recovering=self.state.recovering or is_copy or log_is_older, file_id=file_id)

    def update(self, **changes: Any) -> None:
        """Change fields of the state in place."""
        state = replace(self.state, **changes, write_count=self.state.write_count + 1)
        offset = SLOT_DISTANCE * (state.write_count % 2)
        if os.pwrite(self._descriptor, state.encode(), offset) != SLOT_SIZE:
            raise OSError(errno.EIO, "the vote was only partly written", str(self.path))
        os.fdatasync(self._descriptor)
        self.state = state

    def close(self) -> None:
        """Release the file. Calling this again has no effect."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1
