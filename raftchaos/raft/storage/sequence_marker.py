"""A marker file that detects when the Raft log has been restored from a backup.

The log is written in numbered *batches*. The marker is an empty file whose name holds the sequence number of the last
synced batch.

Copying a backup over the data directory overwrites only the files that have the same names. The marker has been renamed
since the backup was made, so it remains beside the backup's older marker. Its sequence number is higher than that of
the restored log, which shows that the log has been rolled back.
"""

import logging
import os
from pathlib import Path
from typing import Final

logger = logging.getLogger(__name__)

_PREFIX: Final = "synced-"


class SequenceMarker:
    """The marker file of one log.

    It is renamed only after a batch is synced, so its number exceeds the log's only if the log has lost data.
    """

    def __init__(self, directory: Path) -> None:
        """Read the markers in the folder without changing them."""
        self._path_prefix = os.path.join(directory, _PREFIX)
        suffixes = (path.name.removeprefix(_PREFIX) for path in directory.glob(f"{_PREFIX}*"))
        self._sequences = sorted(int(suffix) for suffix in suffixes if suffix.isdecimal())
        self._failure_logged = False

    @property
    def highest_sequence(self) -> int:
        """The highest sequence number in the name of any marker, or 0."""
        return max(self._sequences, default=0)

    def _path(self, sequence: int) -> str:
        return f"{self._path_prefix}{sequence}"

    def move_to(self, sequence: int) -> None:
        """Replace all markers with one for the batch `sequence`.

        Errors are not raised, because the log itself does not depend on the marker. Only the first error is logged.
        """
        path = self._path(sequence)
        try:
            while len(self._sequences) > 1:
                os.unlink(self._path(self._sequences.pop(0)))
            if self._sequences:
                os.rename(self._path(self._sequences.pop()), path)
            else:
                Path(path).touch(mode=0o600)
            self._sequences = [sequence]
        except OSError as error:
            if not self._failure_logged:
                logger.warning("cannot write %s, so a restored backup may go unnoticed: %s", path, error.strerror)
            self._failure_logged = True
