"""Per-key counters over fixed one-minute windows, in bounded memory. Callers supply the time."""

from typing import Final

WINDOW_SECONDS: Final = 60.0
_MAX_KEYS: Final = 1_024


class PerMinuteCounter:
    """Counts events per key, such as a client address.

    Each key has its own one-minute window, which starts with its first event. When `_MAX_KEYS` is reached, the least
    recently used key is evicted.
    """

    def __init__(self) -> None:
        self._counts: dict[str, tuple[float, int]] = {}

    def record(self, key: str, now: float) -> int:
        """Count one event, and return the number of earlier events in the key's current window.

        `now` is in seconds of a monotonic clock.
        """
        window_start, count = self._counts.pop(key, (now, 0))
        if now - window_start >= WINDOW_SECONDS:
            window_start = now
            count = 0
        if len(self._counts) >= _MAX_KEYS:
            del self._counts[next(iter(self._counts))]
        self._counts[key] = (window_start, count + 1)
        return count
