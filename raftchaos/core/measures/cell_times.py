"""`BucketClock` converts the timestamps of another process's buckets to the clock of the replicated log."""

from __future__ import annotations

from typing import Final

PROXY_BUCKET_LAG_MS: Final = 2_000
"""The average time from the start of a data plane's bucket until the main process receives it."""
LOAD_BUCKET_LAG_MS: Final = 1_000
"""The same delay for the buckets of a load."""
_MAX_OFFSET_JITTER_MS: Final = 3_000
"""A larger change in the offset between the two clocks means that one of them was set."""
_NEGLIGIBLE_OFFSET_MS: Final = 1_500
"""A smaller offset counts as zero, since the two clocks nearly always agree."""


class BucketClock:
    """Converts the start times of one process's traffic buckets to the clock of the replicated log.

    The offset between the clocks is held constant, so the converted times stay one second apart even if buckets arrive
    late.
    """

    def __init__(self, lag_ms: int) -> None:
        self._lag_ms = lag_ms
        self.offset_ms = 0
        """The offset that converts the other process's time to the log's time."""
        self._has_offset = False

    def start_ms(self, now_ms: int, at: int) -> int:
        """Return the start of a bucket on the log's clock, in milliseconds.

        Args:
            now_ms: The current time on the log's clock.
            at: The bucket's own start time (`TrafficBucket.at`), in seconds.
        """
        offset_ms = now_ms - self._lag_ms - 1000 * at
        if not self._has_offset or abs(offset_ms - self.offset_ms) > _MAX_OFFSET_JITTER_MS:
            self._has_offset = True
            self.offset_ms = 0 if abs(offset_ms) <= _NEGLIGIBLE_OFFSET_MS else offset_ms
        return 1000 * at + self.offset_ms
