"""Keeps the current warnings in a file, so that a restart resolves no alert.

The analyst writes the file. After a restart, the main process and the analyst both report its warnings, with their age,
until the models have been fitted again. This module does not import numpy.
"""

import logging
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from raftchaos.analytics.results.views import Insight
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.records import formats
from raftchaos.common.records.files import read_record, write_record

log = logging.getLogger("raftchaos.analytics")

WARNINGS_FILE_NAME: Final = "warnings"
_EXPIRY_SECONDS: Final = 7200.0


def save_warnings(folder: Path, warnings: Sequence[Insight]) -> None:
    """Replace the saved warnings atomically. Raises HostEnvironmentError if writing fails."""
    path = folder / WARNINGS_FILE_NAME
    if warnings or os.path.exists(path):
        write_record(path, formats.WARNINGS, msgspec.json.encode(warnings))


def load_warnings(folder: Path, now: float) -> tuple[Insight, ...]:
    """Return the saved warnings that may still hold at `now`, in seconds since the epoch.

    A warning expires two hours after the time that it is about, since it may have been saved before a pause.
    A file that cannot be used is logged and ignored, since
    the next fit renews the warnings.
    """
    try:
        data = read_record(folder / WARNINGS_FILE_NAME, formats.WARNINGS, bytes)
        warnings = [] if data is None else msgspec.json.decode(data, type=list[Insight])
    except (RaftchaosError, msgspec.DecodeError) as error:
        log.warning("the warnings from before the restart are unknown: %s", error)
        return ()
    return tuple(warning for warning in warnings if now <= _expiry(warning))


def _expiry(warning: Insight) -> float:
    return warning.made_at + (warning.seconds_to_limit(warning.made_at) or 0.0) + _EXPIRY_SECONDS
