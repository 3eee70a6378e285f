"""Saves and loads the *recording*: the history of metrics that a peer (a running `raftchaos peer`) keeps.

Saving is atomic. Loading verifies the file, and renames it if it is damaged.
"""

from __future__ import annotations

import logging
from pathlib import Path
from typing import Final

from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.errors import DataCorrupt, HostEnvironmentError
from raftchaos.records import formats
from raftchaos.records.files import read_record, write_record
from raftchaos.system.clock import Clock

_MAX_FILE_BYTES: Final = 96 * 1024 * 1024  # About ten times the usual size of a compressed recording.

log = logging.getLogger("raftchaos.analytics")

FILE_NAME: Final = "recording"
"""The name of the recording's file in the data directory."""


def save(analytics: ChaosAnalytics, folder: Path) -> None:
    """Write the recording atomically, with a checksum. Raises HostEnvironmentError if writing fails."""
    write_record(folder / FILE_NAME, formats.RECORDING, analytics.snapshot())


def load(folder: Path, clock: Clock | None = None) -> ChaosAnalytics:
    """Load the recording in `folder`, or return an empty one if there is none.

    If the file is damaged, the error is logged and an empty recording is returned, so that the peer can still start.
    The file is renamed to `recording.damaged`, replacing any earlier file of that name.

    Raises:
        HostEnvironmentError: The folder cannot be read or written.
        UnsupportedFormat: The recording has an unsupported format version. The file is left in place.
    """
    path = folder / FILE_NAME
    try:
        _check_size(path)
        data = read_record(path, formats.RECORDING, dict)
        return ChaosAnalytics(clock) if data is None else ChaosAnalytics.from_snapshot(data, clock)
    except DataCorrupt as error:
        damaged_path = path.with_name(f"{FILE_NAME}.damaged")
        try:
            path.replace(damaged_path)
        except OSError as rename_error:
            raise HostEnvironmentError(
                f"{error}; the file cannot be moved aside: {rename_error.strerror}"
            ) from rename_error
        log.error("%s; the file was set aside as %s, and a new recording was started", error, damaged_path)
        return ChaosAnalytics(clock)


def _check_size(path: Path) -> None:
    try:
        size = path.stat().st_size
    except OSError:
        return  # `read_record` reports the error, unless the file is simply missing.
    if size > _MAX_FILE_BYTES:
        raise DataCorrupt(f"{path} is damaged: found {size} bytes, expected at most {_MAX_FILE_BYTES}")
