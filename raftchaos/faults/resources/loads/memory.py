"""The stressor that holds memory, and releases it as soon as the host runs low."""

from __future__ import annotations

import contextlib
import mmap
import os
from collections.abc import Mapping
from typing import Any, Final

from raftchaos.faults.resources import host_memory
from raftchaos.faults.resources.loads import LoadFailed

LEAST: Final = 1024 * 1024
"""The smallest allocation, unless less than this is needed to reach the target."""
_MOST: Final = 16 * LEAST
_LOOK: Final = 0.1


class MemoryLoad:
    """A stressor that allocates `bytes` of memory in chunks, as long as `floor` bytes remain available.

    `asked` is the amount that the fault promises to reach. It is only reported.
    """

    def __init__(self, parameters: Mapping[str, Any]) -> None:
        self._wanted = int(parameters["bytes"])
        self._asked = int(parameters["asked"])
        self._floor = int(parameters["floor"])
        self._chunks: list[mmap.mmap] = []
        self._held = 0
        self._most = 0
        self._pattern = os.urandom(LEAST)  # The kernel can neither compress nor share random data.

    def start(self) -> None:
        """Allocate the first chunk."""
        self.work()
        if not self._held:
            raise LoadFailed(f"no memory can be held: {self._floor} bytes must stay available")

    def work(self) -> float:
        """Allocate or release one chunk. A chunk takes at most half of the headroom, as others need memory too."""
        spare_bytes = host_memory.available() - self._floor
        missing = self._wanted - self._held
        if spare_bytes < 0 and self._chunks:
            self._give_back()
            return 0.0
        size = min(_MOST, missing, spare_bytes // 2)
        if size >= min(LEAST, missing) > 0:
            self._take(size)
            return 0.0
        return _LOOK

    def stop(self) -> None:
        """Release all chunks."""
        while self._chunks:
            self._give_back()

    def effect(self) -> dict[str, int]:
        """Return the promised and the peak amount of memory, in bytes."""
        return {"asked": self._asked, "reached": self._most, "touched": self._most}

    def _take(self, size: int) -> None:
        chunk = mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
        with contextlib.suppress(OSError):
            chunk.madvise(mmap.MADV_HUGEPAGE)  # Huge pages are released faster.
        while (remaining := size - chunk.tell()) > 0:
            chunk.write(self._pattern[:remaining])
        self._chunks.append(chunk)
        self._held += size
        self._most = max(self._most, self._held)

    def _give_back(self) -> None:
        chunk = self._chunks.pop()
        self._held -= len(chunk)
        chunk.close()
