"""A first-in, first-out queue that holds each chunk of bytes until its due time."""

from collections import deque
from typing import Final

from raftchaos.common import limits
from raftchaos.proxy.calls.call import ActiveCall
from raftchaos.proxy.toxics.exchange import Exchange

NEVER: Final = float("inf")
"""The time of an event that is not scheduled."""

QueuedChunk = tuple[float, bytes, Exchange | None, ActiveCall | None]
"""The due time of some bytes, the bytes, and the HTTP/1.1 exchange and the call to which they belong, if any."""


class BufferBudget:
    """The number of bytes in all delay queues of the process, which share one memory limit."""

    __slots__ = ("queued_bytes",)

    def __init__(self) -> None:
        self.queued_bytes = 0


class DelayQueue:
    """The delayed data of one direction of a connection. A chunk never overtakes an earlier one."""

    __slots__ = ("_budget", "_last_due_at", "chunks", "queued_bytes")

    def __init__(self, budget: BufferBudget) -> None:
        self._budget = budget
        self.chunks: deque[QueuedChunk] = deque()
        """The queued chunks, oldest first."""
        self._last_due_at = 0.0
        self.queued_bytes = 0

    def push(
        self, due_at: float, data: bytes, exchange: Exchange | None = None, call: ActiveCall | None = None
    ) -> None:
        """Queue `data` until `due_at`, or until all earlier data is due if that is later."""
        self._last_due_at = max(self._last_due_at, due_at)
        self.chunks.append((self._last_due_at, data, exchange, call))
        self._account(len(data))

    def pop_due(self, now: float) -> list[QueuedChunk]:
        """Remove and return the chunks that are due."""
        due_chunks = []
        due_bytes = 0
        while self.chunks and self.chunks[0][0] <= now:  # The first element of a chunk is its due time.
            chunk = self.chunks.popleft()
            _, data, _, _ = chunk
            due_bytes += len(data)
            due_chunks.append(chunk)
        self._account(-due_bytes)
        return due_chunks

    def flush(self) -> list[QueuedChunk]:
        """Remove and return all chunks."""
        self._last_due_at = 0.0
        return self.pop_due(NEVER)

    def next_due_at(self) -> float:
        """Return the due time of the oldest chunk, or NEVER if the queue is empty."""
        return self.chunks[0][0] if self.chunks else NEVER

    def is_full(self, limit: int) -> bool:
        """Return whether the proxy should stop reading from the sender.

        The queue is full if it holds more than `limit` bytes. While all queues together exceed the memory limit of the
        process, the queue is also full if it holds more than `limits.PROXY_BUFFER_BYTES`.
        """
        if self.queued_bytes <= min(limit, limits.PROXY_BUFFER_BYTES):
            return False
        return self.queued_bytes > limit or self._budget.queued_bytes > limits.MAX_TOTAL_DELAYED_BYTES

    def _account(self, byte_count: int) -> None:
        """Add `byte_count`, which may be negative, to the size of this queue and to the shared budget."""
        self.queued_bytes += byte_count
        self._budget.queued_bytes += byte_count
