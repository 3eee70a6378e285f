"""Keeps the host's readings and the cluster's events in the main process until the analyst has saved them.

The backlog is also written to a file, from which the next start of the peer takes it. This module imports no numpy.
"""

import logging
import os
from collections import deque
from collections.abc import Sequence
from itertools import islice
from pathlib import Path
from typing import Final

from raftchaos.analytics.analyst.protocol import Observation, Observations
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.records import formats
from raftchaos.common.records.files import read_record, write_record

log = logging.getLogger("raftchaos.analytics")

BACKLOG_FILE_NAME: Final = "readings"
MAX_BACKLOG: Final = 2048
"""The number of observations that are kept. An hour has 360 readings."""


class Backlog:
    """The observations that are not in the saved recording yet. They are numbered in the order of their arrival."""

    def __init__(self) -> None:
        self.observations: deque[Observation] = deque(maxlen=MAX_BACKLOG)
        self._next_number = 0
        self._first_unsent_number = 0

    @property
    def _first_number(self) -> int:
        return self._next_number - len(self.observations)

    def add(self, observation: Observation) -> bool:
        """Add an observation, and return whether that has displaced one that the analyst never got."""
        is_loss = len(self.observations) == MAX_BACKLOG and self._first_unsent_number <= self._first_number
        self.observations.append(observation)
        self._next_number += 1
        return is_loss

    def take_unsent(self) -> Observations:
        """Return the observations that the running analyst lacks, and count them as sent."""
        first_number = max(self._first_number, self._first_unsent_number)
        self._first_unsent_number = self._next_number
        newest_first = list(islice(reversed(self.observations), self._next_number - first_number))
        return Observations(first_number, tuple(reversed(newest_first)))

    def take_all(self) -> Observations:
        """Return all observations for a new analyst, and count them as sent."""
        self._first_unsent_number = 0
        return self.take_unsent()

    def discard_saved(self, saved_count: int) -> None:
        """Forget the observations whose numbers are below `saved_count`."""
        while self.observations and self._first_number < saved_count:
            self.observations.popleft()


def save_backlog(folder: Path, observations: Sequence[Observation]) -> None:
    """Replace the saved backlog atomically. A failure, such as a full disk, is logged."""
    path = folder / BACKLOG_FILE_NAME
    try:
        if observations or os.path.exists(path):
            write_record(path, formats.READINGS, observations)
    except RaftchaosError as error:
        log.error("could not save the latest readings: %s", error)


def load_backlog(folder: Path) -> list[Observation]:
    """Return the saved backlog. A file that cannot be used is logged and ignored."""
    try:
        return read_record(folder / BACKLOG_FILE_NAME, formats.READINGS, list[Observation]) or []
    except RaftchaosError as error:
        log.warning("the last readings from before the restart are lost: %s", error)
        return []
