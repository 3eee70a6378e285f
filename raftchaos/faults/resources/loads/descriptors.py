"""The stressor that uses up the host's file descriptors."""

from __future__ import annotations

import os
import resource
from collections.abc import Mapping
from typing import Any, Final

from raftchaos.faults.resources import host_room
from raftchaos.faults.resources.loads import LoadFailed

_PORTION: Final = 2_000
_LOOK: Final = 0.5


class DescriptorLoad:
    """A stressor that holds `count` open files, but leaves half of what remains of `fs.file-max` free."""

    def __init__(self, parameters: Mapping[str, Any]) -> None:
        self._count = int(parameters["count"])
        self._held: list[int] = []
        self._most = 0

    def start(self) -> None:
        """Raise this process's limit and open the first batch of files."""
        hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        self.work()
        if not self._held:
            raise LoadFailed("no file could be opened")

    def work(self) -> float:
        """Open another batch. If the machine has no descriptors to spare, try again later."""
        batch_size = min(_PORTION, self._count - len(self._held), host_room.files())
        try:
            for _ in range(batch_size):
                self._held.append(os.open("/dev/null", os.O_RDONLY | os.O_CLOEXEC))
        except OSError:
            return _LOOK
        finally:
            self._most = max(self._most, len(self._held))
        return 0.0 if batch_size and len(self._held) < self._count else _LOOK

    def stop(self) -> None:
        """Close all files."""
        while self._held:
            os.close(self._held.pop())

    def effect(self) -> dict[str, int]:
        """Return the requested and the peak number of open files."""
        return {"asked": self._count, "reached": self._most, "touched": self._most}
