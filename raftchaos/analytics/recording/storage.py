"""Saves and loads the recording.

Saving is atomic. Loading verifies the file, and renames it if it cannot be used.
"""

import errno
import itertools
import logging
from pathlib import Path
from typing import Final

from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.analytics.results.recorded_metrics import RECORDING_FILE_NAME
from raftchaos.common.errors import DataCorrupt, HostEnvironmentError, UnsupportedFormat
from raftchaos.common.records import formats
from raftchaos.common.records.files import read_record, write_record
from raftchaos.common.system.clock import Clock

_MAX_FILE_BYTES: Final = 96 * 1024 * 1024  # About ten times the usual size of a compressed recording.
_RESOURCE_ERRORS: Final = (errno.EMFILE, errno.ENFILE, errno.ENOMEM)

log = logging.getLogger("raftchaos.analytics")


def save(analytics: ChaosAnalytics, folder: Path) -> None:
    """Write the recording atomically, with a checksum. Raises HostEnvironmentError if writing fails."""
    write_record(folder / RECORDING_FILE_NAME, formats.RECORDING, analytics.snapshot())


def load(folder: Path, clock: Clock | None = None) -> ChaosAnalytics:
    """Load the recording in `folder`, or return an empty one if there is none.

    A file that cannot be used never stops the peer. It is renamed to `recording.unreadable-N`, with the first free
    number, and an empty recording is returned.

    Raises:
        HostEnvironmentError: The folder cannot be read or written, or the process lacks memory or descriptors.
    """
    path = folder / RECORDING_FILE_NAME
    try:
        _check_size(path)
        data = read_record(path, formats.RECORDING, dict)
        return ChaosAnalytics(clock) if data is None else ChaosAnalytics.from_snapshot(data, clock)
    except (DataCorrupt, UnsupportedFormat, HostEnvironmentError) as error:
        if isinstance(error.__cause__, OSError) and error.__cause__.errno in _RESOURCE_ERRORS:
            raise  # The file may be intact, so the analyst's next start tries again.
        _set_aside(path, error)
    return ChaosAnalytics(clock)


def _set_aside(path: Path, cause: Exception) -> None:
    candidates = (path.with_suffix(f".unreadable-{number}") for number in itertools.count(1))
    try:
        new_path = next(candidate for candidate in candidates if not candidate.exists())
        path.replace(new_path)
    except OSError as error:
        raise HostEnvironmentError(f"{cause}; the file cannot be moved aside: {error.strerror}") from error
    log.warning("%s; the file was set aside as %s, and a new recording was started", cause, new_path)


def _check_size(path: Path) -> None:
    try:
        size = path.stat().st_size
    except OSError:
        return  # `read_record` reports the error, unless the file is simply missing.
    if size > _MAX_FILE_BYTES:
        raise DataCorrupt(f"{path} is damaged: found {size} bytes, expected at most {_MAX_FILE_BYTES}")
