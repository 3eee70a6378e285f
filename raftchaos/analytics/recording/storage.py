"""The recording on disk: written atomically, verified when read, set aside if damaged."""

from __future__ import annotations

import logging
from pathlib import Path
from typing import Final

from raftchaos.analytics.recording.analytics import ChaosAnalytics
from raftchaos.clock import Clock
from raftchaos.errors import DataCorrupt, MachineUnusable
from raftchaos.records import formats
from raftchaos.records.files import read_record, write_record

_RECORDING_FILE: Final = 96 * 1024 * 1024  # the recording on disk; it compresses to a tenth of that

log = logging.getLogger("raftchaos.analytics")

FILE: Final = "recording"
"""Its name in the data directory."""


def save(analytics: ChaosAnalytics, folder: Path) -> None:
    """Write the recording, with a checksum, atomically. Raises MachineUnusable if that cannot be done."""
    write_record(folder / FILE, formats.RECORDING, analytics.snapshot())


def load(folder: Path, clock: Clock | None = None) -> ChaosAnalytics:
    """The recording of this folder, or an empty one if there is none.

    A damaged file is renamed to `recording.damaged`, in place of an earlier one, and this is logged: a peer without its
    history is better than one that does not start. Raises MachineUnusable if the folder cannot be read or written,
    and UnsupportedFormat for a recording of another version, which stays where it is.
    """
    path = folder / FILE
    try:
        _check_size(path)
        data = read_record(path, formats.RECORDING, dict)
        return ChaosAnalytics(clock) if data is None else ChaosAnalytics.restored(data, clock)
    except DataCorrupt as error:
        aside = path.with_name(f"{FILE}.damaged")
        try:
            path.replace(aside)
        except OSError as problem:
            raise MachineUnusable(f"{error}; and it cannot be set aside: {problem.strerror}") from problem
        log.error("%s; it was set aside as %s, and a new recording is started", error, aside)
        return ChaosAnalytics(clock)


def _check_size(path: Path) -> None:
    try:
        size = path.stat().st_size
    except OSError:
        return  # `read_record` says why, if it is not just that there is none
    if size > _RECORDING_FILE:
        raise DataCorrupt(f"{path} is damaged: found {size} bytes, expected at most {_RECORDING_FILE}")
