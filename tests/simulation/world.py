"""The core of the discrete-event simulation: global time, the event queue, random streams and the trace.

This module knows nothing of peers. A violation is recorded rather than raised, since an exception would pass through
the code under test. The simulation then stops before the next event.
"""

import heapq
import random
import struct
import zlib
from collections.abc import Callable
from typing import Any

LIVELOCK_EVENTS = 100_000
LIVELOCK_SECONDS = 1.0
"""`LIVELOCK_EVENTS` within this time mean a livelock. Five peers under load cause 3,000 a second."""


class World:
    """A simulation. Times are seconds since it began."""

    def __init__(self, seed: int | str) -> None:
        self.seed = seed
        self.now = 0.0
        self.trace: list[str] = []
        self.violations: list[str] = []
        self.digest = 0
        """A checksum of all events and delivered bytes. Equal digests mean equal simulations."""
        self.events = 0
        self._queue: list[tuple[float, int, Callable[..., Any], tuple[Any, ...]]] = []
        self._counter = 0
        self._livelock_checked_at = 0.0

    def rng(self, name: str) -> random.Random:
        """Return an independent random stream, so that one component's draws do not shift another's."""
        return random.Random(f"{self.seed}/{name}")

    def at(self, delay: float, action: Callable[..., Any], *arguments: Any) -> None:
        """Schedule an action after `delay` simulated seconds."""
        self.at_instant(self.now + max(delay, 0.0), action, *arguments)

    def at_instant(self, instant: float, action: Callable[..., Any], *arguments: Any) -> None:
        """Schedule an action at an instant that is not in the past."""
        self._counter += 1
        heapq.heappush(self._queue, (instant, self._counter, action, arguments))

    def run(self, until: float, condition: Callable[[], bool] | None = None) -> bool:
        """Run up to `until`, the condition or a violation, and return whether the condition holds."""
        queue = self._queue
        pack = struct.Struct("<d").pack
        while not self.violations:
            if condition is not None and condition():
                return True
            if not queue or queue[0][0] > until:
                self.now = max(self.now, until)
                return condition is not None and condition()
            self.now, _, action, arguments = heapq.heappop(queue)
            self.events += 1
            if self.events % LIVELOCK_EVENTS == 0:
                self._check_for_livelock()
            self.digest = zlib.crc32(pack(self.now), self.digest)
            action(*arguments)
        return False

    def _check_for_livelock(self) -> None:
        if self.now - self._livelock_checked_at < LIVELOCK_SECONDS:
            self.violated("LIVELOCK", f"{LIVELOCK_EVENTS} events in {self.now - self._livelock_checked_at:.4f} s")
        self._livelock_checked_at = self.now

    def update_digest(self, data: bytes | memoryview) -> None:
        """Add these bytes to the digest."""
        self.digest = zlib.crc32(data, self.digest)

    def note(self, source: str, text: str) -> None:
        """Append a line to the trace."""
        line = f"{self.now:8.3f}  {source:<4} {text}"
        self.trace.append(line)
        self.update_digest(line.encode())

    def violated(self, rule: str, text: str) -> None:
        """Record the violation of an invariant."""
        self.note("!!!", f"{rule}: {text}")
        self.violations.append(f"{rule} at {self.now:.3f}: {text}")
