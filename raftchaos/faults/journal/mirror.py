"""A copy of the undo journal's open records outside the data directory.

If the peer is killed while faults are active, a user might then empty the data directory and thus delete the journal.
The copy, called the *mirror*, lets the peer revert those faults anyway when it next starts. A reboot deletes the
mirror, but also ends the faults.

The mirror is in the directory of the peer's socket. Without it the faults would stay active, because a stopped process
or a firewall rule does not say how to revert it.
"""

import contextlib
import hashlib
from functools import cached_property
from pathlib import Path

from raftchaos.common.errors import HostEnvironmentError, UnsupportedFormat
from raftchaos.common.records.formats import UNDO_JOURNAL
from raftchaos.common.system.files import directory_id
from raftchaos.common.system.runtime_directory import runtime_directory
from raftchaos.faults.journal.records import MAGIC, UndoRecord, encode_open_entry, parse_journal


class JournalMirror:
    """The mirror of one data directory, with a file for each open run.

    Write errors are ignored, because the journal is authoritative for as long as it exists.
    """

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir.absolute()

    @cached_property
    def _directory(self) -> Path:
        """The mirror's directory, whose name is a hash of the data directory's path and the ID of its parent.

        The path alone is not unique, because another container can use the same path. The parent's ID is used rather
        than the data directory's own, because an ID depends on the inode, which changes when a directory is recreated.
        """
        location = f"{directory_id(self._data_dir.parent)} {self._data_dir}"
        return runtime_directory() / f"undo-{hashlib.sha256(location.encode()).hexdigest()[:24]}"

    def add(self, record: UndoRecord) -> None:
        """Mirror an open record."""
        with contextlib.suppress(OSError, HostEnvironmentError):
            self._directory.mkdir(mode=0o700, exist_ok=True)
            self._path_for(record.run).write_bytes(MAGIC + encode_open_entry(record))

    def remove(self, run: str) -> None:
        """Remove the record of a reverted run, and the directory with the last one."""
        with contextlib.suppress(OSError, HostEnvironmentError):
            self._path_for(run).unlink()
            self._directory.rmdir()

    def open_records(self) -> list[UndoRecord]:
        """Return the mirrored records that this build can read. `check_readable` reports the others."""
        records: list[UndoRecord] = []
        with contextlib.suppress(OSError):
            for file in self._files():
                # A file is damaged if the peer was killed while it was writing it.
                with contextlib.suppress(OSError, ValueError, UnsupportedFormat):
                    records += parse_journal(file.read_bytes(), str(file)).unfinished.values()
        return records

    def check_readable(self) -> None:
        """Raise an error if a fault may be active that `open_records` leaves out.

        Call this last, so that the error does not keep other faults from being reverted.

        Raises:
            UnsupportedFormat: Only another build can read a record.
            HostEnvironmentError: A file cannot be read.
        """
        try:
            for file in self._files():
                with contextlib.suppress(FileNotFoundError):  # The run has been reverted meanwhile.
                    UNDO_JOURNAL.check_version(file.read_bytes(), file)
        except OSError as error:
            raise HostEnvironmentError(
                f"cannot read the copy of the undo journal: {error}; a fault may still be active",
                hint="make it readable and try again, or delete it if no fault is active",
            ) from error

    def _files(self) -> list[Path]:
        try:
            directory = self._directory
        except OSError, HostEnvironmentError:  # `add` has had no place to write to either.
            return []
        try:
            return sorted(directory.iterdir())
        except FileNotFoundError:  # The directory exists only while a record is open.
            return []

    def _path_for(self, run: str) -> Path:
        return self._directory / hashlib.sha256(run.encode()).hexdigest()[:24]
