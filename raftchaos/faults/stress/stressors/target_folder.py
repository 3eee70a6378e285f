"""The folder in which a stressor uses a disk."""

import os

from raftchaos.faults.stress.stressors import StressorError


class TargetFolder:
    """A folder, and the file system on which it was at first.

    Open files outlast their folder and even its mount, so a stressor would not notice that it has lost its disk.
    """

    def __init__(self, path: str) -> None:
        self._path = path
        self._device = self._current_device()

    def check(self) -> None:
        """Raise `StressorError` if the folder is gone, or is now on another file system."""
        if self._current_device() != self._device:
            raise StressorError("its folder was deleted, or its file system was unmounted")

    def _current_device(self) -> int | None:
        try:
            return os.stat(self._path).st_dev
        except FileNotFoundError:
            return None
