"""`BucketClock` converts the timestamps of another process's buckets to the clock of the replicated log."""

from __future__ import annotations

from typing import Final

OF_PROXIES: Final = 2_000
"""The average time from the start of a data plane's bucket until the main process receives it."""
OF_LOADS: Final = 1_000
"""The same delay for the buckets of a load."""
_SLIPPED: Final = 3_000
"""A larger change in the offset between the two clocks means that one of them was set."""
_SAME: Final = 1_500
"""A smaller offset counts as zero, since the two clocks nearly always agree."""


class CellTimes:
    """Converts the start times of one process's traffic buckets to the clock of the replicated log.

    The offset between the clocks is held constant, so the converted times stay one second apart even if buckets arrive
    late.
    """

    def __init__(self, lag_ms: int) -> None:
        self._lag_ms = lag_ms
        self.ahead_ms = 0
        """The offset that converts the other process's time to the log's time."""
        self._known = False

    def began(self, now_ms: int, at: int) -> int:
        """Return the start of a bucket on the log's clock, in milliseconds.

        Args:
            now_ms: The current time on the log's clock.
            at: The bucket's own start time (`TrafficBucket.at`), in seconds.
        """
        offset_ms = now_ms - self._lag_ms - 1000 * at
        if not self._known or abs(offset_ms - self.ahead_ms) > _SLIPPED:
            self._known = True
            self.ahead_ms = 0 if abs(offset_ms) <= _SAME else offset_ms
        return 1000 * at + self.ahead_ms
