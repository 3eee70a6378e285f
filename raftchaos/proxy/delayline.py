"""A first-in, first-out queue that holds each chunk of bytes until its due time."""

from __future__ import annotations

from collections import deque
from typing import Final

from raftchaos import limits
from raftchaos.proxy.http1_messages import Exchange

NEVER: Final = float("inf")
"""The time of an event that is not scheduled."""


class Budget:
    """The number of bytes in all delay queues of the process, which share one memory limit."""

    __slots__ = ("held",)

    def __init__(self) -> None:
        self.held = 0


class DelayLine:
    """The delayed data of one direction of a connection. A chunk never overtakes an earlier one."""

    __slots__ = ("_budget", "_newest", "chunks", "held")

    def __init__(self, budget: Budget) -> None:
        self._budget = budget
        self.chunks: deque[tuple[float, bytes, Exchange | None]] = deque()
        """The queued chunks, oldest first, each as its due time, its bytes and its HTTP exchange."""
        self._newest = 0.0
        self.held = 0

    def push(self, at: float, data: bytes, exchange: Exchange | None = None) -> None:
        """Queue `data` until `at`, or until all earlier data is due if that is later."""
        self._newest = max(self._newest, at)
        self.chunks.append((self._newest, data, exchange))
        self._hold(len(data))

    def due(self, now: float) -> list[tuple[float, bytes, Exchange | None]]:
        """Remove and return the chunks that are due."""
        due_chunks = []
        size = 0
        while self.chunks and self.chunks[0][0] <= now:
            chunk = self.chunks.popleft()
            size += len(chunk[1])
            due_chunks.append(chunk)
        self._hold(-size)
        return due_chunks

    def change(self, index: int, data: bytes) -> None:
        """Replace the bytes of the chunk at `index`, keeping its due time."""
        at, old_data, exchange = self.chunks[index]
        self.chunks[index] = at, data, exchange
        self._hold(len(data) - len(old_data))

    def flush(self) -> list[tuple[float, bytes, Exchange | None]]:
        """Remove and return all chunks."""
        self._newest = 0.0
        return self.due(NEVER)

    def next(self) -> float:
        """Return the due time of the oldest chunk, or NEVER if the queue is empty."""
        return self.chunks[0][0] if self.chunks else NEVER

    def full(self, limit: int) -> bool:
        """Return whether reading should pause.

        That is the case if this queue holds more than `limit` bytes, or if it holds more than `limits.PROXY_BUFFER`
        while the budget of the process is exhausted.
        """
        if self.held <= min(limit, limits.PROXY_BUFFER):
            return False
        return self.held > limit or self._budget.held > limits.PROXY_DELAYED_TOTAL

    def _hold(self, byte_count: int) -> None:
        self.held += byte_count
        self._budget.held += byte_count
