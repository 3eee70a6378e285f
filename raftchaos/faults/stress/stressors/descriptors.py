"""The stressor that uses up the host's file descriptors."""

import os
import resource
from collections.abc import Mapping
from typing import Any, Final

from raftchaos.faults.stress import headroom
from raftchaos.faults.stress.stressors import StressorError

_FILES_PER_STEP: Final = 2_000
_POLL_INTERVAL_SECONDS: Final = 0.5


class DescriptorStressor:
    """A stressor that holds up to `count` files open.

    Before each batch, it checks how many more files the host can spare: at most half of what remains of `fs.file-max`.
    """

    def __init__(self, parameters: Mapping[str, Any]) -> None:
        self._count = int(parameters["count"])
        self._fds: list[int] = []
        self._peak_count = 0

    def start(self) -> None:
        """Raise this process's soft limit on open files to the hard limit, and open the first batch of files."""
        _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        self.work()
        if not self._fds:
            raise StressorError("no file could be opened")

    def work(self) -> float:
        """Open another batch if descriptors can be spared, and return the seconds until the next call."""
        batch_size = min(_FILES_PER_STEP, self._count - len(self._fds), headroom.open_file_headroom())
        try:
            for _ in range(batch_size):
                self._fds.append(os.open("/dev/null", os.O_RDONLY | os.O_CLOEXEC))
        except OSError:
            return _POLL_INTERVAL_SECONDS
        finally:
            self._peak_count = max(self._peak_count, len(self._fds))
        return 0.0 if batch_size and len(self._fds) < self._count else _POLL_INTERVAL_SECONDS

    def stop(self) -> None:
        """Close all files."""
        while self._fds:
            os.close(self._fds.pop())

    def effect(self) -> dict[str, int]:
        """Return the requested number of open files (`requested`) and the peak number (`reached` and `affected`)."""
        return {"requested": self._count, "reached": self._peak_count, "affected": self._peak_count}
