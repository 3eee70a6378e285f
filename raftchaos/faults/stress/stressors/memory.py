"""The stressor that holds memory, and releases it as soon as the host runs low.

Its method `work` is called repeatedly, and returns the seconds until the next call.
"""

import contextlib
import mmap
import os
from collections.abc import Mapping
from typing import Any, Final

from raftchaos.faults.stress import headroom
from raftchaos.faults.stress.stressors import StressorError

MIN_CHUNK_BYTES: Final = 1024 * 1024
"""The smallest allocation, unless less than this is needed to reach the target."""
_MAX_CHUNK_BYTES: Final = 16 * MIN_CHUNK_BYTES
_POLL_INTERVAL_SECONDS: Final = 0.1


class MemoryStressor:
    """A stressor that allocates memory in chunks.

    The parameter `bytes` is the amount to allocate, and `floor` is the amount that must remain available. The parameter
    `requested` is the amount that reports show as the goal. `effect` returns it unchanged, and it does not influence
    the allocation.
    """

    def __init__(self, parameters: Mapping[str, Any]) -> None:
        self._target_bytes = int(parameters["bytes"])
        self._goal_bytes = int(parameters["requested"])
        self._floor_bytes = int(parameters["floor"])
        self._chunks: list[mmap.mmap] = []
        self._held_bytes = 0
        self._peak_bytes = 0
        self._pattern = os.urandom(MIN_CHUNK_BYTES)  # The kernel can neither compress nor share random data.

    def start(self) -> None:
        """Allocate the first chunk."""
        self.work()
        if not self._held_bytes:
            raise StressorError(f"no memory can be allocated: {self._floor_bytes} bytes must stay available")

    def work(self) -> float:
        """Allocate or release one chunk, and return the seconds until the next call.

        A chunk takes at most half of the spare memory, to leave some for other processes.
        """
        spare_bytes = headroom.available_memory() - self._floor_bytes
        missing_bytes = self._target_bytes - self._held_bytes
        if spare_bytes < 0 and self._chunks:
            self._release_chunk()
            return 0.0
        size = min(_MAX_CHUNK_BYTES, missing_bytes, spare_bytes // 2)
        if size >= min(MIN_CHUNK_BYTES, missing_bytes) > 0:
            self._allocate_chunk(size)
            return 0.0
        return _POLL_INTERVAL_SECONDS

    def stop(self) -> None:
        """Release all chunks."""
        while self._chunks:
            self._release_chunk()

    def effect(self) -> dict[str, int]:
        """Return the goal (`requested`) and the peak amount of memory (`reached` and `affected`), in bytes."""
        return {"requested": self._goal_bytes, "reached": self._peak_bytes, "affected": self._peak_bytes}

    def _allocate_chunk(self, size: int) -> None:
        chunk = mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
        with contextlib.suppress(OSError):
            chunk.madvise(mmap.MADV_HUGEPAGE)  # Huge pages are released faster.
        while (remaining := size - chunk.tell()) > 0:
            chunk.write(self._pattern[:remaining])
        self._chunks.append(chunk)
        self._held_bytes += size
        self._peak_bytes = max(self._peak_bytes, self._held_bytes)

    def _release_chunk(self) -> None:
        chunk = self._chunks.pop()
        self._held_bytes -= len(chunk)
        chunk.close()
